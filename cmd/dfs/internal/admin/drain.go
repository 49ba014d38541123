package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// This file implements `dfs admin drain` and the parts that `dfs admin rebalance` shares.

func drainVerb() *shell.Verb {
	return &shell.Verb{
		Name: "drain", Parent: "admin", Usage: "[-plan | -cancel] <server>", Short: "Decommission a chunkserver by moving all its replicas to other servers",
		Long: `The command returns immediately; 'dfs admin report' shows the progress. A draining chunkserver receives no new replicas, even after a restart, and serves its replicas until they have moved. Each replica is deleted only after its replacement is complete.
Identify the chunkserver by its id or address, as 'dfs admin report' prints them. You can omit the port if the machine runs only one chunkserver.
The exit status is 1 if the request is refused; the message gives the reason.

Examples:
  dfs admin drain --plan store3    show how much data would move
  dfs admin drain store3           start draining`,
		Flags: []shell.Flag{
			{Name: "plan", Help: "show what would move, without changing anything"},
			{Name: "cancel", Help: "stop draining; the chunkserver keeps its remaining replicas and accepts new ones"},
		},
		Min: 1, Max: 1, PrintsJSON: true, Run: runDrain,
	}
}

// planOrCancel parses -plan and -cancel.
func planOrCancel(sh *shell.Shell) (dryRun, cancel bool, err error) {
	if dryRun, cancel = sh.Opts.On("plan"), sh.Opts.On("cancel"); dryRun && cancel {
		err = cli.Usagef("-plan and -cancel cannot be used together")
	}
	return dryRun, cancel, err
}

func runDrain(ctx context.Context, sh *shell.Shell, args []string) error {
	dryRun, cancel, err := planOrCancel(sh)
	if err != nil {
		return err
	}
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return err
	}
	s, err := FindServer(r.Servers, args[0])
	if err != nil {
		return cli.WithPath(args[0], err)
	}
	var plan client.MovePlan
	if cancel {
		err = sh.FS.Cluster.CancelDrain(ctx, s.Server)
	} else {
		plan, err = sh.FS.Cluster.DrainChunkserver(ctx, s.Server, client.DrainOptions{DryRun: dryRun})
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = errors.New("the master no longer knows this chunkserver")
	case errors.Is(err, client.ErrRefused):
		err = fmt.Errorf("chunkserver %s at %s cannot be drained: %w", s.Server, s.Addr, err)
	}
	if err != nil {
		return cli.WithPath(args[0], err)
	}
	if sh.JSON {
		sh.PrintJSON(map[string]any{
			"id": s.Server.String(), "address": s.Addr,
			"draining": s.Draining && dryRun || !dryRun && !cancel, "plan": planJSON(plan),
		})
		return nil
	}
	w := sh.Out
	if cancel {
		sh.Printf("Chunkserver %s at %s is not draining: it keeps its replicas and accepts new ones.\n", s.Server, s.Addr)
		return nil
	}
	sh.Printf("Chunkserver %s at %s: %s to move.", s.Server, s.Addr, planText(plan))
	if plan.Replicas > 0 {
		sh.Printf(" The replicas fit on %s, which will be at most %d %% full.", wording.Count(int64(plan.Targets), "chunkserver"), plan.Fullest)
	}
	fmt.Fprintln(w, "\nEach replica is deleted only after its replacement is complete.")
	if dryRun {
		sh.Printf("To start, run: dfs admin drain %s\n", wording.Quote(args[0]))
	} else {
		fmt.Fprintln(w, "Draining has started; 'dfs admin report' shows the progress.")
	}
	return nil
}

// planText describes the amount of data to move.
func planText(p client.MovePlan) string {
	return fmt.Sprintf("%s in %s", cli.HumanSize(p.Bytes), wording.Count(p.Replicas, "replica"))
}

func planJSON(p client.MovePlan) map[string]any {
	return map[string]any{"replicas": p.Replicas, "bytes": p.Bytes, "targets": p.Targets, "fullest_percent": p.Fullest, "emptiest_percent": p.Emptiest}
}

// DrainState describes the progress of a chunkserver's drain.
func DrainState(s client.ServerReport, scanned bool) string {
	switch {
	case s.ChunksLeft < 0:
		return "counting its chunks"
	case s.ChunksLeft > 0 || !scanned:
		return wording.Count(s.ChunksLeft, "chunk") + " left"
	}
	return "done. Stop the chunkserver, and run 'dfs admin forget' once it is listed as dead"
}
