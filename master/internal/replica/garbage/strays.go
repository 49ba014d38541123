package garbage

import (
	"context"
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
)

// StrayBatch bounds the replicas that one call deletes or fences.
const StrayBatch = 1024

// newerLogged is how many replicas that are newer than their records one report logs. Its last line
// has their total.
const newerLogged = 10

// Pass is one pass over a server's strays, which may take several calls of DropStrays.
type Pass struct {
	Server dfs.ServerID
	Newer  int64 // strays that are newer than their records
	// Stuck has the strays on disks that have failed or are set aside. A question about one may
	// hang.
	Stuck map[dfs.ChunkID]bool
}

// Absence says what it means if a stray's chunk has no record.
type Absence bool

const (
	// KnownDeleted: a hash check has confirmed the absence, or an earlier order has deleted the
	// replica already.
	KnownDeleted Absence = true
	// unexplained: the state may be damaged, so the replica must wait in the list of unrecorded
	// ones.
	Unexplained Absence = false
)

// DropStrays stops a server from serving the given strays. Those that are not needed are deleted at
// once. A stray is only fenced if its chunk lacks replicas, because it is the cheapest to complete,
// or if it is to be reused. Those of deleted chunks are deleted lazily, if they are known to be.
//
// Each record is read again under its chunk's lock, which is held until the server has answered.
// Otherwise:
//
//  1. DropStrays finds that the record does not list the server.
//  2. A copy to that server joins the configuration, and ends.
//  3. DropStrays finds no copy in progress, and orders the deletion of a member.
func (rm *Remover) DropStrays(ctx context.Context, pass *Pass, items []chunkcalls.Item, absent Absence) error {
	server := pass.Server
	var deleted, gone, keep, spared []chunkcalls.Item
	var unlocks []func()
	defer func() {
		for _, u := range unlocks {
			u()
		}
	}()
	for _, it := range items {
		// items is sorted by chunk id, which is the lock order for chunk locks.
		unlock, err := rm.Locks.Lock(ctx, it.Chunk)
		if err != nil {
			return err
		}
		unlocks = append(unlocks, unlock)
		r, err := rm.Records.Chunk(it.Chunk)
		switch {
		case records.IsGone(err):
			if absent == KnownDeleted {
				deleted = append(deleted, it)
			} else {
				rm.Unrecorded.Add(server, it)
			}
		case err != nil:
			return err
		case slices.Contains(r.Replicas, server):
		case rm.repairs.Copying(it.Chunk, server): // it remains a stray if that fails
			spared = append(spared, chunkcalls.Item{Chunk: it.Chunk, Version: r.Version})
		case rm.repairs.KeepsStray(it.Chunk, server, &r), r.Coded != nil && pass.Stuck[it.Chunk]:
			keep = append(keep, chunkcalls.Item{Chunk: it.Chunk, Version: r.Version})
		default:
			if newer, err := rm.newerThanStripe(ctx, server, it.Chunk, &r); err != nil {
				return err
			} else if newer {
				keep = append(keep, chunkcalls.Item{Chunk: it.Chunk, Version: r.Version})
				continue
			}
			gone = append(gone, chunkcalls.Item{Chunk: it.Chunk, Version: r.Version})
		}
	}
	for _, part := range []struct {
		items *[]chunkcalls.Item
		how   chunkcalls.Removal
	}{{&deleted, chunkcalls.DeleteLazily}, {&gone, chunkcalls.DeleteNow}, {&keep, chunkcalls.FenceOnly}} {
		if len(*part.items) == 0 {
			continue
		}
		done, err := rm.Calls.Delete(ctx, server, *part.items, part.how)
		if err != nil {
			return err
		}
		for _, it := range *part.items {
			if done[it.Chunk] {
				if part.how != chunkcalls.DeleteLazily { // a lazily deleted replica is still served for a while
					rm.Fleet.Exclusions.Fenced(it.Chunk, server)
				}
				if part.how != chunkcalls.FenceOnly {
					rm.repairs.Replaced(it.Chunk, server)
				}
				continue
			}
			switch err := rm.explainKept(ctx, pass, it); {
			case errors.Is(err, dfserr.ErrDiskFailed), errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrFormat):
				keep = append(keep, it) // it is fenced now, which needs no disk, and deleted later
			case err != nil:
				return err
			}
		}
	}
	for _, it := range slices.Concat(keep, spared) {
		rm.repairs.RecordStray(it.Chunk, repairplan.Stray{Server: server, Version: it.Version})
	}
	return nil
}

// explainKept examines a replica that the server did not delete. If the replica is newer than its
// record, this master has lost committed state or the server belongs to another cluster. The
// replica is then kept, and an error is logged.
func (rm *Remover) explainKept(ctx context.Context, pass *Pass, it chunkcalls.Item) error {
	server := pass.Server
	if pass.Stuck[it.Chunk] {
		return dfserr.ErrDiskFailed
	}
	state, err := rm.Calls.Stat(ctx, server, it.Chunk)
	if records.IsGone(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if dfs.Version(state.GetVersion()) > it.Version {
		if pass.Newer++; pass.Newer > newerLogged {
			return nil
		}
		rm.Log.Error("replica is newer than the master's record: the master may have lost committed state; the replica is kept",
			"chunk", it.Chunk.String(), "server", server.String(), "replica_version", state.GetVersion(), "record_version", uint64(it.Version))
		return nil
	}
	return dfserr.Errorf(dfserr.ErrBusy, "chunkserver %s did not delete replica %s", server, it.Chunk)
}
