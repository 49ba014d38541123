package main

import (
	"context"
	"errors"

	"dfs/internal/dfserr"
)

func runRmdir(ctx context.Context, sh *shell, args []string) error {
	return sh.eachOperand(ctx, args, false, nil, func(o operand) error {
		if !o.isDir() {
			return failure(o.shown, dfserr.ErrNotDir)
		}
		err := sh.fs.Remove(ctx, o.path)
		if errors.Is(err, dfserr.ErrNotEmpty) && sh.opts.on("ignore-fail-on-non-empty") {
			return nil
		}
		return err
	})
}
