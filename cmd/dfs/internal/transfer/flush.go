package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
)

// This file puts a local destination on stable storage. For thousands of files, one flush of the
// whole file system is much faster than an fsync of each. It is syncfs(2) where that is known to
// work, and a request of its own on a mount of a cluster. On any other file system, a copy syncs
// each file when it has its name, and each directory when it is closed.

// maxUnflushed bounds the files that a copy remembers between two flushes of a file system.
const maxUnflushed = 1 << 16

// localDisk is a file system to which a copy writes.
type localDisk struct {
	dir       *os.File // opened before the first write; nil unless one flush covers the file system
	isCluster bool

	mu        sync.Mutex
	unflushed []writtenFile // guarded by mu
	failure   error         // guarded by mu: of any flush, because the kernel reports each only once
}

// writtenFile is a file that has got a name which was free, and was not synced.
type writtenFile struct {
	path string
	info fs.FileInfo
}

// wrote leaves a file to the next flush.
func (d *localDisk) wrote(f writtenFile) error {
	if d.isCluster { // a mount fails the reads of a file that has lost writes
		return nil
	}
	d.mu.Lock()
	d.unflushed = append(d.unflushed, f)
	due := len(d.unflushed) == maxUnflushed
	d.mu.Unlock()
	if due {
		return d.flush()
	}
	return nil
}

// flush puts the file system on stable storage. A failure does not say which files are damaged, so
// flush then removes all that it was to cover. The next sync would take them for complete.
func (d *localDisk) flush() error {
	switch {
	case d.dir == nil:
		return nil
	case d.isCluster:
		return cli.WithPath(d.dir.Name(), fusefs.Flush(descriptorPath(d.dir)))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// The fsync reports the errors of the journal, which syncfs can miss. Unlike a chunkserver, a
	// copy overwrites nothing, so the journal's commit has flushed the disk's cache.
	d.failure = cmp.Or(d.failure, unix.Syncfs(int(d.dir.Fd())), unlessUnsyncable(d.dir.Sync()))
	doubtful := d.unflushed
	if d.unflushed = nil; d.failure == nil {
		return nil
	}
	left := 0
	for _, f := range doubtful {
		if now, err := os.Lstat(f.path); err != nil || !os.SameFile(now, f.info) || os.Remove(f.path) != nil {
			left++
		}
	}
	text := fmt.Sprintf("the disk could not be written (%s); removed %s that may be damaged", cli.Describe(d.failure), wording.Count(len(doubtful)-left, "new file"))
	if left > 0 {
		text += fmt.Sprintf(", but not %d more, so delete the whole copy", left)
	}
	return &cli.OperandError{Path: d.dir.Name(), Text: text, Err: d.failure}
}

// flushedLater reports whether Job.Flush will cover the entry.
func (e localEntry) flushedLater() bool { return e.dir != nil && e.dir.disk.dir != nil }

// syncUnlessFlushed syncs a file or directory with its attributes, unless Job.Flush will.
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

// Flush completes the syncs of a copy to a local path. It flushes each file system that the job has
// entered. If that does not cover the root of the copy, it syncs the root and its name. No file may
// be in progress.
func (j *Job) Flush(path string) error {
	root, err := j.disks.entry(dirAt(path)).openDir()
	err = cli.WithPath(path, err)
	for _, disk := range j.disks.byDevice {
		err = cmp.Or(err, disk.flush())
	}
	if root == nil {
		return err
	}
	if root.disk.dir == nil {
		err = cmp.Or(err, j.disks.entry(root.shown+"/..").syncUnlessFlushed(), flushNames(path))
	}
	return cmp.Or(err, root.done())
}

// flushNames makes the names of synced files durable. path is one of them, or their directory.
func flushNames(path string) error {
	err := fusefs.Flush(dirAt(path))
	if errors.Is(err, dfserr.ErrUnsupported) {
		return localEntry{name: dirAt(path) + "/.", shown: path}.syncUnlessFlushed()
	}
	return cli.WithPath(path, unlessUnsyncable(err))
}

// dirAt returns a path if it leads to a directory, and otherwise its parent.
func dirAt(path string) string {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return filepath.Dir(path)
	}
	return path
}
