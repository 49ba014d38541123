package fscmd

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfserr"
)

func runMv(ctx context.Context, sh *shell.Shell, args []string) error {
	force := sh.Opts.On("f")
	last := len(args) - 1
	sources := sh.ExpandAll(ctx, args[:last], false)
	dst, err := transfer.Destination(ctx, sh, args[last], len(sources), force)
	if err != nil {
		return err
	}
	taken := transfer.TakenNames{}
	return sh.EachItem(ctx, sources, nil, func(src shell.Operand) error {
		target, err := transfer.TargetIn(ctx, sh, dst, src.Base())
		if err = cmp.Or(err, taken.Take(sh, src.Shown, src.Base())); err != nil {
			return err
		}
		if target.Exists() && (!force || target.IsDir()) {
			return cli.Failure(target.Shown, fs.ErrExist)
		}
		if strings.HasPrefix(target.Path, src.Path+"/") {
			return transfer.IntoItselfError(src.Shown, target.Shown)
		}
		err = sh.FS.Rename(ctx, src.Path, target.Path, force)
		if errors.Is(err, dfserr.ErrInvalid) && src.IsDir() {
			if above, aboveErr := transfer.Ancestors(ctx, sh, target.Path); aboveErr == nil && above[uint64(src.Info.Inode)] {
				return transfer.IntoItselfError(src.Shown, target.Shown)
			}
		}
		if errors.Is(err, fs.ErrExist) {
			return cli.Failure(target.Shown, fs.ErrExist)
		}
		return err
	})
}
