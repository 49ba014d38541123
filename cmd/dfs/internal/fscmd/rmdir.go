package fscmd

import (
	"context"
	"errors"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runRmdir(ctx context.Context, sh *shell.Shell, args []string) error {
	return sh.EachOperand(ctx, args, false, nil, func(o shell.Operand) error {
		if !o.IsDir() {
			return cli.Failure(o.Shown, dfserr.ErrNotDir)
		}
		err := sh.FS.Remove(ctx, o.Path)
		if errors.Is(err, dfserr.ErrNotEmpty) && sh.Opts.On("ignore-fail-on-non-empty") {
			return nil
		}
		return err
	})
}
