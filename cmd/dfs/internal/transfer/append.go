package transfer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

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
	for i, name := range args[:last] {
		err := appendOne(ctx, sh, name, dst, i == 0 && !dst.Exists())
		if ctx.Err() != nil {
			return ctx.Err()
		}
		sh.Fail(cli.WithPath(name, err))
	}
	return ctx.Err()
}

// appendOne appends one local file; the source is opened before the destination is touched.
func appendOne(ctx context.Context, sh *shell.Shell, name string, dst shell.Operand, create bool) error {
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
			return sh.FS.Create(ctx, path, sh.NewPerm(0o666), false)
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
