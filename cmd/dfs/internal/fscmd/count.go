package fscmd

import (
	"context"
	"fmt"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runCount(ctx context.Context, sh *shell.Shell, args []string) error {
	quota, only, human := sh.Opts.On("q"), sh.Opts.On("u"), sh.Opts.On("h")
	if sh.Opts.On("v") && !sh.JSON {
		if quota || only {
			sh.Printf("%12s %15s %15s %15s ", "QUOTA", "REM_QUOTA", "SPACE_QUOTA", "REM_SPACE_QUOTA")
		}
		if !only {
			sh.Printf("%12s %12s %18s ", "DIR_COUNT", "FILE_COUNT", "CONTENT_SIZE")
		}
		fmt.Fprintln(sh.Out, "PATHNAME")
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		s, err := summarize(ctx, sh, o)
		if err != nil {
			return err
		}
		if sh.JSON {
			sh.PrintJSON(map[string]any{"path": o.Shown, "directories": s.dirs, "files": s.files, "length": s.length, "disk_bytes": s.disk})
			return nil
		}
		if quota || only { // dfs has no quotas
			sh.Printf("%12s %15s %15s %15s ", "none", "inf", "none", "inf")
		}
		if !only {
			sh.Printf("%12s %12s %18s ", cli.SizeText(s.dirs, human), cli.SizeText(s.files, human), cli.SizeText(s.length, human))
		}
		sh.Printf("%s\n", o.Shown)
		return nil
	})
}
