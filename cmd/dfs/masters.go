package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/health"
)

// This file implements `dfs admin masters`.

func mastersVerb() *verb {
	return &verb{
		name: "masters", parent: "admin", usage: "[lead [<master>] | remove <master> | replace <master>]",
		short: "List the masters, hand the lead over, remove or replace one",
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
		do, args = sh.fs.admin.HandOver, append(args, "")
	case args[0] != "remove" && args[0] != "replace":
		return usagef("%s: want lead, remove or replace", args[0])
	case len(args) == 1:
		return usagef("%s: which master?", args[0])
	case args[0] == "remove":
		do = sh.fs.admin.RemoveMaster
	default:
		do = sh.fs.admin.ReplaceMaster
	}
	before, err := sh.fs.admin.ListMasters(ctx)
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
	switch {
	case err != nil:
	case args[0] == "lead":
		sh.warnOfOldBuilds(ctx, before)
	default:
		sh.printSingleMasterPrograms(before)
	}
	return err
}

// warnOfOldBuilds lists the programs that cannot find the new leader after a leadership transfer,
// and tells how to undo the transfer.
func (sh *shell) warnOfOldBuilds(ctx context.Context, before []client.MasterInfo) {
	now, _ := sh.fs.admin.ListMasters(ctx) // on failure, warn anyway
	for _, m := range before {
		if len(m.Only) > 0 && !slices.ContainsFunc(now, func(n client.MasterInfo) bool { return n.Leads && n.ID == m.ID }) {
			sh.notify("Warning: these programs are of an earlier build, and know only the master at %s: %s. They hang now, and soon fail with I/O errors. "+
				"Upgrade and restart them, or give the lead back at once: dfs admin masters lead %[1]s", m.Addr, strings.Join(m.Only, ", "))
		}
	}
}

func (sh *shell) printMasters(all []client.MasterInfo) {
	t := table{}
	for _, m := range all {
		if sh.json {
			sh.printJSON(map[string]any{
				"id": m.ID, "name": m.Name, "address": m.Addr, "software": m.Software, "leads": m.Leads, "votes": m.Votes,
				"behind": m.Behind, "silent_seconds": m.Silent.Seconds(), "full": m.Full, "differs": m.Differs,
				"only_known_by": m.Only,
				"state_index":   m.StateIndex, "state_hash": m.StateHash,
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
		sh.printSingleMasterPrograms(all)
	}
}

// printSingleMasterPrograms lists the programs that know only one master.
func (sh *shell) printSingleMasterPrograms(all []client.MasterInfo) {
	for _, m := range all {
		if text := health.OnlyKnown(m); text != "" && !sh.json {
			fmt.Fprintln(sh.out, text)
		}
	}
}
