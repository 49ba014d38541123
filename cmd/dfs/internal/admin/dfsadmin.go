package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/master/backup"
)

// This file has the verbs that exist for the scripts of `hdfs dfsadmin`.

func saveNamespaceVerb() *shell.Verb {
	return &shell.Verb{
		Name: "saveNamespace", Parent: "admin", Short: "Make the leader write a backup into its backup_dir now",
		Long:  "The backup counts as one of the 24 recent ones that the leader keeps. Without a backup_dir the command does nothing, because the metadata is always on stable storage.",
		Flags: []shell.Flag{{Name: "beforeShutdown", Help: "ignored: the command always writes a backup"}},
		Max:   shell.NoLimit, Run: runSaveNamespace,
	}
}

func runSaveNamespace(ctx context.Context, sh *shell.Shell, args []string) error {
	r, err := reportByAddress(ctx, sh, args)
	if err != nil {
		return err
	}
	if r.Backup == nil || r.Backup.Dir == "" {
		sh.Notify("%s: the metadata is on stable storage; no backup was written, because the leader has no backup_dir", sh.As)
	} else {
		member, err := membership(ctx, sh)
		if err != nil {
			return err
		}
		leader := backup.From(nil, member.Known(sh.At.Masters), member.Dial())
		defer leader.Close()
		if err := leader.Keep(ctx); err != nil {
			return err
		}
	}
	sh.Printf("Save namespace successful\n")
	return nil
}

func printTopologyVerb() *shell.Verb {
	return &shell.Verb{
		Name: "printTopology", Parent: "admin", Short: "Print the racks and their chunkservers, except dead ones",
		Max: shell.NoLimit, Report: true, ForAnyUser: true, Run: runPrintTopology,
	}
}

func runPrintTopology(ctx context.Context, sh *shell.Shell, args []string) error {
	r, err := reportByAddress(ctx, sh, args)
	if err != nil {
		return err
	}
	racks := map[string][]client.ServerReport{}
	for _, s := range r.Servers {
		if s.State != "dead" {
			racks[rackPath(s.Rack)] = append(racks[rackPath(s.Rack)], s)
		}
	}
	for _, rack := range slices.Sorted(maps.Keys(racks)) {
		sh.Printf("Rack: %s\n", rack)
		for _, s := range racks[rack] {
			state := "In Service"
			if s.Draining {
				state = "Decommission In Progress"
			}
			sh.Printf("   %s (%s) %s\n", s.Addr, cli.HostOf(s.Addr), state)
		}
		sh.Printf("\n")
	}
	return nil
}

// rackPath returns the name of a rack as HDFS writes it.
func rackPath(rack string) string { return "/" + cmp.Or(strings.TrimPrefix(rack, "/"), "default-rack") }

func refreshNodesVerb() *shell.Verb {
	return &shell.Verb{
		Name: "refreshNodes", Parent: "admin", Short: "Do nothing: dfs has no include and exclude files",
		Max: shell.NoLimit, Run: runRefreshNodes,
	}
}

func runRefreshNodes(_ context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	sh.Notify("%s: dfs reads no include or exclude files; to decommission a chunkserver, run 'dfs admin drain'", sh.As)
	sh.Printf("Refresh nodes successful\n")
	return nil
}
