package csi

import (
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"strings"

	"dfs/client"
)

// The layout below the driver's directory, and the ids that Kubernetes stores for it. Both are
// stored data (docs/design/csi.md).

const (
	volumesDir   = "volumes"   // has a directory for each volume, with its quota and snapshots
	snapshotsDir = "snapshots" // has a record for each snapshot
	dataDir      = "data"      // the part of a volume's directory that pods see
)

var (
	plainName  = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9-]{0,47}$`)
	hashedName = regexp.MustCompile(`^h_[0-9a-f]{32}$`)
	idPrefix   = regexp.MustCompile(`^[0-9a-f]{16}-[0-9a-f]{8}$`)
)

// fileName returns the name under which a volume or a snapshot is stored. CSI allows almost any
// characters, but only 128 bytes for an id, which may hold two names.
func fileName(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("h_%x", sum[:16])
}

// rootHash stands for the driver's directory in an id.
func rootHash(root string) string {
	sum := sha256.Sum256([]byte(path.Join("/", root)))
	return fmt.Sprintf("%x", sum[:4])
}

// handle is the parsed id of a dynamic volume, CLUSTER-ROOT:VOLUME, or of a snapshot,
// CLUSTER-ROOT:VOLUME:SNAPSHOT. ROOT is a rootHash. Its names are safe to use in a path.
type handle struct{ cluster, root, volume, snapshot string }

func (h handle) String() string {
	return strings.TrimSuffix(h.cluster+"-"+h.root+":"+h.volume+":"+h.snapshot, ":")
}

// checkRoot returns an error unless the id was made for the directory root.
func (h handle) checkRoot(root string) error {
	if h.root != rootHash(root) {
		return failedPrecondition("%s was created in another directory than %s: install the driver with a token for that directory", h, root)
	}
	return nil
}

// parseVolumeID reports false for an id that the driver has not made, such as a static volume's.
func parseVolumeID(id string) (handle, bool) {
	prefix, volume, _ := strings.Cut(id, ":")
	cluster, root, _ := strings.Cut(prefix, "-")
	return handle{cluster: cluster, root: root, volume: volume}, idPrefix.MatchString(prefix) && isFileName(volume)
}

func parseSnapshotID(id string) (handle, bool) {
	volume, snapshot, _ := strings.CutLast(id, ":")
	h, ok := parseVolumeID(volume)
	h.snapshot = snapshot
	return h, ok && isFileName(h.snapshot)
}

func isFileName(name string) bool { return plainName.MatchString(name) || hashedName.MatchString(name) }

// otherCluster describes a volume or snapshot that belongs to another cluster than ours.
func otherCluster(theirs string, ours client.ClusterID) string {
	return fmt.Sprintf("it belongs to cluster %.40s, but the driver uses cluster %s: check the addresses of the masters", theirs, ours)
}
