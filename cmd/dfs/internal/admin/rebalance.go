package admin

import (
	"context"
	"fmt"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
)

// This file implements `dfs admin rebalance`.

func rebalanceVerb() *shell.Verb {
	return &shell.Verb{
		Name: "rebalance", Parent: "admin", Usage: "[-plan | -cancel]", Short: "Move replicas until the chunkservers are about equally full",
		Long: `The command returns at once; 'dfs admin report' says how it stands. It ends by itself, gives way to repairs and to those who write, and no replica is given up before its successor is complete.
A restart of the master ends it, too: repeat the command, and what is left is moved.`,
		Flags: []shell.Flag{{Name: "plan", Help: "change nothing, and say what it would come to"}, {Name: "cancel", Help: "move no more"}},
		Max:   shell.NoLimit, PrintsJSON: true, Run: runRebalance,
	}
}

func runRebalance(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	action, err := moveAction(sh)
	if err != nil {
		return err
	}
	plan, fullest, emptiest, err := sh.FS.Admin.Rebalance(ctx, action)
	if err != nil {
		return err
	}
	w := sh.Out
	switch {
	case sh.JSON:
		sh.PrintJSON(map[string]any{"fullest_percent": fullest, "emptiest_percent": emptiest, "plan": planJSON(plan)})
		return nil
	case action == client.MoveCancel:
		fmt.Fprintln(w, "No more replicas are moved.")
		return nil
	}
	sh.Printf("The chunkservers are %d to %d %% full", emptiest, fullest)
	if plan.Replicas == 0 {
		fmt.Fprintln(w, ": there is nothing to move.")
		return nil
	}
	sh.Printf("; %s to move, then %d to %d %%.\n", planText(plan), plan.Emptiest, plan.Fullest)
	if action == client.MovePreview {
		fmt.Fprintln(w, "To begin: dfs admin rebalance")
	} else {
		fmt.Fprintln(w, "It has begun; 'dfs admin report' says how it stands.")
	}
	return nil
}
