package fscmd

import (
	"context"
	"io/fs"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runReadlink(ctx context.Context, sh *shell.Shell, args []string) error {
	return sh.EachOperand(ctx, args, false, nil, func(o shell.Operand) error {
		if o.Info.Mode&fs.ModeSymlink == 0 {
			return cli.Failuref(o.Shown, "Invalid argument: not a symbolic link")
		}
		if sh.JSON {
			sh.PrintJSON(map[string]string{"path": o.Shown, "target": o.Info.Target})
			return nil
		}
		sh.Printf("%s\n", o.Info.Target)
		return nil
	})
}
