package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

// This file prints the surviving replicas or fragments of unreadable chunks, and advice.

// remnant is a surviving replica, or a chunkserver that may have one. Worth is the replica state;
// see client.Remnant.
type remnant struct {
	Server  string    `json:"server"`
	Addr    string    `json:"address"`
	State   string    `json:"state"`
	Worth   string    `json:"worth"`
	HeardAt time.Time `json:"heard,omitzero"`
	unknown bool      // a restore could not tell the server
	disks   []string  // the server's absent disks, on which a lost or stale replica may be intact
	hidden  bool      // the leader has said that the replica may be on an absent disk
}

// noteAbsentDisks fills in the disks of the findings' remnants.
func noteAbsentDisks(found []finding, report *client.ClusterReport) {
	disks := map[string][]string{}
	for _, s := range report.Servers {
		disks[s.Server.String()] = health.AbsentDisks(report, s)
	}
	for _, f := range found {
		for i, r := range f.Left {
			if r.Worth == "lost" || r.Worth == "old" {
				f.Left[i].disks = disks[r.Server]
			}
		}
	}
}

func remnantOf(r client.Remnant) remnant {
	return remnant{Server: r.Server.String(), Addr: r.Addr, State: r.State, Worth: r.Worth, HeardAt: r.HeardAt, unknown: dfs.IsNoServer(r.Server)}
}

