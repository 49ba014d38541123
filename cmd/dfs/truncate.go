package main

import (
	"context"
	"strconv"

	"dfs/internal/dfserr"
)

func runTruncate(ctx context.Context, sh *shell, args []string) error {
	length, err := strconv.ParseInt(args[0], 10, 64)
	if err != nil {
		return usagef("Illegal length, a non-negative integer expected: %q", args[0])
	}
	if length < 0 {
		return usagef("length should be >= 0")
	}
	return sh.eachOperand(ctx, args[1:], true, nil, func(o operand) error {
		if o.isDir() {
			return failure(o.shown, dfserr.ErrIsDir)
		}
		if err := o.sizeKnown(); err != nil && !sh.opts.on("g") {
			return err
		}
		if length > o.info.Size && !sh.opts.on("g") {
			return usagef("Cannot truncate to a larger file size. Current size: %d, truncate size: %d.", o.info.Size, length)
		}
		if sh.opts.on("w") && !sh.json {
			sh.printf("Waiting for %s ...\n", o.shown)
		}
		if err := sh.fs.Truncate(ctx, o.path, length); err != nil {
			return err
		}
		if sh.json {
			sh.printJSON(map[string]any{"path": o.shown, "length": length})
			return nil
		}
		sh.printf("Truncated %s to length: %d\n", o.shown, length)
		return nil
	})
}
