package main

import (
	"context"
	"io/fs"
)

func runReadlink(ctx context.Context, sh *shell, args []string) error {
	return sh.eachOperand(ctx, args, false, nil, func(o operand) error {
		if o.info.Mode&fs.ModeSymlink == 0 {
			return failuref(o.shown, "Invalid argument: not a symbolic link")
		}
		if sh.json {
			sh.printJSON(map[string]string{"path": o.shown, "target": o.info.Target})
			return nil
		}
		sh.printf("%s\n", o.info.Target)
		return nil
	})
}
