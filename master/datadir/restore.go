package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/master/backup"
)

// PutBackup copies a cluster's backup into a directory that is empty or holds an unfinished
// restore, and marks the directory as restoring. without lists the chunkservers that the restore
// will not wait for.
func PutBackup(path string, cluster dfs.ClusterID, without []dfs.ServerID, from io.Reader) (err error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return fmt.Errorf("master data directory %s cannot be created: %w; choose another directory, or fix its permissions", path, err)
	}
	if err := checkRestorable(path); err != nil {
		return err
	}
	disk, err := vfs.OS(path)
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", path, err)
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	lock, err := disk.Lock(LockFile)
	if errors.Is(err, vfs.ErrLocked) {
		return dfserr.Errorf(dfserr.ErrInUse,
			"master data directory %s is in use by a running master (stop that master, or choose another directory)", path)
	}
	if err != nil {
		return fmt.Errorf("master data directory %s is not writable: %w", path, err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := checkRestorable(path); err != nil { // again, now under the lock
		return err
	}
	_, err = backup.Put(disk, BackupFile, true, func(w io.Writer) error {
		_, err := io.Copy(w, from)
		return err
	})
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", path, err)
	}
	ident := Identity{Format: restoringFormat, Cluster: cluster, Node: randomID(), Without: without}
	if err := WriteFile(path, IdentityFile, ident.encode()); err != nil {
		return fmt.Errorf("master data directory %s: %w", path, err)
	}
	return nil
}

// checkRestorable refuses a directory that holds anything but a restore that is not finished.
func checkRestorable(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", dir, err)
	}
	if text, err := os.ReadFile(filepath.Join(dir, IdentityFile)); err == nil {
		if i, err := parseIdentity(text); err == nil && i.Restoring() {
			return nil
		}
		return dfserr.Errorf(dfserr.ErrNotEmpty,
			"directory %s holds a master's data, and a restore needs an empty directory: "+
				"move it away and keep it, or choose another with --dir", dir)
	}
	for _, e := range entries {
		if !slices.Contains([]string{newDisk, LockFile, IdentityFile + ".tmp", BackupFile, BackupFile + backup.PartSuffix}, e.Name()) {
			return dfserr.Errorf(dfserr.ErrNotEmpty, "directory %s holds %q: a restore needs an empty directory", dir, e.Name())
		}
	}
	return nil
}
