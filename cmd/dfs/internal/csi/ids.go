package csi

import (
	"crypto/sha256"
	"fmt"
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
	clusterID  = regexp.MustCompile(`^[0-9a-f]{16}$`)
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

// handle is the parsed id of a dynamic volume, CLUSTER:VOLUME, or of a snapshot,
// CLUSTER:VOLUME:SNAPSHOT. Its names are safe to use in a path.
type handle struct{ cluster, volume, snapshot string }

func (h handle) String() string {
	return strings.TrimSuffix(h.cluster+":"+h.volume+":"+h.snapshot, ":")
}

// parseVolumeID reports false for an id that the driver has not made, such as a static volume's.
func parseVolumeID(id string) (handle, bool) {
	cluster, volume, _ := strings.Cut(id, ":")
	return handle{cluster: cluster, volume: volume}, clusterID.MatchString(cluster) && isFileName(volume)
}

func parseSnapshotID(id string) (handle, bool) {
	i := strings.LastIndexByte(id, ':')
	h, ok := parseVolumeID(id[:max(i, 0)])
	h.snapshot = id[i+1:]
	return h, ok && isFileName(h.snapshot)
}

func isFileName(name string) bool { return plainName.MatchString(name) || hashedName.MatchString(name) }

// otherCluster describes a volume or snapshot that belongs to another cluster than ours.
func otherCluster(theirs string, ours client.ClusterID) string {
	return fmt.Sprintf("it belongs to cluster %.40s, but the driver uses cluster %s: check the addresses of the masters", theirs, ours)
}
