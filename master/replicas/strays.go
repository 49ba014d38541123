package replicas

import (
	"context"
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/repair"
)

// strayBatch bounds the replicas that one call deletes or fences.
const strayBatch = 1024

// newerLogged is how many replicas that are newer than their records one report logs. Its last line
// has their total.
const newerLogged = 10

// strayPass is one pass over a server's strays, which may take several calls of dropStrays.
type strayPass struct {
	server dfs.ServerID
	newer  int64 // strays that are newer than their records
}

// absence says what it means if a stray's chunk has no record.
type absence bool

const (
	// knownDeleted: a hash check has confirmed the absence, or an earlier order has deleted the
	// replica already.
	knownDeleted absence = true
	// unexplained: the state may be damaged, so the replica must wait in the list of unrecorded
	// ones.
	unexplained absence = false
)

// dropStrays stops a server from serving the given strays. Those that are not needed are deleted at
// once. A stray is only fenced if its chunk lacks replicas, because it is the cheapest to complete,
// or if it is to be reused. Those of deleted chunks are deleted lazily, if they are known to be.
// Each record is read again under its chunk's lock.
func (rm *Remover) dropStrays(ctx context.Context, pass *strayPass, items []replicaItem, absent absence) error {
	server := pass.server
	var deleted, gone, keep []replicaItem
	var unlocks []func()
	defer func() {
		for _, u := range unlocks {
			u()
		}
	}()
	for _, it := range items {
		// items is sorted by chunk id, which is the lock order for chunk locks.
		unlock, err := rm.locks.Lock(ctx, it.chunk)
		if err != nil {
			return err
		}
		unlocks = append(unlocks, unlock)
		r, err := rm.Records.chunkRecord(it.chunk)
		switch {
		case isGone(err):
			if absent == knownDeleted {
				deleted = append(deleted, it)
			} else {
				rm.unrecorded.add(server, it)
			}
		case err != nil:
			return err
		case slices.Contains(r.Replicas, server) || rm.repairs.copying(it.chunk, server):
		case rm.repairs.keepsStray(it.chunk, server, &r):
			keep = append(keep, replicaItem{it.chunk, r.Version})
		default:
			gone = append(gone, replicaItem{it.chunk, r.Version})
		}
	}
	for _, part := range []struct {
		items []replicaItem
		how   removal
	}{{deleted, deleteLazily}, {gone, deleteNow}, {keep, fenceOnly}} {
		if len(part.items) == 0 {
			continue
		}
		done, err := rm.Calls.deleteReplicas(ctx, server, part.items, part.how)
		if err != nil {
			return err
		}
		for _, it := range part.items {
			if done[it.chunk] {
				if part.how != deleteLazily { // a lazily deleted replica is still served for a while
					rm.Fleet.Exclusions.fenced(it.chunk, server)
				}
				if part.how != fenceOnly {
					rm.repairs.replaced(it.chunk, server)
				}
				continue
			}
			switch err := rm.explainKept(ctx, server, it, &pass.newer); {
			case errors.Is(err, dfserr.ErrDiskFailed), errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrFormat):
				keep = append(keep, it) // it cannot be served either, and is deleted later
			case err != nil:
				return err
			}
		}
	}
	for _, it := range keep {
		rm.repairs.recordStray(it.chunk, repair.Stray{Server: server, Version: it.version})
	}
	return nil
}

// explainKept examines a replica that the server did not delete. If the replica is newer than its
// record, this master has lost committed state or the server belongs to another cluster. The
// replica is then kept, and an error is logged.
func (rm *Remover) explainKept(ctx context.Context, server dfs.ServerID, it replicaItem, newer *int64) error {
	state, err := rm.Calls.statReplica(ctx, server, it.chunk)
	if isGone(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if dfs.Version(state.GetVersion()) > it.version {
		if *newer++; *newer > newerLogged {
			return nil
		}
		rm.Log.Error("replica is newer than the master's record: the master may have lost committed state; the replica is kept",
			"chunk", it.chunk.String(), "server", server.String(), "replica_version", state.GetVersion(), "record_version", uint64(it.version))
		return nil
	}
	return dfserr.Errorf(dfserr.ErrBusy, "chunkserver %s did not delete replica %s", server, it.chunk)
}
