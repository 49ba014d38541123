package admin

import (
	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/health"
)

// This file has the parts of `dfs admin report` about coded data, classes and storage policies. The
// text omits each part that the cluster does not use.

func reportStorage(sh *shell.Shell, r *client.ClusterReport) {
	w := sh.Out
	if c := r.Coding; c.Chunks > 0 {
		sh.Printf("Erasure Coded Block Groups:\n\tBlock groups: %d\n", c.Chunks)
		bytesLine(w, "\tData", c.Bytes)
		bytesLine(w, "\tFragments", c.FragmentBytes)
		bytesLine(w, "\tSaved against three replicas", health.Saved(c))
		sh.Printf("\tLow redundancy block groups: %d\n\tMissing block groups: %d\n", c.Degraded, c.Unreadable)
		if c.Degraded > 0 {
			sh.Printf("\t(the counts of replicated blocks include these)\n")
		}
	}
	if health.HasClasses(r) {
		sh.Printf("Classes:\n")
		for _, c := range r.Classes {
			sh.Printf("\t%s: %d of %d datanodes live, %s used, %s remaining", c.Name, c.LiveServers, c.Servers, cli.ByteDesc(c.Used), cli.ByteDesc(c.Free))
			if c.OutsideChunks > 0 {
				sh.Printf("; %d of its blocks are elsewhere, and %d of those cannot move", c.OutsideChunks, c.StuckChunks)
			}
			sh.Printf("\n")
		}
	}
	if p := r.Policies; p.Policies > 0 {
		sh.Printf("Storage policies: %d ('dfs policy status /' has the details)\n", p.Policies)
		for _, s := range health.PolicyStates(p) {
			bytesLine(w, "\t"+s.Label, s.Bytes)
		}
	}
}

func classesJSON(classes []client.ClassReport) []any {
	list := []any{}
	for _, c := range classes {
		list = append(list, map[string]any{
			"name": c.Name, "servers": c.Servers, "live_servers": c.LiveServers,
			"capacity_bytes": c.Capacity, "used_bytes": c.Used, "free_bytes": c.Free,
			"outside_chunks": c.OutsideChunks, "outside_bytes": c.OutsideBytes, "stuck_chunks": c.StuckChunks,
		})
	}
	return list
}

func codingJSON(c client.CodingReport) map[string]any {
	return map[string]any{
		"chunks": c.Chunks, "bytes": c.Bytes, "fragment_bytes": c.FragmentBytes, "degraded": c.Degraded, "unreadable": c.Unreadable,
		"encodes": c.Encodes, "decodes": c.Decodes, "rebuilds": c.Rebuilds,
	}
}

func policiesJSON(p client.PolicyReport) map[string]any {
	out := map[string]any{"count": p.Policies, "blocked": p.BlockedPolicies, "coding_bytes": p.CodingBytes, "coding_bytes_per_second": p.CodingRate}
	for _, s := range health.PolicyStates(p) {
		out[s.Name+"_bytes"] = s.Bytes
	}
	return out
}
