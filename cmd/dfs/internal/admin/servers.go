package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/hosts"
	"dfs/internal/onclient/health"
)

// This file implements `dfs admin servers`, and resolves the chunkserver names that administrators
// type.

func serversVerb() *shell.Verb {
	return &shell.Verb{
		Name: "servers", Parent: "admin", Short: "List the chunkservers, one per line",
		Long: `A chunkserver is live, away (its heartbeats are overdue) or dead (the master replaces its replicas). A live chunkserver that accepts no new replicas is shown as full or draining.
The columns include the free space that is available for data, and the time since the last heartbeat. For more details, use --json or 'dfs admin report'.`,
		Max: shell.NoLimit, PrintsJSON: true, ForAnyUser: true, Run: runServers,
	}
}

func runServers(ctx context.Context, sh *shell.Shell, args []string) error {
	r, err := reportByAddress(ctx, sh, args)
	if err != nil {
		return err
	}
	t := cli.Table{Right: []bool{2: true, 3: true, 6: true}}
	// Add a column of ids if two chunkservers have had the same address.
	addrs := map[string]bool{}
	for _, s := range r.Servers {
		addrs[s.Addr] = true
	}
	add := func(id, class string, cells ...string) {
		if health.HasClasses(r) {
			cells = append(cells, class)
		}
		if len(addrs) < len(r.Servers) {
			cells = append(cells, id)
		}
		t.Add(cells...)
	}
	add("Id", "Class", "Address", "State", "Free", "Replicas", "Rack", "Version", "Heartbeat")
	for _, s := range r.Servers {
		if sh.JSON {
			sh.PrintJSON(serverJSON(r, s))
			continue
		}
		state := serverState(r, s)
		add(s.Server.String(), cli.Printable(s.Class), cli.Printable(s.Addr), state, cli.HumanSize(s.Free), fmt.Sprint(s.Chunks), cli.Printable(s.Rack),
			cli.Printable(s.Software), agoText(s.LastHeartbeat))
	}
	if !sh.JSON {
		t.Print(sh.Out)
	}
	return nil
}

// serverState returns a chunkserver's state, or the most important condition of a live one.
func serverState(r *client.ClusterReport, s client.ServerReport) string {
	switch {
	case s.Refusal != "":
		return "refused"
	case s.State != "live":
	case s.Draining:
		return "draining"
	case s.FailedDisks > 0:
		return "failed disk"
	case s.UnencryptedDisks > 0:
		return "plain disk"
	case s.ReadOnly:
		return "full"
	case s.SlowLink != "":
		return "slow link"
	case len(health.SlowDisks(r, s.Server)) > 0:
		return "slow disk"
	}
	return s.State
}

// agoText formats an elapsed time in its largest unit.
func agoText(d time.Duration) string {
	for _, unit := range []struct {
		length time.Duration
		letter string
	}{{24 * time.Hour, "d"}, {time.Hour, "h"}, {time.Minute, "m"}} {
		if d >= unit.length {
			return fmt.Sprintf("%d%s", d/unit.length, unit.letter)
		}
	}
	return fmt.Sprintf("%ds", max(0, d)/time.Second)
}

// reportByAddress returns the cluster report with its servers sorted by address. It refuses
// operands.
func reportByAddress(ctx context.Context, sh *shell.Shell, args []string) (*client.ClusterReport, error) {
	if err := noOperands(args); err != nil {
		return nil, err
	}
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(r.Servers, func(a, b client.ServerReport) int { return strings.Compare(a.Addr, b.Addr) })
	return r, nil
}

// matchServers returns the chunkservers that match an id, with or without leading zeros, or an
// address, with or without its port.
func matchServers(all []client.ServerReport, arg string) []client.ServerReport {
	arg = strings.TrimSpace(arg)
	id := strings.TrimLeft(strings.TrimPrefix(strings.ToLower(arg), "0x"), "0")
	var found []client.ServerReport
	for _, s := range all {
		switch {
		case strings.TrimLeft(s.Server.String(), "0") == id:
			return []client.ServerReport{s}
		case s.Addr == arg || hosts.Match(s.Addr, arg):
			found = append(found, s)
		}
	}
	return found
}

// FindServer returns the one chunkserver that arg names. If several have had the same address in
// turn, it picks the dead one.
func FindServer(all []client.ServerReport, arg string) (client.ServerReport, error) {
	found := matchServers(all, arg)
	oneAddress := !slices.ContainsFunc(found, func(s client.ServerReport) bool { return s.Addr != found[0].Addr })
	if dead := slices.DeleteFunc(slices.Clone(found), func(s client.ServerReport) bool { return s.State != "dead" }); oneAddress && len(dead) > 0 {
		found = dead
	}
	switch len(found) {
	case 0:
		return client.ServerReport{}, errors.New("no such chunkserver; 'dfs admin report' lists the id (Server) and address (Name) of each")
	case 1:
		return found[0], nil
	}
	return client.ServerReport{}, severalServers(found)
}

// severalServers returns the error for an ambiguous address, which asks the user for an id.
func severalServers(found []client.ServerReport) error {
	names := make([]string, len(found))
	for i, s := range found {
		names[i] = s.Server.String() + " at " + s.Addr
	}
	return fmt.Errorf("%d chunkservers have or had this address; specify one by its id (%s)", len(found), strings.Join(names, ", "))
}
