package admin

import (
	"context"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runSafeMode(ctx context.Context, sh *shell.Shell, args []string) error {
	if args[0] != "get" {
		return cli.Usagef("safemode supports only 'get'")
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
