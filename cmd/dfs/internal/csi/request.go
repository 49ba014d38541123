package csi

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// This file checks the parts of requests, without asking the cluster.

const (
	defaultSize = dfs.GiB
	maxSize     = math.MaxInt64 / dfs.DefaultReplication // a quota counts all replicas
)

// sizeRange is a requested size in bytes. Zero means no bound.
type sizeRange struct{ least, most int64 }

func parseRange(r *spec.CapacityRange) (sizeRange, error) {
	s := sizeRange{r.GetRequiredBytes(), r.GetLimitBytes()}
	switch {
	case s.least < 0 || s.most < 0:
		return s, invalid("a size cannot be negative")
	case s.most > 0 && s.least > s.most:
		return s, invalid("the requested %d bytes exceed the request's own limit of %d", s.least, s.most)
	case s.least > maxSize:
		return s, outOfRange("a volume can have at most %d bytes: request less", int64(maxSize))
	}
	return s, nil
}

func (s sizeRange) has(size int64) bool { return size >= s.least && (s.most == 0 || size <= s.most) }

// choose returns the size for a new volume. preferred applies if the request has no minimum.
func (s sizeRange) choose(preferred int64) int64 {
	return cmp.Or(s.least, min(preferred, cmp.Or(s.most, maxSize)))
}

// unset stands for a parameter that the StorageClass does not name. Chown ignores it.
const unset = -1

// recipe is what a volume is created from.
type recipe struct {
	UID      int    `json:"uid"`                // or unset
	GID      int    `json:"gid"`                // or unset
	Mode     int    `json:"mode"`               // as for chmod(2), or unset
	Snapshot string `json:"snapshot,omitempty"` // the id of its source
	Volume   string `json:"volume,omitempty"`   // likewise
}

// kubernetesPrefix begins the parameters and attributes that Kubernetes adds by itself.
const kubernetesPrefix = "csi.storage.k8s.io/"

func parseParameters(parameters map[string]string) (recipe, error) {
	r := recipe{UID: unset, GID: unset, Mode: unset}
	for key, value := range parameters {
		field, base, most, expected := &r.UID, 10, uint64(math.MaxUint32-1), "a numeric id"
		switch {
		case key == "uid":
		case key == "gid":
			field = &r.GID
		case key == "mode":
			field, base, most, expected = &r.Mode, 8, 0o7777, `an octal mode such as "0770"`
		case strings.HasPrefix(key, kubernetesPrefix):
			continue
		default:
			return r, invalid("the StorageClass has the unknown parameter %.100q: use uid, gid and mode", key)
		}
		n, err := strconv.ParseUint(value, base, 32)
		if err != nil || n > most {
			return r, invalid("the StorageClass has %s: %.100q, but needs %s", key, value, expected)
		}
		*field = int(n)
	}
	return r, nil
}

// alwaysSet are the attributes of every target.
const alwaysSet = unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV

// mountAttributes returns the MOUNT_ATTR flags for a capability, or an error if the driver lacks
// it.
func mountAttributes(c *spec.VolumeCapability) (uint64, error) {
	attributes := uint64(alwaysSet)
	switch mode := c.GetAccessMode().GetMode(); {
	case c.GetBlock() != nil:
		return 0, invalid("dfs has no block volumes: set volumeMode to Filesystem")
	case c.GetMount() == nil || mode == spec.VolumeCapability_AccessMode_UNKNOWN:
		return 0, invalid("the request lacks an access type or an access mode")
	case mode == spec.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY, mode == spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY:
		attributes |= unix.MOUNT_ATTR_RDONLY
	}
	for _, list := range c.GetMount().GetMountFlags() {
		for option := range strings.SplitSeq(list, ",") {
			attribute, known := attributeOf(option)
			if !known { // CSI forbids showing it: it may be a secret
				return 0, invalid("mountOptions can have only ro, rw, noexec, nosuid and nodev: set others for the node's mount, which all volumes share")
			}
			attributes |= attribute
		}
	}
	return attributes, nil
}

// attributeOf returns what a mount option adds to alwaysSet.
func attributeOf(option string) (attribute uint64, known bool) {
	switch option {
	case "ro":
		return unix.MOUNT_ATTR_RDONLY, true
	case "noexec":
		return unix.MOUNT_ATTR_NOEXEC, true
	}
	return 0, option == "rw" || option == "nosuid" || option == "nodev"
}

func checkCapabilities(all []*spec.VolumeCapability) error {
	if len(all) == 0 {
		return invalid("the request has no volume capabilities")
	}
	for _, c := range all {
		if _, err := mountAttributes(c); err != nil {
			return err
		}
	}
	return nil
}

// order is a checked request for a new volume.
type order struct {
	name   string // from fileName
	size   sizeRange
	recipe recipe

	kubernetes string // as in volumeRecord
}

func parseOrder(r *spec.CreateVolumeRequest) (o order, err error) {
	if r.GetName() == "" {
		return o, invalid("the request has no name")
	}
	if len(r.GetMutableParameters()) > 0 {
		return o, invalid("the driver has no parameters for a VolumeAttributesClass")
	}
	if err := checkCapabilities(r.GetVolumeCapabilities()); err != nil {
		return o, err
	}
	if o.size, err = parseRange(r.GetCapacityRange()); err != nil {
		return o, err
	}
	if o.recipe, err = parseParameters(r.GetParameters()); err != nil {
		return o, err
	}
	source := r.GetVolumeContentSource()
	o.name, o.recipe.Snapshot, o.recipe.Volume = fileName(r.GetName()), source.GetSnapshot().GetSnapshotId(), source.GetVolume().GetVolumeId()
	if source != nil && o.recipe.Snapshot+o.recipe.Volume == "" {
		return o, invalid("the volume's source has no id")
	}
	return o, nil
}
