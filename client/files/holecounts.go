package files

import (
	"context"

	"dfs/client/pending"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// What the acknowledgements of writes say of how much of a chunk holds nothing. The master is told
// of it together with the modification time, and so knows the space that a sparse file takes
// without asking anybody.

// holeCount is how a chunk was after a mutation.
type holeCount struct {
	version       dfs.Version
	seq           dfs.Seq
	length, holes int64
}

func (a holeCount) before(b holeCount) bool {
	return a.version < b.version || a.version == b.version && a.seq < b.seq
}

// countsPerCall is how many chunks one call to the master tells of.
const countsPerCall = 1024

// HasHoles reports whether a chunk that was written through the file since its modification time
// was last recorded has bytes that hold nothing.
func (f *File) HasHoles() bool {
	if f.pending.InFlight(true) {
		return true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, k := range f.chunks {
		if k.count.holes > 0 {
			return true
		}
	}
	return false
}

// takeCounts returns and forgets up to countsPerCall counts, and says whether there are more.
func (f *File) takeCounts() (counts []*dfsv1.HoleCount, more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, k := range f.chunks {
		if k.count == (holeCount{}) {
			continue
		}
		if len(counts) == countsPerCall {
			return counts, true
		}
		counts = append(counts, k.holes())
		k.count = holeCount{}
	}
	return counts, false
}

// reportCounts tells the master of the holes in chunks that were written, but for the last
// countsPerCall, which it returns: they go with the caller's own call. What a failed call did not
// tell is lost: the master takes those chunks for full, or for as they were.
func (f *File) reportCounts(ctx context.Context) ([]*dfsv1.HoleCount, error) {
	for {
		counts, more := f.takeCounts()
		if !more {
			return counts, nil
		}
		_, err := f.t.Pending.ByInode(ctx, f.Caller, f.id, true, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
			return m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h, Inode: uint64(f.id), Counts: counts})
		})
		if err != nil {
			return nil, err
		}
	}
}
