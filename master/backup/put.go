package backup

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"

	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// PartSuffix ends the name that a backup has until it is whole.
const PartSuffix = ".part"

// Put makes file name of the backup that write writes. The name exists once the backup is whole,
// proved and durable, and not before; after a crash there may be a file with PartSuffix, which the
// next attempt takes over. An existing file is replaced or, without replace, kept: ErrExist. Errors
// of write pass; others wrap ErrInUse when the same name is being written, ErrNoSpace, or the
// disk's.
func Put(fsys vfs.FS, name string, replace bool, write func(w io.Writer) error) (h Header, err error) {
	if err := vacant(fsys, name, replace); err != nil {
		return h, err
	}
	part := name + PartSuffix
	lock, err := fsys.Lock(part) // before it is opened: by then it may be whole, and have its name
	if errors.Is(err, vfs.ErrLocked) {
		return h, dfserr.Errorf(dfserr.ErrInUse, "%s is being written by another process", part)
	}
	if err != nil {
		return h, diskError(name, err)
	}
	defer func() {
		if err != nil {
			if rmErr := fsys.Remove(part); !errors.Is(rmErr, fs.ErrNotExist) {
				err = errors.Join(err, rmErr)
			}
		}
		err = errors.Join(err, lock.Close())
	}()
	f, err := fsys.OpenFile(part, os.O_RDWR|os.O_CREATE, 0o600) // it has the names of all files in it
	if err != nil {
		return h, diskError(name, err)
	}
	h, err = fill(f, name, write)
	if err = errors.Join(err, f.Close()); err != nil {
		return h, err
	}
	if err := vacant(fsys, name, replace); err != nil {
		return h, err
	}
	if err := fsys.Rename(part, name); err != nil {
		return h, diskError(name, err)
	}
	if err := fsys.SyncDir(path.Dir(name)); err != nil {
		return h, diskError(name, err)
	}
	return h, nil
}

// vacant returns ErrExist when there is a file that may not be replaced.
func vacant(fsys vfs.FS, name string, replace bool) error {
	switch _, err := fsys.Stat(name); {
	case err == nil && !replace:
		return dfserr.Errorf(dfserr.ErrExist, "backup %s", name)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return diskError(name, err)
	}
	return nil
}

// fill writes the backup, makes it durable, and proves what was written.
func fill(f vfs.File, name string, write func(w io.Writer) error) (Header, error) {
	if err := f.Truncate(0); err != nil {
		return Header{}, diskError(name, err)
	}
	out := &appender{f: f}
	buf := bufio.NewWriterSize(out, 1<<20)
	err := write(buf)
	if err == nil {
		err = buf.Flush()
	}
	if out.err != nil { // it is the cause, however write has put it
		return Header{}, diskError(name, out.err)
	}
	if err != nil {
		return Header{}, err
	}
	if err := f.Sync(); err != nil {
		return Header{}, diskError(name, err)
	}
	written, err := Open(f, out.size)
	if err != nil {
		return Header{}, dfserr.Errorf(err, "what was written to %s is no backup", name)
	}
	return written.Header, nil
}

// appender writes a file front to back and remembers the disk's first error.
type appender struct {
	f    vfs.File
	size int64
	err  error
}

func (a *appender) Write(p []byte) (int, error) {
	n, err := a.f.WriteAt(p, a.size)
	a.size += int64(n)
	if a.err == nil {
		a.err = err
	}
	return n, err
}

func diskError(name string, err error) error {
	if vfs.IsNoSpace(err) {
		return dfserr.Errorf(dfserr.ErrNoSpace, "no room for backup %s", name)
	}
	return dfserr.Errorf(err, "write backup %s", name)
}
