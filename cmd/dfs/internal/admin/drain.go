package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/quote"
	"dfs/internal/wording"
)

// This file implements `dfs admin drain` and the parts that `dfs admin rebalance` shares.

func drainVerb() *shell.Verb {
	return &shell.Verb{
		Name: "drain", Parent: "admin", Usage: "[-plan | -cancel] <server>", Short: "Move every replica off a chunkserver, so that it can be taken away",
		Long: `The command returns at once; 'dfs admin report' says what is left. The server gets no new replicas, also after a restart, and serves what it has until the last one is elsewhere.
No replica is given up before its successor is complete. A server is named by its id or its address, as 'dfs admin report' prints them; the port can be left out where the machine has one.
Exit status 1: it is not done; the message says why.`,
		Flags: []shell.Flag{
			{Name: "plan", Help: "change nothing, and say what it would come to"},
			{Name: "cancel", Help: "let the server keep what it still has, and get replicas again"},
		},
		Min: 1, Max: 1, PrintsJSON: true, Run: runDrain,
	}
}

// moveAction parses -plan and -cancel.
func moveAction(sh *shell.Shell) (client.MoveAction, error) {
	switch plan, cancel := sh.Opts.On("plan"), sh.Opts.On("cancel"); {
	case plan && cancel:
		return 0, cli.Usagef("-plan and -cancel do not go together")
	case plan:
		return client.MovePreview, nil
	case cancel:
		return client.MoveCancel, nil
	}
	return client.MoveBegin, nil
}

func runDrain(ctx context.Context, sh *shell.Shell, args []string) error {
	action, err := moveAction(sh)
	if err != nil {
		return err
	}
	r, err := sh.FS.Admin.ClusterReport(ctx)
	if err != nil {
		return err
	}
	s, err := FindServer(r.Servers, args[0])
	if err != nil {
		return cli.WithPath(args[0], err)
	}
	plan, refusal, err := sh.FS.Admin.DrainServer(ctx, s.Server, action)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = errors.New("the master knows no such chunkserver any more")
	case err == nil && refusal != "":
		err = fmt.Errorf("chunkserver %s at %s cannot be drained: %s", s.Server, s.Addr, refusal)
	}
	if err != nil {
		return cli.WithPath(args[0], err)
	}
	if sh.JSON {
		sh.PrintJSON(map[string]any{
			"id": s.Server.String(), "address": s.Addr,
			"draining": s.Draining && action == client.MovePreview || action == client.MoveBegin, "plan": planJSON(plan),
		})
		return nil
	}
	w := sh.Out
	if action == client.MoveCancel {
		sh.Printf("Chunkserver %s at %s keeps what it has, and gets replicas again.\n", s.Server, s.Addr)
		return nil
	}
	sh.Printf("Chunkserver %s at %s: %s to move.", s.Server, s.Addr, planText(plan))
	if plan.Replicas > 0 {
		sh.Printf(" They fit on %s, which will be %d %% full at most.", wording.Count(int64(plan.Targets), "chunkserver"), plan.Fullest)
	}
	fmt.Fprintln(w, "\nNo replica is given up before its successor is complete.")
	if action == client.MovePreview {
		sh.Printf("To begin: dfs admin drain %s\n", quote.Shell(args[0]))
	} else {
		fmt.Fprintln(w, "It has begun; 'dfs admin report' says what is left.")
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
		return "its chunks are being counted"
	case s.ChunksLeft > 0 || !scanned:
		return wording.Count(s.ChunksLeft, "chunk") + " left"
	}
	return "done. Stop it, and 'dfs admin forget' it when it is dead"
}
