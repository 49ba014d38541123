package repairer

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

// A stray stays while its chunk lacks replicas, because a revert may need it. It takes part in no
// activation and is not in the chunk's garbage record, so neither the deletion of a snapshot nor
// that of the chunk would free its space. If it was dropped for a full disk, that disk would stay
// too full for the copy that could replace it. This file returns that space.

const (
	// The pause between two passes over the strays is at least straySpacePause, and
	// straySpacePauseFactor times as long as it took to read their records.
	straySpacePause       = 5 * time.Second
	straySpacePauseFactor = 100
	// releaseBatch is how many strays one call names. The server may have to open the log of each.
	releaseBatch = 64
	// noPinsLeft is the value in strayTable.pinsSent for a stray that needs no further list: it has
	// no pins, and gets none until it rejoins its configuration or a copy replaces it.
	noPinsLeft = dfs.Version(math.MaxUint64)
)

// strayKey names a stray.
type strayKey struct {
	chunk  dfs.ChunkID
	server dfs.ServerID
}

// pinLists has, for each server, the present versions and pins of chunks of which it has strays.
type pinLists map[dfs.ServerID][]*dfsv1.DeleteReplicasRequest_Item

// straySpaceLoop tells strays of released pins and deleted chunks. The next pass repeats what
// fails.
func (r *Repairer) straySpaceLoop(ctx context.Context) {
	for pause := straySpacePause; async.Sleep(ctx, pause) == nil; {
		if r.Fleet.SafeMode().On {
			continue
		}
		began := time.Now()
		review, err := r.reviewStrays()
		due, replaced := review.pins, review.replaced
		pause = max(straySpacePause, async.Rest(straySpacePauseFactor, time.Since(began), async.MaxPass(review.chunks)))
		for _, server := range slices.Sorted(maps.Keys(due)) {
			err = errors.Join(err, r.sendPins(ctx, server, due[server]))
		}
		for _, server := range slices.Sorted(maps.Keys(replaced)) {
			for batch := range slices.Chunk(replaced[server], garbage.StrayBatch) {
				err = errors.Join(err, r.garbage.DropStrays(ctx, &garbage.Pass{Server: server}, batch, garbage.Unexplained))
			}
		}
		for _, s := range review.lastCopies {
			err = errors.Join(err, r.coder.Rescue(ctx, s.chunk, s.server))
		}
		if err != nil && ctx.Err() == nil {
			r.Log.Debug("cannot free the space of stray replicas", "error", err)
		}
	}
}

// strayReview is what remains to be done about strays. The planner sees neither kind of former
// replica of a coded chunk.
type strayReview struct {
	chunks     int64                              // how many have strays
	pins       pinLists                           // those that the strays have not been sent
	replaced   map[dfs.ServerID][]chunkcalls.Item // former replicas whose stripes are whole
	lastCopies []strayKey                         // former replicas whose stripes are lost
}

// reviewStrays compares the strays with their chunks' records, and hands those of deleted chunks
// over for deletion.
func (r *Repairer) reviewStrays() (review strayReview, _ error) {
	r.mu.Lock()
	ids := slices.Collect(maps.Keys(r.strays.byChunk))
	r.mu.Unlock()
	if len(ids) == 0 {
		return review, nil
	}
	review.chunks = int64(len(ids))
	slices.Sort(ids) // the list of unrecorded replicas needs this order
	v, err := r.Meta.View()
	if err != nil {
		return review, err
	}
	defer v.Close()
	due, replaced, states := pinLists{}, map[dfs.ServerID][]chunkcalls.Item{}, r.Fleet.States()
	for _, id := range ids {
		rec, exists, err := v.Chunk(id)
		if err != nil {
			return review, err
		}
		var orphaned []dfs.ServerID
		whole := rec.Coded != nil && r.stripeIsWhole(&rec)
		lost := rec.Coded != nil && r.stripeIsLost(&rec)
		r.mu.Lock()
		for _, s := range r.strays.byChunk[id] {
			switch {
			case states[s.Server].State != cluster.Live || r.inFlight[id].target == s.Server:
			case !exists:
				orphaned = append(orphaned, s.Server)
			case lost:
				review.lastCopies = append(review.lastCopies, strayKey{id, s.Server})
			case whole:
				replaced[s.Server] = append(replaced[s.Server], chunkcalls.Item{Chunk: id, Version: rec.Version})
			case rec.Replicated() && !slices.Contains(rec.Replicas, s.Server) && r.strays.pinsSent[strayKey{id, s.Server}] < rec.Version:
				due[s.Server] = append(due[s.Server], &dfsv1.DeleteReplicasRequest_Item{
					Chunk: uint64(id), Version: uint64(rec.Version), Pins: dfs.Recast[uint64](rec.Pins),
				})
			}
		}
		r.mu.Unlock()
		for _, server := range orphaned {
			r.garbage.Unrecorded.Add(server, chunkcalls.Item{Chunk: id, Version: dfs.Version(v.Index())})
			r.Replaced(id, server)
		}
	}
	review.pins, review.replaced = due, replaced
	return review, nil
}

// sendPins sends a server the pins for its strays. It needs no chunk's lock, because a replica that
// has joined a later configuration meanwhile ignores them.
func (r *Repairer) sendPins(ctx context.Context, server dfs.ServerID, items []*dfsv1.DeleteReplicasRequest_Item) error {
	for batch := range slices.Chunk(items, releaseBatch) {
		done, err := r.Calls.ReleasePins(ctx, server, batch)
		if err != nil {
			return err
		}
		r.mu.Lock()
		for _, it := range batch {
			id := dfs.ChunkID(it.GetChunk())
			if !done[id] || !slices.ContainsFunc(r.strays.byChunk[id], func(s repairplan.Stray) bool { return s.Server == server }) {
				continue
			}
			r.strays.pinsSent[strayKey{id, server}] = dfs.Version(it.GetVersion())
			if len(it.GetPins()) == 0 {
				r.strays.pinsSent[strayKey{id, server}] = noPinsLeft
			}
		}
		r.mu.Unlock()
	}
	return nil
}
