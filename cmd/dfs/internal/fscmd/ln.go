package fscmd

import (
	"cmp"
	"context"
	"errors"
	"io/fs"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

func runLn(ctx context.Context, sh *shell.Shell, args []string) error {
	symbolic, force := sh.Opts.On("s"), sh.Opts.On("f")
	last := len(args) - 1
	dst, err := transfer.Destination(ctx, sh, args[last], last, true)
	if err != nil {
		return err
	}
	for _, t := range args[:last] {
		from := shell.Locate(sh.Env, t)
		var fromErr error
		if !symbolic { // the target of a symbolic link is only text
			from, fromErr = sh.Locate(ctx, t)
		}
		link, err := transfer.TargetIn(ctx, sh, dst, from.Base())
		if err = cmp.Or(fromErr, err); err != nil {
			sh.Fail(err)
			continue
		}
		if force {
			if err := sh.FS.Remove(ctx, link.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				sh.Fail(cli.WithPath(link.Shown, err))
				continue
			}
		}
		if symbolic {
			_, target, _ := cli.SplitURI(t)
			sh.Fail(cli.WithPath(link.Shown, sh.FS.Symlink(ctx, target, link.Path)))
			continue
		}
		if err = shell.RefuseScheme(t); err == nil {
			err = sh.FS.Link(ctx, from.Path, link.Path)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			err = cli.WithPath(from.Shown, err)
		}
		sh.Fail(cli.WithPath(link.Shown, err))
	}
	return ctx.Err()
}
