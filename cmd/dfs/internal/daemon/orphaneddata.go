package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"dfs/chunkserver/store"
	"dfs/internal/vfs"
	"dfs/internal/wording"
)

// HasMaster reports whether a directory has the data of a master.
func HasMaster(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "identity"))
	return !errors.Is(err, fs.ErrNotExist)
}

// CheckNoOrphanedData refuses to start an empty master beside chunkservers that have data. The
// master would create a new cluster, and the files of the old one would become unreachable.
func CheckNoOrphanedData(masterDir, backups string, chunkDirs []string) error {
	if HasMaster(masterDir) {
		return nil
	}
	for _, dir := range chunkDirs {
		disk, err := vfs.OS(dir)
		if err != nil {
			continue // the directory does not exist yet
		}
		id, err := store.ReadIdentity(store.Disk{Name: dir, FS: disk})
		if err = errors.Join(err, disk.Close()); err == nil {
			return fmt.Errorf("%s has no master data, but %s has data of cluster %s. Check that all disks are mounted. "+
				"If the master's data is lost, run 'dfs admin restore --dir %s FILE' with a backup, such as one from %s. "+
				"To discard all data and start over, empty %s", masterDir, dir, id.Cluster, wording.Quote(masterDir), backups, filepath.Dir(masterDir))
		}
	}
	return nil
}
