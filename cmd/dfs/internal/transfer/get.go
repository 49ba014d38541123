package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/guard"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runGet(ctx context.Context, sh *shell.Shell, args []string) error {
	dst, from := ".", args
	if last := len(args) - 1; last > 0 {
		dst, from = args[last], args[:last]
	}
	if dst == "-" {
		return RunCat(ctx, sh, from)
	}
	asDir := len(dst) > 1 && dst[len(dst)-1] == '/'
	dst, err := guard.LocalDestination(dst)
	if err != nil {
		return err
	}
	sources := sh.ExpandAll(ctx, from, true)
	into, err := localDestination(dst, len(sources), sh.Opts.On("f"), asDir)
	if err != nil {
		return err
	}
	var inside *localDir
	if into {
		if inside, err = entryForPath(dst).openDir(); err != nil {
			return cli.WithPath(dst, err)
		}
		defer func() { sh.Fail(inside.done()) }()
	}
	keep := sh.Opts.On("p")
	j, work, err := Start(ctx, sh, Preserved{Times: keep, Owner: keep, Mode: keep}, false)
	if err != nil {
		return err
	}
	defer j.showProgress(work, j.remoteSources(sources))()
	err = sh.EachItem(work, sources, nil, func(src shell.Operand) error {
		to, base := entryForPath(dst), src.Base()
		switch {
		case !into || base == "" && src.IsDir(): // the root's entries go directly into dst
		case base == "" || base == "..":
			return cli.Failuref(src.Shown, "cannot derive a file name from this source; specify the full destination path")
		default:
			to = inside.within(base)
		}
		if src.IsDir() && j.Guard.Local(work, to.shown).Lineage[guard.ClusterInode(src.Info.Inode)] { // the target is on a mount
			return IntoItselfError(src.Shown, to.shown)
		}
		return j.download(work, remoteSource{sh: sh, o: src}, to)
	})
	err = cmp.Or(j.Wait(ctx), err)
	switch {
	case j.tree:
		return cmp.Or(err, j.flushTrees(dst))
	case j.Progress.Files.Load() > 0:
		return cmp.Or(err, flushNames(dst))
	}
	return err
}

// flushTrees flushes the destination of a download, and the file systems that are mounted in it.
func (j *Job) flushTrees(dst string) error {
	err := FlushTree(dst)
	for _, dir := range j.mountPoints {
		err = cmp.Or(err, FlushTree(dir))
	}
	return err
}

// localDestination applies the rules of Destination to a local path. into reports that the
// path is a directory.
func localDestination(dst string, sources int, overwrite, asDir bool) (into bool, err error) {
	info, err := os.Stat(dst)
	switch {
	case err == nil && info.IsDir():
		return true, nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return false, cli.WithPath(dst, err)
	case sources > 1 && err != nil:
		return false, cli.Failure(dst, fs.ErrNotExist)
	case sources > 1 || err == nil && asDir:
		return false, cli.Failure(dst, dfserr.ErrNotDir)
	case err == nil && !overwrite && info.Mode().IsRegular():
		return false, cli.Failure(dst, fs.ErrExist)
	case err != nil:
		if _, parentErr := os.Stat(filepath.Dir(dst)); parentErr != nil || asDir {
			full, absErr := filepath.Abs(dst)
			if absErr != nil {
				full = dst
			}
			return false, &cli.OperandError{Path: dst, Text: cli.Describe(fs.ErrNotExist), Full: "file://" + full, Err: fs.ErrNotExist}
		}
	}
	return false, nil
}

// download copies src recursively to a local entry.
func (j *Job) download(ctx context.Context, src Source, to localEntry) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	info := src.Info()
	switch {
	case info.Mode.IsDir():
		return j.downloadDir(ctx, src, to)
	case info.Mode&fs.ModeSymlink != 0:
		j.spawnInto(to.dir, func() error { return j.downloadLink(ctx, src, to) })
	case info.Mode.IsRegular():
		t := localTarget{perm: 0o666 &^ j.sh.Env.Umask, replace: j.Force, syncsLater: j.tree}
		j.spawnInto(to.dir, func() error { return j.downloadFile(ctx, src, to, t) })
	default:
		return KindError(src)
	}
	return nil
}

// spawnInto is like spawn, and keeps dir open until the copy into it has finished.
func (j *Job) spawnInto(dir *localDir, one func() error) {
	dir.use()
	j.Spawn(func() error {
		err := one()
		j.sh.Fail(dir.done())
		return err
	})
}

func (j *Job) downloadDir(ctx context.Context, src Source, to localEntry) error {
	if err := j.checkNotTargetDir(src); err != nil {
		return err
	}
	j.tree = true
	dir, err := to.makeDir(0o777&^j.sh.Env.Umask|0o700, j.Force)
	if err != nil {
		return cli.WithPath(to.shown, err)
	}
	defer func() { j.sh.Fail(dir.done()) }()
	if info, err := dir.file.Stat(); err == nil {
		j.recordTargetDir(j.Guard.LocalID(info).Inode())
		if to.dir != nil && !j.sharesFileSystem(to.dir, info) {
			j.mountPoints = append(j.mountPoints, to.shown)
		}
	}
	items, err := src.List(ctx, j.sh.Fail)
	if err != nil {
		return cli.WithPath(src.Shown(), err)
	}
	for _, item := range items {
		err := j.download(ctx, item, dir.within(item.Base()))
		if err != nil && (Fatal(err) || ctx.Err() != nil) {
			return err
		}
		j.sh.Fail(err)
	}
	dir.end = func() error {
		if ctx.Err() != nil {
			return nil // the directory is incomplete
		}
		return cli.WithPath(to.shown, j.preserveLocal(ctx, src, dir.within("."), dir.chmod))
	}
	return nil
}

