package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"dfs/cmd/dfs/internal/cli"
)

// localWriter writes a new local file, which may be sparse.
type localWriter struct {
	*os.File
	shown string // the name that it will get
	hole  bool   // the file ends in a hole that its length does not cover yet
}

func (w *localWriter) Write(p []byte) (int, error) {
	w.hole = w.hole && len(p) == 0
	n, err := w.File.Write(p)
	return n, cli.WithPath(w.shown, err)
}

func (w *localWriter) Skip(n int64) error {
	w.hole = true
	_, err := w.Seek(n, io.SeekCurrent)
	return err
}

// end extends the file over a trailing hole.
func (w *localWriter) end() error {
	if !w.hole {
		return nil
	}
	length, err := w.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	return w.Truncate(length)
}

// localTarget holds the options of storeLocal.
type localTarget struct {
	replace bool
	tag     string // for the temporary name
	// finish sets the mode and other attributes before the file gets its name. If it fails, the
	// file is stored all the same, and storeLocal then returns that error. perm is the mode of a
	// new file there; see inPlaceOf.
	finish func(temp localEntry, f *os.File, perm fs.FileMode) error
	// syncsLater means that the caller calls Job.Flush afterwards. A file is still synced
	// immediately if it replaces another, or if Job.Flush would not cover it.
	syncsLater bool
}

// storeLocal writes a local file atomically: fill writes to a temporary name in the same directory,
// which storeLocal syncs (but see syncsLater) and renames. It writes directly to a device or pipe
// that the command line names.
func storeLocal(ctx context.Context, to localEntry, t localTarget, fill func(io.Writer) error) error {
	info, err := to.stat()
	if err == nil {
		if mode := info.Mode(); to.dir == nil && !mode.IsDir() && !mode.IsRegular() {
			return fillDevice(to.name, fill)
		}
		if err := to.mayReplace(info.Mode(), t.replace); err != nil {
			return err
		}
	}
	temp := to.tempSibling(t.tag)
	f, err := temp.open(os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return cli.WithPath(to.shown, err)
	}
	named := false
	defer func() {
		if named {
			return
		}
		f.Close() //nolint:errcheck // already failed, or closed
		if removeErr := temp.remove(); removeErr != nil && !errors.Is(removeErr, fs.ErrNotExist) {
			sh := to.disks.sh
			sh.Notify("%s: `%s': cannot remove this incomplete copy (%s); delete it manually", sh.As, temp.shown, cli.Describe(removeErr))
		}
	}()
	w := &localWriter{File: f, shown: to.shown}
	if err := fill(w); err != nil {
		return err
	}
	if err := w.end(); err != nil {
		return cli.WithPath(to.shown, err)
	}
	attributes := temp
	attributes.shown = to.shown
	perm := to.newPerm(0o666)
	if info != nil {
		perm = inPlaceOf(info.Mode(), perm)
	}
	attributeErr := cli.WithPath(to.shown, t.finish(attributes, f, perm))
	var written fs.FileInfo
	later := info == nil && t.syncsLater && to.flushedLater()
	if later {
		written, err = f.Stat()
	} else {
		err = f.Sync()
	}
	if err != nil {
		return cli.WithPath(to.shown, err)
	}
	if err := f.Close(); err != nil {
		return cli.WithPath(to.shown, err)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := temp.rename(to, t.replace); err != nil {
		return cli.WithPath(to.shown, err)
	}
	if named = true; later {
		return cmp.Or(to.dir.disk.wrote(writtenFile{to.shown, written}), attributeErr)
	}
	// mergerfs ignores the sync of a directory, but that of the file commits its rename.
	return cmp.Or(to.syncUnlessFlushed(), attributeErr)
}

func fillDevice(path string, fill func(io.Writer) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return cli.WithPath(path, err)
	}
	err = fill(f)
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	return cli.WithPath(path, err)
}
