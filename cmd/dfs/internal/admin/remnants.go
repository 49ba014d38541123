package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// This file prints the surviving replicas of unreadable or partly readable chunks, and advice.

// remnant is a surviving replica, or a chunkserver that may have one. Worth is the replica state;
// see client.Remnant.
type remnant struct {
	Server  string    `json:"server"`
	Addr    string    `json:"address"`
	State   string    `json:"state"`
	Worth   string    `json:"worth"`
	HeardAt time.Time `json:"heard,omitzero"`
}

func remnantOf(r client.Remnant) remnant {
	return remnant{Server: r.Server.String(), Addr: r.Addr, State: r.State, Worth: r.Worth, HeardAt: r.HeardAt}
}

// name returns the chunkserver's address, or its id if the address is unknown.
func (r remnant) name() string {
	if r.Addr == "" {
		return "chunkserver " + r.Server
	}
	return r.Addr
}

// isAwaited reports whether the chunkserver is down and may have data, so that the operator should
// restart it.
func (r remnant) isAwaited() bool {
	return (r.State == "away" || r.State == "dead") && r.Worth != "lost"
}

// mayBeRead reports whether the replica may exist on a chunkserver that is not dead.
func (r remnant) mayBeRead() bool { return r.State != "dead" && r.Worth != "lost" }

// replicaStateTexts describes the replica states. The keys are their names in the SDK: short means
// unsynced, damaged corrupt, stuck read-only, old stale, and lost missing.
var replicaStateTexts = map[string]string{
	"whole": "complete", "short": "may lack the latest unsynced writes", "damaged": "corrupt, some bytes cannot be read",
	"stuck": "on a failed disk", "old": "stale, or of unknown age", "lost": "lost",
}

// stateText describes the replica's state, as far as the master knows it.
func (r remnant) stateText() string {
	switch text, known := replicaStateTexts[r.Worth]; {
	case !known:
		return r.Worth
	case r.Worth == "whole" && r.State != "live":
		return "may be complete"
	default:
		return text
	}
}

// printRemnants prints a line for each surviving or awaited replica.
func printRemnants(sh *shell.Shell, left []remnant) {
	for _, r := range left {
		away := ""
		switch {
		case r.State == "returning":
			away = "has reconnected, but has not reported its replicas yet; "
		case r.State != "live" && r.HeardAt.IsZero():
			away = r.State + "; "
		case r.State != "live":
			away = fmt.Sprintf("%s, no heartbeat since %s; ", r.State, r.HeardAt.In(sh.Env.Zone).Format(time.DateTime))
		}
		sh.Printf("  %s: %s%s\n", r.name(), away, r.stateText())
	}
}

// advise prints what to do about the last file in found, if it has chunks without a good replica.
func advise(sh *shell.Shell, found []finding) {
	var waited, hopeless []string // hopeless are the chunks that can be given up
	onFailedDisk, stateLost, owned, inSnapshot := false, false, false, found[len(found)-1].Snapshot != 0
	path, all, rest, unclear, revertible := found[len(found)-1].Path, 0, 0, 0, false
	for _, f := range slices.Backward(found) {
		if f.Path != path {
			break
		}
		revertible, stateLost = revertible || f.Revertible, stateLost || f.StateLost
		owned = owned || len(f.Left) > 0 && !f.Ownerless
		if f.Ownerless && len(f.Left) > 0 && !slices.ContainsFunc(f.Left, remnant.mayBeRead) {
			hopeless = append(hopeless, f.Chunk)
		}
		for _, r := range f.Left {
			all++
			if r.Worth != "lost" {
				rest++
			}
			if r.State == "returning" || r.Worth == "old" || r.Worth == "short" {
				unclear++
			}
			onFailedDisk = onFailedDisk || r.Worth == "stuck" && r.State == "live"
			if r.isAwaited() {
				waited = append(waited, r.name())
			}
		}
	}
	slices.Sort(waited)
	waited = slices.Compact(waited)
	switch {
	case all == 0 && stateLost:
		fmt.Fprintln(sh.Out, "  No replica has these bytes as they were in the snapshot. They count as missing until the snapshot is deleted.")
	case all == 0:
	case rest == 0 && inSnapshot && owned:
		fmt.Fprintln(sh.Out, "  To do: replace or remove the live file that shares the chunk, and check again. No replica survives.")
	case rest == 0 && inSnapshot:
		fmt.Fprintln(sh.Out, "  No replica survives, and no offline chunkserver has one.")
	case rest == 0:
		fmt.Fprintln(sh.Out, "  To do: restore the file from a backup, or remove it. No replica survives, and no offline chunkserver has one.")
	case len(waited) > 0:
		sh.Printf("  To do: restart %s with the original disks.\n", strings.Join(waited, ", "))
	case onFailedDisk:
		fmt.Fprintln(sh.Out, "  To do: leave the failed disk in place. Repair copies what it can read from it, if another chunkserver has free space.")
	case unclear > 0:
		fmt.Fprintln(sh.Out, "  To do: check again in a minute. The cluster is comparing the surviving replicas.")
	case inSnapshot && !owned:
		fmt.Fprintln(sh.Out, "  To do: copy what you need of the file, and delete the snapshots that have it. Some bytes are corrupt in every replica.")
	default:
		fmt.Fprintln(sh.Out,
			"  To do: overwrite the lost bytes, which are corrupt in every replica. The rest of the file is readable.")
	}
	if slices.Reverse(hopeless); len(hopeless) > 0 {
		sh.Printf("  If no replica can be recovered, accept the loss and keep the rest of the snapshots: dfs admin revert --give-up %s\n",
			strings.Join(hopeless, " "))
	}
	if revertible {
		sh.Printf("  If no newer replica can be recovered, accept the data loss and use the best surviving one: dfs admin revert %s\n", wording.QuoteOperand(path))
	}
}