// sharesFileSystem reports whether an entry is known to be on the file system of its directory.
func (j *Job) sharesFileSystem(dir *localDir, entry fs.FileInfo) bool {
	info, err := dir.file.Stat()
	return err == nil && j.Guard.LocalID(info).SharesFileSystem(j.Guard.LocalID(entry))
}

func (j *Job) downloadLink(ctx context.Context, src Source, to localEntry) error {
	target, err := src.Target()
	if err != nil {
		return cli.WithPath(src.Shown(), err)
	}
	if err = to.symlink(target); errors.Is(err, fs.ErrExist) {
		err = j.replaceByLink(target, to)
	}
	if err != nil {
		return cli.WithPath(to.shown, err)
	}
	j.Progress.finished()
	return cli.WithPath(to.shown, j.preserveLocal(ctx, src, to, nil))
}

// replaceByLink creates a symbolic link under a temporary name and renames it over to.
func (j *Job) replaceByLink(target string, to localEntry) error {
	info, err := to.lstat()
	if err == nil {
		err = to.mayReplace(info.Mode(), j.Force)
	}
	if err != nil {
		return err
	}
	temp := to.tempSibling(j.claim.tag())
	if err := temp.symlink(target); err != nil {
		return err
	}
	if err := temp.rename(to, true); err != nil {
		return errors.Join(err, temp.remove())
	}
	return nil
}

func (j *Job) downloadFile(ctx context.Context, src Source, to localEntry, t localTarget) error {
	if j.Keep != (Preserved{}) {
		t.finish = func(temp localEntry, f *os.File) error { return j.preserveLocal(ctx, src, temp, f.Chmod) }
	}
	err := storeLocal(ctx, j.sh, to, t, func(w io.Writer) error {
		f, err := src.Open(ctx)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = j.copier(src, nil).transfer(ctx, progressWriter{ctx, w, &j.Progress}, f, src.Shown())
		return err
	})
	if err == nil {
		j.Progress.finished()
	}
	return cli.WithPath(to.shown, err)
}

// namedReader adds the file's name to read errors.
type namedReader struct {
	r     io.Reader
	shown string
	at    int64 // file offset of the next byte
}

func (n *namedReader) Read(p []byte) (int, error) {
	m, err := n.r.Read(p)
	n.at += int64(m)
	return m, unreadable(n.shown, n.at, err)
}

// preserveLocal copies the attributes that the options select from src to a local entry. chmod sets
// the entry's mode; it is nil for a symbolic link, which has none.
func (j *Job) preserveLocal(ctx context.Context, src Source, at localEntry, chmod func(fs.FileMode) error) error {
	info := src.Info()
	if j.Keep.Owner {
		now, err := at.lstat()
		if err != nil {
			return err
		}
		if was := (localSource{info: now}).Info(); was.UID != info.UID || was.GID != info.GID {
			if err := at.chown(info.UID, info.GID); err != nil {
				return fmt.Errorf("cannot preserve the owner %d:%d: %w", info.UID, info.GID, err)
			}
		}
		if j.Keep.Xattrs { // after the owner, because a change of owner drops file capabilities
			if err := j.copyXattrs(ctx, src, localDest{at, now, j}); err != nil {
				return err
			}
		}
	}
	if j.Keep.Times {
		if err := at.setTimes(info.atime, info.Mtime); err != nil {
			return err
		}
	}
	if j.Keep.Mode && chmod != nil { // last, because the mode may lock this user out of a directory
		return chmod(j.Keep.ModeOf(info))
	}
	return nil
}

// localWriter writes a new local file, which may be sparse.
type localWriter struct {
	*os.File
	hole bool // the file ends in a hole that its length does not cover yet
}

func (w *localWriter) Write(p []byte) (int, error) {
	w.hole = w.hole && len(p) == 0
	return w.File.Write(p)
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
	perm    fs.FileMode
	replace bool
	tag     string                                  // for the temporary name
	finish  func(temp localEntry, f *os.File) error // sets attributes before the file gets its name
	// syncsLater means that the caller calls FlushTree afterwards. A file is still synced
	// immediately if it replaces another, or if FlushTree would not cover it.
	syncsLater bool
}

// storeLocal writes a local file atomically: fill writes to a temporary name in the same directory,
// which storeLocal syncs (but see syncsLater) and renames. It writes directly to a device or pipe
// that the command line names.
func storeLocal(ctx context.Context, sh *shell.Shell, to localEntry, t localTarget, fill func(io.Writer) error) (err error) {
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
	defer func() {
		if err == nil {
			return
		}
		f.Close() //nolint:errcheck // already failed, or closed
		if removeErr := temp.remove(); removeErr != nil && !errors.Is(removeErr, fs.ErrNotExist) {
			sh.Notify("%s: `%s': cannot remove this incomplete copy (%s); delete it manually", sh.As, temp.shown, cli.Describe(removeErr))
		}
	}()
	w := &localWriter{File: f}
	if err := fill(w); err != nil {
		return err
	}
	if err := w.end(); err != nil {
		return cli.WithPath(to.shown, err)
	}
	if err := f.Chmod(t.perm); err != nil {
		return cli.WithPath(to.shown, err)
	}
	if t.finish != nil {
		if err := t.finish(temp, f); err != nil {
			return cli.WithPath(to.shown, err)
		}
	}
	if info != nil || !t.syncsLater || !to.flushedLater() {
		if err := f.Sync(); err != nil {
			return cli.WithPath(to.shown, err)
		}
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
	// mergerfs ignores the sync of a directory, but that of the file commits its rename.
	return to.syncUnlessFlushed()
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
