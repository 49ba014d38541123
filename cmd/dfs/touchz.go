package main

import (
	"context"
	"time"

	"dfs/internal/dfserr"
)

func runTouchz(ctx context.Context, sh *Shell, args []string) error {
	missing := func(o Operand) error { return createEmpty(ctx, sh, o) }
	return sh.EachOperand(ctx, args, true, missing, func(o Operand) error {
		switch {
		case o.IsDir():
			return Failure(o.Shown, dfserr.ErrIsDir)
		case o.Info.Size != 0:
			return Failuref(o.Shown, "Not a zero-length file")
		case o.Info.SizeIsBound:
			return o.SizeKnown()
		}
		return sh.FS.Chtimes(ctx, o.Path, time.Time{}, sh.Env.Now())
	})
}
