package main

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"dfs/internal/dfserr"
)

func runMv(ctx context.Context, sh *Shell, args []string) error {
	force := sh.Opts.On("f")
	last := len(args) - 1
	sources := sh.ExpandAll(ctx, args[:last], false)
	dst, err := Destination(ctx, sh, args[last], len(sources), force)
	if err != nil {
		return err
	}
	return sh.EachItem(ctx, sources, nil, func(src Operand) error {
		target, err := TargetIn(ctx, sh, dst, src.Base())
		if err != nil {
			return err
		}
		if target.Exists() && (!force || target.IsDir()) {
			return Failure(target.Shown, fs.ErrExist)
		}
		if strings.HasPrefix(target.Path, src.Path+"/") {
			return IntoItselfError(src.Shown, target.Shown)
		}
		err = sh.FS.Rename(ctx, src.Path, target.Path, force)
		if errors.Is(err, dfserr.ErrInvalid) && src.IsDir() {
			if above, aboveErr := Ancestors(ctx, sh, target.Path); aboveErr == nil && above[uint64(src.Info.Inode)] {
				return IntoItselfError(src.Shown, target.Shown)
			}
		}
		if errors.Is(err, fs.ErrExist) {
			return Failure(target.Shown, fs.ErrExist)
		}
		return err
	})
}
