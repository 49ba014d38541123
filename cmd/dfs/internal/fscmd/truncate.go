package fscmd

import (
	"context"
	"strconv"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runTruncate(ctx context.Context, sh *shell.Shell, args []string) error {
	length, err := strconv.ParseInt(args[0], 10, 64)
	if err != nil {
		return cli.Usagef("Illegal length, a non-negative integer expected: %q", args[0])
	}
	if length < 0 {
		return cli.Usagef("length should be >= 0")
	}
	return sh.EachOperand(ctx, args[1:], true, nil, func(o shell.Operand) error {
		if o.IsDir() {
			return cli.Failure(o.Shown, dfserr.ErrIsDir)
		}
		if err := o.SizeKnown(); err != nil && !sh.Opts.On("g") {
			return err
		}
		if length > o.Info.Size && !sh.Opts.On("g") {
			return cli.Usagef("Cannot truncate to a larger file size. Current size: %d, truncate size: %d.", o.Info.Size, length)
		}
		if sh.Opts.On("w") && !sh.JSON {
			sh.Printf("Waiting for %s ...\n", o.Shown)
		}
		if err := sh.FS.Truncate(ctx, o.Path, length); err != nil {
			return err
		}
		if sh.JSON {
			sh.PrintJSON(map[string]any{"path": o.Shown, "length": length})
			return nil
		}
		sh.Printf("Truncated %s to length: %d\n", o.Shown, length)
		return nil
	})
}
