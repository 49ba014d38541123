package transfer

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// This file puts a local destination on stable storage. For thousands of files, one flush of the
// whole file system is much faster than an fsync of each. It is syncfs(2) where that is known to
// work, and a request of its own on a mount of a cluster. On any other file system, a copy syncs
// each file when it has its name, and each directory when it is closed.

// flushesWhole reports whether FlushTree covers all files and directories of d's file system.
func (d *localDir) flushesWhole() bool {
	if _, err := fusefs.ClusterOf(descriptorPath(d.file)); err == nil {
		return true
	}
	dir, err := d.within(".").open(os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	return vfs.TrustsSyncfs(dir)
}

// flushedLater reports whether FlushTree will cover the entry.
func (e localEntry) flushedLater() bool { return e.dir != nil && e.dir.flushedLater }

// syncUnlessFlushed syncs a file or directory with its attributes, unless FlushTree will.
func (e localEntry) syncUnlessFlushed() error {
	if e.flushedLater() {
		return nil
	}
	f, err := e.open(os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0) // it may have become a fifo
	switch {
	case err == nil:
		err = errors.Join(f.Sync(), f.Close())
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, dfserr.Errno(dfserr.ErrStaleInode)):
		return nil // a sync deletes directories while it has them open
	}
	return cli.WithPath(e.shown, unlessUnsyncable(err))
}

// unlessUnsyncable drops the errors for what cannot be synced: a file or directory that the user
// may not read, or a directory such as /dev/fd.
func unlessUnsyncable(err error) error {
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, dfserr.Errno(dfserr.ErrInvalid)) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// FlushTree completes the syncs of a copy to path. It flushes the whole file system if it can, and
// otherwise syncs the root of the copy and its name.
func FlushTree(path string) error {
	return cli.WithPath(path, flush(path, func(dir *os.File) error {
		var err error
		if vfs.TrustsSyncfs(dir) {
			err = unix.Syncfs(int(dir.Fd()))
		} else {
			err = entryForPath(dir.Name() + "/..").syncUnlessFlushed()
		}
		if err != nil {
			return err
		}
		// This also reports the errors of the journal, which syncfs can miss. Unlike a chunkserver,
		// a copy overwrites nothing, so the journal's commit has flushed the disk's cache.
		return unlessUnsyncable(dir.Sync())
	}))
}

// flushNames makes the names of synced files durable. path is one of them, or their directory.
func flushNames(path string) error {
	return cli.WithPath(path, unlessUnsyncable(flush(path, (*os.File).Sync)))
}

func flush(path string, sync func(dir *os.File) error) error {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		path = filepath.Dir(path)
	}
	if err := fusefs.Flush(path); !errors.Is(err, dfserr.ErrUnsupported) {
		return err
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return sync(dir)
}
