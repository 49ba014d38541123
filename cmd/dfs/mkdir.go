package main

import (
	"context"
	"errors"
	"io/fs"

	"dfs/internal/dfserr"
)

func runMkdir(ctx context.Context, sh *shell, args []string) error {
	parents := sh.opts.on("p")
	existing := func(o operand) error {
		if !o.isDir() {
			return failure(o.shown, dfserr.ErrNotDir)
		}
		if !parents {
			return failure(o.shown, fs.ErrExist)
		}
		return nil
	}
	return sh.eachOperand(ctx, args, true, func(o operand) error {
		perm := sh.newPerm(0o777)
		if parents {
			return sh.fs.MkdirAll(ctx, o.path, perm)
		}
		_, err := sh.fs.Mkdir(ctx, o.path, perm)
		if errors.Is(err, fs.ErrNotExist) {
			return failure(sh.qualified(parentOf(o.path)), fs.ErrNotExist)
		}
		return err
	}, existing)
}
