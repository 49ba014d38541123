package main

import (
	"context"
	"time"

	"dfs/internal/dfserr"
)

func runTouchz(ctx context.Context, sh *shell, args []string) error {
	missing := func(o operand) error { return sh.createEmpty(ctx, o) }
	return sh.eachOperand(ctx, args, true, missing, func(o operand) error {
		switch {
		case o.isDir():
			return failure(o.shown, dfserr.ErrIsDir)
		case o.info.Size != 0:
			return failuref(o.shown, "Not a zero-length file")
		case o.info.SizeIsBound:
			return o.sizeKnown()
		}
		return sh.fs.Chtimes(ctx, o.path, time.Time{}, sh.env.now())
	})
}
