package shell

import (
	"context"
	"io/fs"

	"golang.org/x/sync/errgroup"

	"dfs/cmd/dfs/internal/cli"
)

// changesAtOnce is the number of files that a recursive command changes concurrently.
const changesAtOnce = 16

// Each calls do for every operand. With -R it also calls do for everything below the operand except
// symbolic links, for several files concurrently.
func (sh *Shell) Each(ctx context.Context, args []string, do func(context.Context, Operand) error) error {
	return sh.EachOperand(ctx, args, true, nil, func(o Operand) error {
		if !sh.Opts.On("R") {
			return do(ctx, o)
		}
		var files errgroup.Group
		files.SetLimit(changesAtOnce)
		err := sh.Walk(ctx, o, func(ctx context.Context, item Operand) error {
			switch {
			case item.Info.Mode&fs.ModeSymlink != 0:
				return nil
			case item.IsDir(): // change a directory before its entries
				return do(ctx, item)
			}
			files.Go(func() error {
				sh.Fail(cli.WithPath(item.Shown, do(ctx, item)))
				return nil
			})
			return nil
		})
		_ = files.Wait() // its functions return no errors
		return err
	})
}
