package transfer

import (
	"context"
	"io"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/guard"
	"dfs/cmd/dfs/internal/shell"
)

// RunGetmerge implements `dfs getmerge`.
func RunGetmerge(ctx context.Context, sh *shell.Shell, args []string) error {
	last := len(args) - 1
	merge := func(w io.Writer) error {
		one := func(o shell.Operand) error {
			return WithReader(ctx, sh, o, func(r shell.Reader) error {
				n, err := CopyFrames(ctx, w, r)
				if err == nil && sh.Opts.On("nl") && (n > 0 || !sh.Opts.On("skip-empty-file")) {
					_, err = w.Write([]byte("\n"))
				}
				return err
			})
		}
		err := sh.EachOperand(ctx, args[:last], true, nil, func(o shell.Operand) error {
			if !o.IsDir() {
				return one(o)
			}
			items, err := sh.List(ctx, o)
			if err != nil {
				return err
			}
			for _, item := range items {
				if item.IsDir() {
					continue
				}
				if err := one(item); err != nil {
					return cli.WithPath(item.Shown, err)
				}
			}
			return nil
		})
		if err == nil && sh.Failed {
			return &cli.ExitError{Code: cli.ExitFailed} // the failures are already reported; do not create the local file
		}
		return err
	}
	if args[last] == "-" {
		return merge(sh.Out)
	}
	dst, err := guard.LocalDestination(args[last])
	if err == nil {
		err = storeLocal(ctx, sh, entryForPath(dst), localTarget{perm: 0o666 &^ sh.Env.Umask, replace: true}, merge)
	}
	if err != nil {
		return err
	}
	return flushNames(dst)
}
