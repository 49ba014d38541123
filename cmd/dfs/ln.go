package main

import (
	"context"
	"errors"
	"io/fs"
)

func runLn(ctx context.Context, sh *Shell, args []string) error {
	symbolic, force := sh.Opts.On("s"), sh.Opts.On("f")
	last := len(args) - 1
	dst, err := Destination(ctx, sh, args[last], last, true)
	if err != nil {
		return err
	}
	for _, t := range args[:last] {
		from := Locate(sh.Env, t)
		link, err := TargetIn(ctx, sh, dst, from.Base())
		if err != nil {
			sh.Fail(err)
			continue
		}
		if force {
			if err := sh.FS.Remove(ctx, link.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				sh.Fail(WithPath(link.Shown, err))
				continue
			}
		}
		if symbolic {
			_, target, _ := SplitURI(t)
			sh.Fail(WithPath(link.Shown, sh.FS.Symlink(ctx, target, link.Path)))
			continue
		}
		if err = RefuseScheme(t); err == nil {
			err = sh.FS.Link(ctx, from.Path, link.Path)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			err = WithPath(from.Shown, err)
		}
		sh.Fail(WithPath(link.Shown, err))
	}
	return ctx.Err()
}
