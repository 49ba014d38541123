package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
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
	dst, err := deletecheck.LocalDestination(dst)
	if err != nil {
		return err
	}
	sources := sh.ExpandAll(ctx, from, true)
	into, err := localDestination(dst, len(sources), sh.Opts.On("f"), asDir)
	if err != nil {
		return err
	}
	keep := sh.Opts.On("p")
	j, work, err := Start(ctx, sh, Preserved{Times: keep, Owner: keep, Mode: keep}, false)
	if err != nil {
		return err
	}
	defer j.Close()
	var inside *localDir
	if into {
		if inside, err = j.disks.entry(dst).openDir(); err != nil {
			return cmp.Or(j.Wait(ctx), cli.WithPath(dst, err))
		}
		defer func() { sh.Fail(inside.done()) }()
	}
	taken := TakenNames{}
	defer j.showProgress(work, j.remoteSources(sources))()
	err = sh.EachItem(work, sources, nil, func(src shell.Operand) error {
		to, base := j.disks.entry(dst), src.Base()
		switch {
		case !into || base == "" && src.IsDir(): // the root's entries go directly into dst
		case base == "" || base == "..":
			return cli.Failuref(src.Shown, "cannot derive a file name from this source; specify the full destination path")
		default:
			to = inside.within(base)
		}
		if err := taken.Take(sh, src.Shown, base); err != nil {
			return err
		}
		if src.IsDir() && j.Guard.Local(work, to.shown).Lineage[deletecheck.ClusterInode(src.Info.Inode)] { // the target is on a mount
			return IntoItselfError(src.Shown, to.shown)
		}
		return j.download(work, remoteSource{sh: sh, o: src}, to)
	})
	err = cmp.Or(j.Wait(ctx), err)
	switch {
	case j.tree:
		return cmp.Or(err, j.Flush(dst))
	case j.Progress.Files.Load() > 0:
		return cmp.Or(err, flushNames(dst))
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
		t := localTarget{replace: j.Force, syncsLater: j.tree}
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
	dir, err := to.makeDir(src.Info().limit(to.newPerm(0o777)|0o700, to.newAccess), j.Force)
	if err != nil {
		return cli.WithPath(to.shown, err)
	}
	defer func() { j.sh.Fail(dir.done()) }()
	info, err := dir.file.Stat()
	if err != nil {
		return cli.WithPath(to.shown, err)
	}
	j.recordTargetDir(j.Guard.LocalID(info).Inode())
	items, err := src.List(ctx, j.sh.Fail)
	if err != nil {
		return cli.WithPath(src.Shown(), err)
	}
	j.Cover(ctx, src, localDest{dir.within("."), info, j}, items)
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
	t.finish = func(temp localEntry, f *os.File, perm fs.FileMode) error {
		if j.Keep.Mode {
			return j.preserveLocal(ctx, src, temp, f.Chmod)
		}
		return temp.setMode(src.Info().limit(perm, temp.access), f.Chmod)
	}
	err := storeLocal(ctx, to, t, func(w io.Writer) error {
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
