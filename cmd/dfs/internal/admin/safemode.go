package admin

import (
	"context"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

// safeModePoll is how often `safemode wait` asks the leader.
const safeModePoll = time.Second

func runSafeMode(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	action := strings.ToLower(args[0])
	switch action {
	case "get", "wait":
	case "enter":
		err = setSafeMode(ctx, sh, "on")
	case "leave", "forceexit":
		err = setSafeMode(ctx, sh, "")
	default:
		err = cli.Usagef("expected get, enter, leave or wait, not %q", args[0])
	}
	if err != nil {
		return err
	}
	poll := time.NewTicker(safeModePoll)
	defer poll.Stop()
	for {
		r, err := sh.FS.Cluster.ClusterReport(ctx)
		if err != nil {
			return err
		}
		if on := r.SafeMode || r.ManualSafeMode; !on || action != "wait" {
			printSafeMode(sh, on)
			return nil
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func setSafeMode(ctx context.Context, sh *shell.Shell, value string) error {
	if err := sh.RequireSuperuser(); err != nil {
		return err
	}
	return sh.FS.Cluster.SetSettings(ctx, map[string]string{"safe_mode": value})
}

func printSafeMode(sh *shell.Shell, on bool) {
	switch {
	case sh.JSON:
		sh.PrintJSON(map[string]bool{"safe_mode": on})
	case on:
		sh.Printf("Safe mode is ON\n")
	default:
		sh.Printf("Safe mode is OFF\n")
	}
}
