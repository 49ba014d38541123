package records

import (
	"context"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/fleet"
)

// PageSize is about the number of chunks that a walk reads under one view.
const PageSize = 1024

// Scope selects chunks: all of them, or those that list one of servers together with those in ids.
type Scope struct {
	All     bool
	Servers []dfs.ServerID // ascending
	IDs     []dfs.ChunkID  // ascending
}

// AllChunks selects every chunk.
func AllChunks() Scope { return Scope{All: true} }

// OnServers selects the chunks that list one of the servers.
func OnServers(servers ...dfs.ServerID) Scope {
	return Scope{Servers: slices.Sorted(slices.Values(servers))}
}

// HasMember reports whether one of the scope's servers is a member of a chunk's configuration.
func (s *Scope) HasMember(r *chunks.Record) bool {
	return slices.ContainsFunc(r.Replicas, func(id dfs.ServerID) bool {
		_, ok := slices.BinarySearch(s.Servers, id)
		return ok
	})
}

// Visitor receives a chunk's record, with the view that it is from and the servers' current states.
type Visitor func(v *fsm.View, id dfs.ChunkID, r *chunks.Record, states fleet.States)

// Walk calls each for every record in the scope, in order of id, and calls between after every
// page. It leaves out those without logs of their own (chunks.Record.Stored), so it visits a coded
// chunk only as its stripe.
func (st *Store) Walk(ctx context.Context, in Scope, each Visitor, between func()) error {
	for after := dfs.ChunkID(0); after < LastChunk; {
		v, err := st.meta.View()
		if err != nil {
			return err
		}
		states := st.fleet.States()
		after, err = in.page(v, after, func(id dfs.ChunkID, r *chunks.Record) { each(v, id, r, states) })
		v.Close()
		if err != nil {
			return err
		}
		between()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// page calls each for the scope's next records above after, and returns the id up to which it has
// covered the scope.
func (s *Scope) page(v *fsm.View, after dfs.ChunkID, each func(dfs.ChunkID, *chunks.Record)) (end dfs.ChunkID, err error) {
	if s.All {
		n := 0
		end = LastChunk
		err = v.Chunks(after, func(id dfs.ChunkID, r *chunks.Record) bool {
			if r.Stored() {
				each(id, r)
			}
			if n++; n == PageSize {
				end = id
			}
			return id < end
		})
		return end, err
	}
	ids, end, err := ChunksOn(v, s.Servers, after)
	if err != nil {
		return 0, err
	}
	first, _ := slices.BinarySearch(s.IDs, after+1)
	single := s.IDs[first:]
	if len(single) > PageSize {
		single = single[:PageSize]
		end = min(end, single[PageSize-1])
	}
	ids = slices.DeleteFunc(append(ids, single...), func(id dfs.ChunkID) bool { return id > end })
	slices.Sort(ids)
	return end, ReadRecords(v, slices.Compact(ids), each)
}

// ReadRecords calls each with the records of those chunks that exist and that Walk visits.
func ReadRecords(v *fsm.View, ids []dfs.ChunkID, each func(dfs.ChunkID, *chunks.Record)) error {
	for _, id := range ids {
		r, ok, err := v.Chunk(id)
		if err != nil {
			return err
		}
		if ok && r.Stored() {
			each(id, &r)
		}
	}
	return nil
}

// Maintain calls do for every chunk in the scope that wants selects, with bounded parallelism, and
// returns the number of successes and failures. An error of the walk itself counts as one failure.
func (st *Store) Maintain(
	ctx context.Context, in Scope, parallelism int, wants func(id dfs.ChunkID, r *chunks.Record, states fleet.States) bool,
	do func(ctx context.Context, id dfs.ChunkID) error,
) (done, failed int64) {
	var page []dfs.ChunkID
	var successes, failures atomic.Int64
	err := st.Walk(ctx, in, func(_ *fsm.View, id dfs.ChunkID, r *chunks.Record, states fleet.States) {
		if wants(id, r, states) {
			page = append(page, id)
		}
	}, func() {
		var g errgroup.Group
		g.SetLimit(parallelism)
		for _, id := range page {
			g.Go(func() error {
				if err := do(ctx, id); err == nil || IsGone(err) {
					successes.Add(1)
				} else {
					failures.Add(1)
					st.log.Debug("chunk maintenance is incomplete", "chunk", id.String(), "error", err)
				}
				return ctx.Err()
			})
		}
		_ = g.Wait() // the only possible error is the context's
		page = page[:0]
	})
	if err != nil && ctx.Err() == nil {
		failures.Add(1)
		st.log.Warn("cannot scan chunk records", "error", err)
	}
	return successes.Load(), failures.Load()
}
