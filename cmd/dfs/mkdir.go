package main

import (
	"context"
	"errors"
	"io/fs"

	"dfs/internal/dfserr"
)

func runMkdir(ctx context.Context, sh *Shell, args []string) error {
	parents := sh.Opts.On("p")
	existing := func(o Operand) error {
		if !o.IsDir() {
			return Failure(o.Shown, dfserr.ErrNotDir)
		}
		if !parents {
			return Failure(o.Shown, fs.ErrExist)
		}
		return nil
	}
	return sh.EachOperand(ctx, args, true, func(o Operand) error {
		perm := sh.NewPerm(0o777)
		if parents {
			return sh.FS.MkdirAll(ctx, o.Path, perm)
		}
		_, err := sh.FS.Mkdir(ctx, o.Path, perm)
		if errors.Is(err, fs.ErrNotExist) {
			return Failure(sh.Qualified(ParentOf(o.Path)), fs.ErrNotExist)
		}
		return err
	}, existing)
}
