package admin

import (
	"context"
	"errors"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/health"
)

// This file implements `dfs admin masters`.

func mastersVerb() *shell.Verb {
	return &shell.Verb{
		Name: "masters", Parent: "admin", Usage: "[lead [<master>] | remove <master> | replace <master>]",
		Short: "List the masters, transfer leadership, or remove or replace a master",
		Long: `A cluster has one master, or three masters, of which any one can fail. Identify a master by its id, or by the name or address of its machine.
'lead' transfers leadership to the given master, or to any follower if you name none. Use it before you stop the leader's machine. Clients pause briefly during the transfer.
'remove' removes a master permanently. Its machine can join again with an empty directory. The request is refused unless a quorum of the remaining masters is reachable.
'replace' removes one of three masters and gives its vote to a fourth. The request is refused until the fourth master has joined and caught up.

Examples:
  dfs admin masters lead store2       make store2 the leader
  dfs admin masters replace store1    after a fourth master has joined`,
		Max: 2, PrintsJSON: true, Run: runMasters,
	}
}

func runMasters(ctx context.Context, sh *shell.Shell, args []string) error {
	var do func(ctx context.Context, name string) error
	switch {
	case len(args) == 0:
	case len(args) == 2 && strings.TrimSpace(args[1]) == "": // probably a variable that is not set
		return cli.Usagef("%s: the name of the master is empty", args[0])
	case args[0] == "lead":
		do, args = sh.FS.Cluster.TransferLeadership, append(args, "")
	case args[0] != "remove" && args[0] != "replace":
		return cli.Usagef("unknown action %s: expected lead, remove or replace", args[0])
	case len(args) == 1:
		return cli.Usagef("%s: specify a master by its id, name or address", args[0])
	default:
		do = func(ctx context.Context, name string) error {
			return sh.FS.Cluster.RemoveMaster(ctx, name, client.RemoveMasterOptions{Replace: args[0] == "replace"})
		}
	}
	if do == nil {
		all, err := sh.FS.Cluster.Masters(ctx)
		if err == nil {
			printMasters(sh, all)
		}
		return err
	}
	err := do(ctx, args[1])
	if errors.Is(err, client.ErrRefused) {
		return &cli.Refusal{Text: err.Error()}
	}
	return err
}

func printMasters(sh *shell.Shell, all []client.MasterInfo) {
	t := cli.Table{}
	for _, m := range all {
		if sh.JSON {
			sh.PrintJSON(map[string]any{
				"id": m.ID, "name": m.Name, "address": m.Addr, "software": m.Software, "level": m.Level, "leads": m.Leads, "votes": m.Votes,
				"behind": m.Behind, "silent_seconds": m.Silent.Seconds(), "full": m.Full, "differs": m.Differs,
				"only_known_by": m.Only, "impaired": m.Impaired,
				"state_index": m.StateIndex, "state_hash": m.StateHash,
			})
			continue
		}
		state, _ := health.MasterState(m)
		if m.Full {
			state += ", its disk is nearly full"
		}
		if m.Impaired != "" {
			state += ", " + cli.Printable(m.Impaired)
		}
		if m.Differs {
			state += ", its metadata differs"
		}
		if slices.ContainsFunc(all, func(other client.MasterInfo) bool { return other.Software != m.Software }) {
			state += ", runs " + cli.Printable(m.Software)
		}
		t.Add(m.Name, m.Addr, m.ID, state)
	}
	if !sh.JSON {
		t.Print(sh.Out)
	}
}
