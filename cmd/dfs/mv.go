package main

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"dfs/internal/dfserr"
)

func runMv(ctx context.Context, sh *shell, args []string) error {
	force := sh.opts.on("f")
	last := len(args) - 1
	sources := sh.expandAll(ctx, args[:last], false)
	dst, err := sh.destination(ctx, args[last], len(sources), force)
	if err != nil {
		return err
	}
	return sh.eachItem(ctx, sources, nil, func(src operand) error {
		target, err := sh.targetIn(ctx, dst, src.base())
		if err != nil {
			return err
		}
		if target.exists() && (!force || target.isDir()) {
			return failure(target.shown, fs.ErrExist)
		}
		if strings.HasPrefix(target.path, src.path+"/") {
			return intoItselfError(src.shown, target.shown)
		}
		err = sh.fs.Rename(ctx, src.path, target.path, force)
		if errors.Is(err, dfserr.ErrInvalid) && src.isDir() {
			if above, aboveErr := sh.ancestors(ctx, target.path); aboveErr == nil && above[uint64(src.info.Inode)] {
				return intoItselfError(src.shown, target.shown)
			}
		}
		if errors.Is(err, fs.ErrExist) {
			return failure(target.shown, fs.ErrExist)
		}
		return err
	})
}
