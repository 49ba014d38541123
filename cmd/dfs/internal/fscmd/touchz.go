package fscmd

import (
	"context"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runTouchz(ctx context.Context, sh *shell.Shell, args []string) error {
	missing := func(o shell.Operand) error { return createEmpty(ctx, sh, o) }
	return sh.EachOperand(ctx, args, true, missing, func(o shell.Operand) error {
		switch {
		case o.IsDir():
			return cli.Failure(o.Shown, dfserr.ErrIsDir)
		case o.Info.Size != 0:
			return cli.Failuref(o.Shown, "Not a zero-length file")
		case o.Info.SizeIsBound:
			return o.SizeKnown()
		}
		return sh.FS.Chtimes(ctx, o.Path, time.Time{}, sh.Env.Now())
	})
}
