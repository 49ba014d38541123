package master

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/backup"
	"dfs/master/datadir"
	"dfs/master/internal/service/group"
	"dfs/master/restore"
)

// ClusterIn returns the cluster that a master's data directory belongs to. The error wraps
// fs.ErrNotExist if the directory has no data.
func ClusterIn(path string) (dfs.ClusterID, error) { return datadir.ClusterIn(path) }

// Join prepares an empty directory for an additional master of a cluster. An id of 0 picks a random
// one.
func Join(path string, cluster dfs.ClusterID, id uint64) error {
	return datadir.Join(path, cluster, id)
}

// CopyKeySeed gives the data directory of another master the seed from which the first derives the
// secrets of keys. Masters without certificates need the same seed to verify S3 requests.
func CopyKeySeed(first, other string) error { return datadir.CopyKeySeed(first, other) }

// RestoreConfig configures Restore.
type RestoreConfig struct {
	// Dir is the master's data directory. It must be empty or hold an unfinished restore, which
	// then starts again.
	Dir string
	// File is the backup.
	File string
	// Identity is the text of a file with private age keys. Only an encrypted backup needs it.
	Identity []byte
	// Without lists chunkservers that are permanently lost. The master waits for all others in the
	// backup before it serves.
	Without []dfs.ServerID
}

// Restore puts a backup into the data directory of a stopped master. The next Start waits for the
// chunkservers and learns from them what has happened since the backup. Until then nothing else has
// changed, and emptying the directory abandons the restore. Errors name the file or the directory
// and give advice; they wrap ErrNotEmpty, ErrInUse, ErrFormat, ErrCorrupt, ErrNoSpace, or
// ErrInvalid for a missing or wrong key.
func Restore(ctx context.Context, cfg RestoreConfig) (h backup.Header, err error) {
	return restore.Prepare(ctx, cfg.Dir, cfg.File, cfg.Identity, cfg.Without)
}

// Addresses returns the addresses of the masters that a data directory has recorded for a
// deployment. A single master records none.
func Addresses(dir string, deployment dfs.Deployment) []string {
	return group.SavedAddresses(dir, deployment)
}
