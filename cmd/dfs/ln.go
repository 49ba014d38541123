package main

import (
	"context"
	"errors"
	"io/fs"
)

func runLn(ctx context.Context, sh *shell, args []string) error {
	symbolic, force := sh.opts.on("s"), sh.opts.on("f")
	last := len(args) - 1
	dst, err := sh.destination(ctx, args[last], last, true)
	if err != nil {
		return err
	}
	for _, t := range args[:last] {
		from := sh.env.locate(t)
		link, err := sh.targetIn(ctx, dst, from.base())
		if err != nil {
			sh.fail(err)
			continue
		}
		if force {
			if err := sh.fs.Remove(ctx, link.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				sh.fail(withPath(link.shown, err))
				continue
			}
		}
		if symbolic {
			_, target, _ := splitURI(t)
			sh.fail(withPath(link.shown, sh.fs.Symlink(ctx, target, link.path)))
			continue
		}
		if err = refuseScheme(t); err == nil {
			err = sh.fs.Link(ctx, from.path, link.path)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			err = withPath(from.shown, err)
		}
		sh.fail(withPath(link.shown, err))
	}
	return ctx.Err()
}