// name returns the chunkserver's address, or its id if the address is unknown.
func (r remnant) name() string {
	switch {
	case r.Addr != "":
		return r.Addr
	case r.unknown:
		return "a chunkserver that the restore left out"
	}
	return "chunkserver " + r.Server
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
	case r.hidden, r.Worth == "lost" && len(r.disks) > 0:
		return "not found, but may be on an absent disk"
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

// count returns how many of a chunk's remnants have a property.
func (f finding) count(has func(remnant) bool) (n int) {
	for _, r := range f.Left {
		if has(r) {
			n++
		}
	}
	return n
}

// survivors sums up the remnants of a file's unreadable chunks.
type survivors struct {
	awaited  []string // the chunkservers to restart
	disks    []string // the absent disks
	hopeless []string // the chunks that can be given up

	remnants, recoverable        bool // some chunk has a remnant; some chunk has enough that are not lost
	gone, coded                  bool // some coded chunk has too few; some coded chunk has enough
	unclear, onFailedDisk        bool
	owned, stateLost, revertible bool
	stray                        bool // some coded chunk has too few fragments, but a replica
	emptied                      bool // a revert would leave some chunk without data
	withheld                     bool // a restore has listed no fragment of some coded chunk
}

// add takes in one finding. The remnants of a coded chunk help only if there are enough of them.
func (s *survivors) add(f finding) {
	s.revertible, s.stateLost = s.revertible || f.Revertible, s.stateLost || f.StateLost
	if len(f.Left) == 0 {
		return
	}
	for _, r := range f.Left {
		s.disks = append(s.disks, r.disks...)
	}
	needed := max(1, f.code.Data)
	s.remnants, s.owned = true, s.owned || !f.Ownerless
	s.withheld = s.withheld || f.Revertible && f.isCoded() && f.count(func(r remnant) bool { return r.unknown }) == f.code.Data+f.code.Parity
	if f.Revertible && f.count(func(r remnant) bool { return r.State == "live" && r.Worth != "lost" }) < needed {
		s.stray, s.emptied = s.stray || f.isCoded(), s.emptied || !f.isCoded()
	}
	mayHeal := func(r remnant) bool { return r.mayBeRead() && (f.isCoded() || r.Worth != "damaged") }
	if f.Ownerless && f.count(mayHeal) < needed {
		s.hopeless = append(s.hopeless, f.Chunk)
	}
	if f.count(func(r remnant) bool { return r.Worth != "lost" }) < needed {
		s.gone = s.gone || f.isCoded()
		return
	}
	s.recoverable, s.coded = true, s.coded || f.isCoded()
	for _, r := range f.Left {
		s.unclear = s.unclear || r.State == "returning" || r.Worth == "old" || r.Worth == "short"
		s.onFailedDisk = s.onFailedDisk || r.Worth == "stuck" && r.State == "live"
		if r.isAwaited() {
			s.awaited = append(s.awaited, r.name())
		}
	}
}

// advice returns what to do about the file, or "" if none of its chunks is unreadable.
func (s *survivors) advice(inSnapshot bool) string {
	none, nowhere := "No replica survives.", "No replica survives, and no offline chunkserver has one."
	if s.gone {
		none, nowhere = "Too few fragments survive.", "Too few fragments survive, counting those of offline chunkservers."
	}
	switch {
	case !s.remnants && s.stateLost:
		return "No replica has these bytes as they were in the snapshot. They count as missing until the snapshot is deleted."
	case !s.remnants:
		return ""
	case !s.recoverable && len(s.disks) > 0:
		return "To do: bring those disks back. Only if they are dead, restore the file from a backup, or remove it."
	case !s.recoverable && s.stray:
		return nowhere
	case !s.recoverable && inSnapshot && s.owned:
		return "To do: replace or remove the live file that shares the chunk, and check again. " + none
	case !s.recoverable && inSnapshot:
		return nowhere
	case !s.recoverable:
		return "To do: restore the file from a backup, or remove it. " + nowhere
	case len(s.awaited) > 0:
		text := "To do: restart " + strings.Join(slices.Compact(slices.Sorted(slices.Values(s.awaited))), ", ") + " with the original disks."
		if s.onFailedDisk {
			text += " Leave the failed disk in place: repair copies what it can read from it, if another chunkserver has free space."
		}
		return text
	case s.onFailedDisk:
		return "To do: leave the failed disk in place. Repair copies what it can read from it, if another chunkserver has free space. " +
			"If the disk hangs, wait for it, or reboot its machine."
	case s.unclear:
		return "To do: check again in a minute. The cluster is comparing the surviving replicas."
	case s.coded:
		return "To do: check again in a few minutes. Repair rebuilds fragments from the intact blocks of the others. " +
			"If the chunk is still listed, some bytes are corrupt in too many fragments: copy what you need, and replace the file."
	case inSnapshot && !s.owned:
		return "To do: copy what you need of the file, and delete the snapshots that have it. Every replica is corrupt."
	}
	// Repair may be pending, or may have failed on a record header, so no byte need be lost.
	return "To do: copy what you can read of the file, because every replica is corrupt. Overwrite any bytes that stay unreadable. " +
		"If the chunk stays listed, replace the file by the copy, and delete the snapshots that have it."
}

// advise prints what to do about the last file in found, if it has chunks that cannot be read.
func advise(sh *shell.Shell, found []finding) {
	last := found[len(found)-1]
	if strings.HasPrefix(last.Path, "(removed") {
		sh.Printf("  To do: close the file everywhere, and check again. Keep all disks until then, because snapshots may need its chunks.\n")
		return
	}
	var s survivors
	for _, f := range slices.Backward(found) {
		if f.Path != last.Path {
			break
		}
		s.add(f)
	}
	if slices.Sort(s.disks); len(s.disks) > 0 {
		sh.Printf("  Check first: %s. %s\n", strings.Join(slices.Compact(s.disks), ", "), health.AbsentDiskHint)
	}
	if text := s.advice(last.Snapshot != 0); text != "" {
		sh.Printf("  %s\n", text)
	}
	if slices.Reverse(s.hopeless); len(s.hopeless) > 0 {
		sh.Printf("  If no replica can be recovered, accept the loss and keep the rest of the snapshots: dfs admin revert --give-up %s\n",
			strings.Join(s.hopeless, " "))
	}
	if s.withheld {
		sh.Printf("  The restore may have missed later writes. To accept their loss and use what is left: dfs admin revert %s\n", wording.QuoteOperand(last.Path))
	} else if s.stray {
		sh.Printf("  A chunkserver has a replica. If a restore has missed it, repeat the restore. To use it as it is: dfs admin revert %s\n", wording.QuoteOperand(last.Path))
	} else if s.emptied {
		sh.Printf("  If no replica can be recovered, accept the loss, which shortens the file or leaves zeros in it: dfs admin revert %s\n", wording.QuoteOperand(last.Path))
	} else if s.revertible && s.coded {
		sh.Printf("  If no other fragment can be recovered, accept the loss of the bad blocks and keep the rest: dfs admin revert %s\n", wording.QuoteOperand(last.Path))
	} else if s.revertible {
		sh.Printf("  If no newer replica can be recovered, accept the data loss and use the best surviving one: dfs admin revert %s\n", wording.QuoteOperand(last.Path))
	}
}

// adviseForTree prints the one command that reverts the files below dir, if several need it.
func adviseForTree(sh *shell.Shell, dir string, found []finding) {
	files := map[string]bool{}
	for _, f := range found {
		awaitsDisk := slices.ContainsFunc(f.Left, func(r remnant) bool { return len(r.disks) > 0 }) // it must be named
		if f.Revertible && !awaitsDisk && f.Snapshot == 0 && strings.HasPrefix(f.Path, "/") {
			files[f.Path] = true
		}
	}
	if len(files) > 1 {
		sh.Printf("\nIf their data will never return, accept the losses of %d files at once: dfs admin revert %s\n", len(files), wording.QuoteOperand(dir))
	}
}
