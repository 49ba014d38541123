package restore

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/state/rebuild"
)

// An answer that may be incomplete decides nothing. The inventory therefore waits for every
// chunkserver and for all its disks, unless the operator has given that server up.

// witness is what the inventory knows of a server that takes part.
type witness struct {
	rebuild.Server
	class       string
	incarnation uint64
	obeyed      dfs.Index // the highest master index that it has seen
	chunks      chunkList
	faults      int // how often one of its disks has failed during the inventory
}

// Missing lists the chunkservers for which the inventory waits, or returns "" if there are none.
func (inv *Inventory) Missing() string {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	return inv.missingLocked()
}

func (inv *Inventory) missingLocked() string {
	var names []string
	for _, sv := range inv.servers {
		if note, awaited := inv.awaitsLocked(sv); awaited {
			names = append(names, fmt.Sprintf("%s at %s%s", sv.ID, sv.Addr, note))
		}
	}
	for _, s := range inv.cfg.Access.Servers() { // these may have joined after the backup
		if id := dfs.ServerID(s.GetServer()); inv.servers[id] == nil && !slices.Contains(inv.cfg.Without, id) {
			names = append(names, fmt.Sprintf("%s at %s", id, s.GetAddr()))
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// awaitsLocked reports whether the inventory must wait for a server. note gives any reason besides
// its absence.
func (inv *Inventory) awaitsLocked(sv *server) (note string, awaited bool) {
	needed := !slices.Contains(inv.cfg.Without, sv.ID)
	switch {
	case inv.memberLocked(sv.ID).GetExpelled():
		return " (expelled)", needed
	case sv.streams == 0 || !inv.admittedLocked(sv):
		return "", needed
	case !sv.reported:
		return "", true
	}
	return " (a disk is absent or has failed)", needed && !sv.hasDisks
}

// witnessesLocked returns the servers that take part. One that was given up does so with what it
// has, if it runs.
func (inv *Inventory) witnessesLocked() map[dfs.ServerID]witness {
	witnesses := map[dfs.ServerID]witness{}
	for id, sv := range inv.servers {
		if sv.streams > 0 && sv.reported && inv.admittedLocked(sv) {
			witnesses[id] = sv.witness
		}
	}
	return witnesses
}

// remind logs which chunkservers the restore waits for, and what to do if they do not return.
func (inv *Inventory) remind(ctx context.Context, missing string) {
	if inv.cfg.OtherMasters != nil {
		if others := inv.cfg.OtherMasters(ctx); len(others) > 0 {
			inv.cfg.Log.Warn("restore is waiting for chunkservers, which may be connected to another running master; "+
				"restore only one master: stop the others and join them again later", "missing", missing, "others", others)
			return
		}
	}
	inv.cfg.Log.Warn("restore is waiting for chunkservers, whose replicas may be newer than the backup; "+
		"if one or its disk is permanently lost, stop this master and run 'dfs admin restore' again with --without and its id", "missing", missing)
}

// until waits until done, which runs under mu, returns true.
func (inv *Inventory) until(ctx context.Context, done func() bool) error {
	tell := time.NewTicker(remindEvery)
	defer tell.Stop()
	for {
		inv.mu.Lock()
		changed, finished := inv.changed.Next(), done()
		inv.mu.Unlock()
		if finished {
			return nil
		}
		select {
		case <-changed:
		case <-tell.C:
			inv.remind(ctx, inv.Missing())
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// await waits until all chunkservers have reported, and returns those that take part.
func (inv *Inventory) await(ctx context.Context) (witnesses map[dfs.ServerID]witness, _ error) {
	settledAt := time.Now().Add(reconnectTime)
	defer time.AfterFunc(reconnectTime, inv.changed.Notify).Stop()
	err := inv.until(ctx, func() bool {
		if time.Now().Before(settledAt) || inv.missingLocked() != "" {
			return false
		}
		witnesses = inv.witnessesLocked()
		return true
	})
	return witnesses, err
}

// confirm reports whether the answers that the witnesses have given can be trusted. A server that
// has restarted without a disk, or whose disk has failed, denies having the replicas there, and may
// say why only in a later heartbeat.
func (inv *Inventory) confirm(ctx context.Context, witnesses map[dfs.ServerID]witness) (confirmed bool, _ error) {
	inv.mu.Lock()
	for id := range witnesses {
		sv := inv.servers[id]
		sv.awaitedBeat = sv.beats + 2 // the next one may be on its way already
	}
	inv.mu.Unlock()
	err := inv.until(ctx, func() bool {
		for id, was := range witnesses {
			sv := inv.servers[id]
			gone := sv.streams == 0 && slices.Contains(inv.cfg.Without, id)
			if gone || !inv.admittedLocked(sv) || sv.incarnation != was.incarnation || sv.faults != was.faults {
				return true
			}
			if sv.beats < sv.awaitedBeat {
				return false
			}
		}
		if inv.missingLocked() != "" {
			return false
		}
		confirmed = len(inv.witnessesLocked()) == len(witnesses) // a latecomer may have the newest replicas
		return true
	})
	return confirmed, err
}
