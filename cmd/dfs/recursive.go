package main

import (
	"context"
	"io/fs"

	"golang.org/x/sync/errgroup"
)

// changesAtOnce is the number of files that a recursive command changes concurrently.
const changesAtOnce = 16

// each calls do for every operand. With -R it also calls do for everything below the operand except
// symbolic links, for several files concurrently.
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
			case item.isDir(): // change a directory before its entries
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
