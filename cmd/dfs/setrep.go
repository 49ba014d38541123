package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"dfs/internal/dfs"
)

// setrepPoll is the polling interval of setrep -w.
const setrepPoll = 500 * time.Millisecond

func runSetrep(ctx context.Context, sh *shell, args []string) error {
	n, err := strconv.Atoi(args[0])
	if err != nil {
		sh.fail(errors.New("illegal replication, a positive integer expected"))
		return usagef("For input string: %q", args[0])
	}
	if n < 1 {
		return usagef("replication must be >= 1")
	}
	if n > dfs.MaxReplication {
		return usagef("replication must be <= %d", dfs.MaxReplication)
	}
	var changed []operand
	err = sh.eachOperand(ctx, args[1:], true, nil, func(o operand) error {
		return sh.walk(ctx, o, func(ctx context.Context, item operand) error {
			if !item.info.Mode.IsRegular() {
				return nil
			}
			if err := sh.fs.SetReplication(ctx, item.path, n); err != nil {
				return err
			}
			changed = append(changed, item)
			if sh.json {
				sh.printJSON(map[string]any{"path": item.shown, "replication": n})
				return nil
			}
			sh.printf("Replication %d set: %s\n", n, item.shown)
			return nil
		})
	})
	if err != nil || len(changed) == 0 {
		return err
	}
	live, err := sh.liveServers(ctx)
	if err != nil {
		return err
	}
	if live < n {
		sh.notify("%s: %d replicas are wanted and %d chunkservers are live: the files stay under-replicated until more join", sh.as, n, live)
	}
	if !sh.opts.on("w") {
		return nil
	}
	if live < n {
		return &exitError{exitFailed} // the wait could last indefinitely
	}
	for _, o := range changed {
		if !sh.json {
			sh.printf("Waiting for %s ...", o.shown)
		}
		if err := sh.waitReplicated(ctx, o, n); err != nil {
			return withPath(o.shown, err)
		}
		if !sh.json {
			fmt.Fprintln(sh.out, " done")
		}
	}
	return nil
}

// liveServers counts the live chunkservers.
func (sh *shell) liveServers(ctx context.Context) (int, error) {
	report, err := sh.fs.admin.ClusterReport(ctx)
	if err != nil {
		return 0, err
	}
	live := 0
	for _, s := range report.Servers {
		if s.State == "live" {
			live++
		}
	}
	return live, nil
}

// waitReplicated returns when every chunk has n good replicas and no more.
func (sh *shell) waitReplicated(ctx context.Context, o operand, n int) error {
	tick := time.NewTicker(setrepPoll)
	defer tick.Stop()
	for {
		chunks, err := sh.fs.Chunks(ctx, o.path)
		if err != nil {
			return err
		}
		done := true
		for _, c := range chunks {
			done = done && validReplicas(c) == n
		}
		if done {
			return nil
		}
		if !sh.json {
			fmt.Fprint(sh.out, ".")
		}
		if err := sh.out.Flush(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}
