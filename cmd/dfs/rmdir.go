package main

import (
	"context"
	"errors"

	"dfs/internal/dfserr"
)

func runRmdir(ctx context.Context, sh *Shell, args []string) error {
	return sh.EachOperand(ctx, args, false, nil, func(o Operand) error {
		if !o.IsDir() {
			return Failure(o.Shown, dfserr.ErrNotDir)
		}
		err := sh.FS.Remove(ctx, o.Path)
		if errors.Is(err, dfserr.ErrNotEmpty) && sh.Opts.On("ignore-fail-on-non-empty") {
			return nil
		}
		return err
	})
}
