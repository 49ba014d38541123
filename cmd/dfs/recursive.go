package main

import (
	"context"
	"io/fs"

	"golang.org/x/sync/errgroup"
)

// changesAtOnce is how many files one recursive command changes at a time.
const changesAtOnce = 16

// each calls do for every operand, and with -R for everything below it, for several files at a
// time. Links below are left alone.
func (sh *shell) each(ctx context.Context, args []string, do func(context.Context, operand) error) error {
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		if !sh.opts.on("R") {
			return do(ctx, o)
		}
		var files errgroup.Group
		files.SetLimit(changesAtOnce)
		err := sh.walk(ctx, o, func(ctx context.Context, item operand) error {
			switch {
			case item.info.Mode&fs.ModeSymlink != 0:
				return nil
			case item.isDir(): // before what is below it
				return do(ctx, item)
			}
			files.Go(func() error {
				sh.fail(withPath(item.shown, do(ctx, item)))
				return nil
			})
			return nil
		})
		_ = files.Wait() // its functions return no errors
		return err
	})
}
