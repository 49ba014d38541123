package master

import (
	"dfs/internal/dfs"
	"dfs/master/datadir"
)

// ClusterIn returns the cluster that a master's data directory belongs to. The error wraps
// fs.ErrNotExist if the directory has no data.
func ClusterIn(path string) (dfs.ClusterID, error) { return datadir.ClusterIn(path) }

// Join prepares an empty directory for an additional master of a cluster. An id of 0 picks a random
// one.
func Join(path string, cluster dfs.ClusterID, id uint64) error {
	return datadir.Join(path, cluster, id)
}
