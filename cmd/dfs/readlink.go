package main

import (
	"context"
	"io/fs"
)

func runReadlink(ctx context.Context, sh *Shell, args []string) error {
	return sh.EachOperand(ctx, args, false, nil, func(o Operand) error {
		if o.Info.Mode&fs.ModeSymlink == 0 {
			return Failuref(o.Shown, "Invalid argument: not a symbolic link")
		}
		if sh.JSON {
			sh.PrintJSON(map[string]string{"path": o.Shown, "target": o.Info.Target})
			return nil
		}
		sh.Printf("%s\n", o.Info.Target)
		return nil
	})
}
