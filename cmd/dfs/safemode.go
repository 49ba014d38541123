package main

import (
	"context"
)

func runSafeMode(ctx context.Context, sh *Shell, args []string) error {
	if args[0] != "get" {
		return Usagef("safemode knows only get")
	}
	r, err := sh.FS.Admin.ClusterReport(ctx)
	if err != nil {
		return err
	}
	if sh.JSON {
		sh.PrintJSON(map[string]bool{"safe_mode": r.SafeMode})
		return nil
	}
	state := "OFF"
	if r.SafeMode {
		state = "ON"
	}
	sh.Printf("Safe mode is %s\n", state)
	return nil
}
