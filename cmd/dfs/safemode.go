package main

import (
	"context"
)

func runSafeMode(ctx context.Context, sh *shell, args []string) error {
	if args[0] != "get" {
		return usagef("safemode knows only get")
	}
	r, err := sh.fs.admin.ClusterReport(ctx)
	if err != nil {
		return err
	}
	if sh.json {
		sh.printJSON(map[string]bool{"safe_mode": r.SafeMode})
		return nil
	}
	state := "OFF"
	if r.SafeMode {
		state = "ON"
	}
	sh.printf("Safe mode is %s\n", state)
	return nil
}
