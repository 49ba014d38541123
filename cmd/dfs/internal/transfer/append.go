package transfer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

// RunAppend implements `dfs append`.
func RunAppend(ctx context.Context, sh *shell.Shell, args []string) error {
	last := len(args) - 1
	items, err := sh.Expand(ctx, args[last], true)
	if err != nil {
		return err
	}
	dst := items[0]
	if dst.IsDir() {
		return cli.Failure(dst.Shown, dfserr.ErrIsDir)
	}
	for _, name := range args[:last] {
		if name == "-" && last > 1 {
			return cli.Failuref(name, "standard input cannot be mixed with files")
		}
	}
	perm, err := permForAppends(ctx, sh, args[:last], dst)
	if err != nil {
		return err
	}
	for i, name := range args[:last] {
		err := appendOne(ctx, sh, name, dst, perm, i == 0 && !dst.Exists())
		if ctx.Err() != nil {
			return ctx.Err()
		}
		sh.Fail(cli.WithPath(name, err))
	}
	return ctx.Err()
}

// permForAppends returns the mode with which dst is created. If dst exists, it refuses the sources
// that it would expose.
func permForAppends(ctx context.Context, sh *shell.Shell, names []string, dst shell.Operand) (fs.FileMode, error) {
	perm, access := sh.NewPerm(0o666), sync.OnceValue(newInCluster(ctx, sh, dst))
	for _, name := range names {
		src, known := appendedInfo(sh, name)
		switch {
		case !known: // appendOne reports a bad source
		case !dst.Exists():
			perm = src.limit(perm, access)
		case src.hasReaders() && src.access().ExposedByAppend(remoteSource{o: dst}.Info().access(), sh.FS.IDs.UID):
			return 0, cli.Failuref(name, "nothing was appended, because more users can read %s; if you mean that, pass the data through a pipe", cli.Printable(dst.Shown))
		}
	}
	return perm, nil
}

// appendedInfo describes a source of append, unless it is missing or a directory.
func appendedInfo(sh *shell.Shell, name string) (_ SourceInfo, known bool) {
	if name == "-" {
		return streamSource{sh.Env.In}.Info(), true
	}
	src, err := openLocal(cli.LocalPath(name), true)
	if err != nil || src.info.IsDir() {
		return SourceInfo{}, false
	}
	return src.Info(), true
}

// appendOne appends one local file; the source is opened before the destination is touched.
func appendOne(ctx context.Context, sh *shell.Shell, name string, dst shell.Operand, perm fs.FileMode, create bool) error {
	var in io.Reader = cli.InterruptibleReader{Ctx: ctx, R: sh.Env.In}
	if name != "-" {
		f, err := os.Open(cli.LocalPath(name))
		if err != nil {
			return err
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil && info.IsDir() {
			return cli.Failure(name, dfserr.ErrIsDir)
		}
		in = f
	}
	open := sh.FS.OpenAppend
	if create {
		open = func(ctx context.Context, path string) (*shell.Writer, error) {
			return sh.FS.Create(ctx, path, perm, false)
		}
	}
	w, err := open(ctx, dst.Path)
	if create && errors.Is(err, fs.ErrExist) {
		w, err = sh.FS.OpenAppend(ctx, dst.Path)
	}
	if err != nil {
		return cli.WithPath(dst.Shown, err)
	}
	if _, err = CopyFrames(ctx, w, in); err != nil {
		w.Abandon()
		return err
	}
	return cli.WithPath(dst.Shown, w.Close())
}
