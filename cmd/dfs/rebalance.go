package main

import (
	"context"
	"fmt"

	"dfs/client"
)

// This file implements `dfs admin rebalance`.

func rebalanceVerb() *verb {
	return &verb{
		name: "rebalance", parent: "admin", usage: "[-plan | -cancel]", short: "Move replicas until the chunkservers are about equally full",
		long: `The command returns at once; 'dfs admin report' says how it stands. It ends by itself, gives way to repairs and to those who write, and no replica is given up before its successor is complete.
A restart of the master ends it, too: repeat the command, and what is left is moved.`,
		flags: []flagDef{{name: "plan", help: "change nothing, and say what it would come to"}, {name: "cancel", help: "move no more"}},
		max:   noLimit, printsJSON: true, run: runRebalance,
	}
}

func runRebalance(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	action, err := sh.moveAction()
	if err != nil {
		return err
	}
	plan, fullest, emptiest, err := sh.fs.admin.Rebalance(ctx, action)
	if err != nil {
		return err
	}
	w := sh.out
	switch {
	case sh.json:
		sh.printJSON(map[string]any{"fullest_percent": fullest, "emptiest_percent": emptiest, "plan": planJSON(plan)})
		return nil
	case action == client.MoveCancel:
		fmt.Fprintln(w, "No more replicas are moved.")
		return nil
	}
	sh.printf("The chunkservers are %d to %d %% full", emptiest, fullest)
	if plan.Replicas == 0 {
		fmt.Fprintln(w, ": there is nothing to move.")
		return nil
	}
	sh.printf("; %s to move, then %d to %d %%.\n", planText(plan), plan.Emptiest, plan.Fullest)
	if action == client.MovePreview {
		fmt.Fprintln(w, "To begin: dfs admin rebalance")
	} else {
		fmt.Fprintln(w, "It has begun; 'dfs admin report' says how it stands.")
	}
	return nil
}
