package main

import (
	"context"
	"fmt"

	"dfs/client"
	"dfs/internal/health"
)

// `dfs admin masters`.

func mastersVerb() *verb {
	return &verb{
		name: "masters", under: "admin", usage: "[lead [<master>] | remove <master> | replace <master>]", short: "List the masters, hand the lead over, remove or replace one",
		long: `A cluster has one master, or three of which any one may fail. A master is named by the name or address of its machine, or by its id.
lead hands the lead to another master, any without a name: before its machine is stopped, say. Calls wait for a moment.
remove ends a membership for good: the machine can join anew, with an empty directory. It is refused while the others have no majority that answers.
replace removes one of three, and gives its vote to a fourth. It is refused until that one has joined, and is up to date.`,
		max: 2, printsJSON: true, run: runMasters,
	}
}

func runMasters(ctx context.Context, sh *shell, args []string) error {
	var do func(ctx context.Context, name string) (refusal string, err error)
	switch {
	case len(args) == 0:
	case args[0] == "lead":
		do, args = sh.fs.HandOver, append(args, "")
	case args[0] != "remove" && args[0] != "replace":
		return usagef("%s: want lead, remove or replace", args[0])
	case len(args) == 1:
		return usagef("%s: which master?", args[0])
	case args[0] == "remove":
		do = sh.fs.RemoveMaster
	default:
		do = sh.fs.ReplaceMaster
	}
	before, err := sh.fs.ListMasters(ctx)
	if err != nil {
		return err
	}
	if do == nil {
		sh.printMasters(before)
		return nil
	}
	refused, err := do(ctx, args[1])
	if refused != "" {
		return &refusal{text: refused}
	}
	if err == nil {
		sh.printOnly(before)
	}
	return err
}

func (sh *shell) printMasters(all []client.MasterInfo) {
	t := table{}
	for _, m := range all {
		if sh.json {
			sh.printJSON(map[string]any{
				"id": m.ID, "name": m.Name, "address": m.Addr, "software": m.Software, "leads": m.Leads, "votes": m.Votes, "behind": m.Behind, "silent_seconds": m.Silent.Seconds(), "full": m.Full, "differs": m.Differs, "only_known_by": m.Only,
			})
			continue
		}
		state, _ := health.MasterState(m)
		if m.Full {
			state += ", its disk is nearly full"
		}
		if m.Differs {
			state += ", differs"
		}
		t.add(m.Name, m.Addr, m.ID, state)
	}
	if !sh.json {
		t.print(sh.out)
		sh.printOnly(all)
	}
}

// printOnly says who knows one master alone.
func (sh *shell) printOnly(all []client.MasterInfo) {
	for _, m := range all {
		if text := health.OnlyKnown(m); text != "" && !sh.json {
			fmt.Fprintln(sh.out, text)
		}
	}
}
