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
		Long: `The command returns immediately; 'dfs admin report' shows the progress. Rebalancing stops by itself, and has lower priority than repairs and client writes. Each replica is deleted only after its replacement is complete.
A restart of the master cancels rebalancing. Run the command again to move the remaining replicas.`,
		Flags: []shell.Flag{{Name: "plan", Help: "show what would move, without changing anything"}, {Name: "cancel", Help: "stop rebalancing"}},
		Max:   shell.NoLimit, PrintsJSON: true, Run: runRebalance,
	}
}

func runRebalance(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	dryRun, cancel, err := planOrCancel(sh)
	if err != nil {
		return err
	}
	var plan client.RebalancePlan
	if cancel {
		err = sh.FS.Cluster.CancelRebalance(ctx)
	} else {
		plan, err = sh.FS.Cluster.Rebalance(ctx, client.RebalanceOptions{DryRun: dryRun})
	}
	if err != nil {
		return err
	}
	w := sh.Out
	switch {
	case sh.JSON:
		sh.PrintJSON(map[string]any{"fullest_percent": plan.FullestNow, "emptiest_percent": plan.EmptiestNow, "plan": planJSON(plan.MovePlan)})
		return nil
	case cancel:
		fmt.Fprintln(w, "Rebalancing is stopped.")
		return nil
	}
	sh.Printf("The chunkservers are %d to %d %% full", plan.EmptiestNow, plan.FullestNow)
	if plan.Replicas == 0 {
		fmt.Fprintln(w, ": there is nothing to move.")
		return nil
	}
	sh.Printf("; moving %s brings them to %d to %d %%.\n", planText(plan.MovePlan), plan.Emptiest, plan.Fullest)
	if dryRun {
		fmt.Fprintln(w, "To start, run: dfs admin rebalance")
	} else {
		fmt.Fprintln(w, "Rebalancing has started; 'dfs admin report' shows the progress.")
	}
	return nil
}
