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
)

// This file puts a local destination on stable storage. The kernel does not pass syncfs(2) on to a
// mount of a cluster, so such a mount is asked directly.

// FlushTree syncs the whole file system that contains path. For thousands of files this is much
// faster than one fsync per file.
func FlushTree(path string) error {
	return cli.WithPath(path, flush(path, func(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }))
}

// flushNames makes the names of synced files durable. path is one of them, or their directory.
func flushNames(path string) error {
	err := flush(path, (*os.File).Sync)
	// Nobody can sync a directory that they may not read, or one such as /dev/fd.
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, dfserr.Errno(dfserr.ErrInvalid)) {
		return nil
	}
	return cli.WithPath(path, err)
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
