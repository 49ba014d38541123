package main

import (
	"context"
	"fmt"
)

func runCount(ctx context.Context, sh *shell, args []string) error {
	quota, only, human := sh.opts.on("q"), sh.opts.on("u"), sh.opts.on("h")
	if sh.opts.on("v") && !sh.json {
		if quota || only {
			sh.printf("%12s %15s %15s %15s ", "QUOTA", "REM_QUOTA", "SPACE_QUOTA", "REM_SPACE_QUOTA")
		}
		if !only {
			sh.printf("%12s %12s %18s ", "DIR_COUNT", "FILE_COUNT", "CONTENT_SIZE")
		}
		fmt.Fprintln(sh.out, "PATHNAME")
	}
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		s, err := sh.summarize(ctx, o)
		if err != nil {
			return err
		}
		if sh.json {
			sh.printJSON(map[string]any{"path": o.shown, "directories": s.dirs, "files": s.files, "length": s.length, "disk_bytes": s.disk})
			return nil
		}
		if quota || only { // dfs has no quotas
			sh.printf("%12s %15s %15s %15s ", "none", "inf", "none", "inf")
		}
		if !only {
			sh.printf("%12s %12s %18s ", sizeText(s.dirs, human), sizeText(s.files, human), sizeText(s.length, human))
		}
		sh.printf("%s\n", o.shown)
		return nil
	})
}
