package fscmd

import (
	"context"
	"errors"
	"io/fs"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runMkdir(ctx context.Context, sh *shell.Shell, args []string) error {
	parents := sh.Opts.On("p")
	existing := func(o shell.Operand) error {
		if !o.IsDir() {
			return cli.Failure(o.Shown, dfserr.ErrNotDir)
		}
		if !parents {
			return cli.Failure(o.Shown, fs.ErrExist)
		}
		return nil
	}
	return sh.EachOperand(ctx, args, true, func(o shell.Operand) error {
		perm := sh.NewPerm(0o777)
		if parents {
			return sh.FS.MkdirAll(ctx, o.Path, perm)
		}
		_, err := sh.FS.Mkdir(ctx, o.Path, perm)
		if errors.Is(err, fs.ErrNotExist) {
			return cli.Failure(sh.Qualified(shell.ParentOf(o.Path)), fs.ErrNotExist)
		}
		return err
	}, existing)
}
