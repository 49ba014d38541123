package records

import (
	"context"
	"math"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file answers which chunks list a server. It reads the server index in the metadata, or the
// chunk records for as long as the index is incomplete.

// LastChunk is the end of the last page.
const LastChunk dfs.ChunkID = math.MaxUint64

// ChunksOn returns one page of the chunks above after that list any of the servers, ascending. A
// chunk appears once for each of the servers that it lists. The page covers the ids up to end, and
// may be empty although more follow.
func ChunksOn(v *fsm.View, servers []dfs.ServerID, after dfs.ChunkID) (ids []dfs.ChunkID, end dfs.ChunkID, err error) {
	indexed, err := v.ServerIndexComplete()
	if err != nil {
		return nil, 0, err
	}
	end = LastChunk
	if !indexed {
		n := 0
		err = v.Chunks(after, func(id dfs.ChunkID, r *chunks.Record) bool {
			for _, s := range r.Replicas {
				if slices.Contains(servers, s) {
					ids = append(ids, id)
				}
			}
			if n++; n == PageSize {
				end = id
			}
			return id < end
		})
		return ids, end, err
	}
	// The page ends where the first server has contributed its share.
	share := max(minShare, PageSize/max(1, len(servers)))
	for _, s := range servers {
		n := 0
		err := v.ServerChunks(s, after, func(id dfs.ChunkID) bool {
			ids = append(ids, id)
			if n++; n == share {
				end = min(end, id)
			}
			return id < end
		})
		if err != nil {
			return nil, 0, err
		}
	}
	ids = slices.DeleteFunc(ids, func(id dfs.ChunkID) bool { return id > end })
	slices.Sort(ids)
	return ids, end, nil
}

// minShare is the least number of index keys per server and page. It makes the seek worthwhile.
const minShare = 128

// BuildIndex completes the server index after an upgrade or a restore. Its position is in the
// metadata, so the next leader continues the work.
func (st *Store) BuildIndex(ctx context.Context) {
	defer st.Indexing.Store(false)
	began := time.Now()
	st.log.Info("building the index from chunkservers to chunks")
	err := async.Backfill(ctx, func() (bool, error) {
		res, err := st.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_IndexChunks{IndexChunks: &dfsv1.IndexChunksCommand{}}})
		if err != nil {
			st.log.Debug("cannot extend the index from chunkservers to chunks", "error", err)
		}
		return res.GetMore(), err
	})
	if err == nil {
		st.log.Info("the index from chunkservers to chunks is complete", "took", time.Since(began).Round(time.Millisecond))
	}
}

// lacksIndex reports whether the server index is incomplete.
func lacksIndex(v *fsm.View) (bool, error) {
	complete, err := v.ServerIndexComplete()
	return !complete, err
}
