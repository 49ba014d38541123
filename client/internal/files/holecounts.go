package files

import (
	"context"
	"math"

	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Write acknowledgements say how many bytes of a chunk are holes. The client reports these counts
// with the modification time, so the leader knows a sparse file's allocated size without asking
// chunkservers. A count also tells it that the chunk is born, and which mutation its logs must
// have.

// holeCount is a chunk's length and hole bytes after a mutation.
type holeCount struct {
	version       dfs.Version
	seq           dfs.Seq
	length, holes int64
	doubted       bool // a sync has failed since, so the next one proves nothing about the mutation
}

func (a holeCount) before(b holeCount) bool {
	return a.version < b.version || a.version == b.version && a.seq < b.seq
}

// countLocked returns a chunk's count in wire form.
func (k *openChunk) countLocked() *dfsv1.HoleCount {
	return &dfsv1.HoleCount{
		Chunk: uint64(k.writer.Location().Chunk), Version: uint64(k.count.version), Seq: uint64(k.count.seq), ChunkLength: k.count.length, Holes: k.count.holes,
		SyncedSeq: uint64(k.syncedSeq), Lost: k.knowsLoss(),
	}
}

// knowsLoss reports whether a later acknowledgement has shown that an unsynced write is lost.
func (k *openChunk) knowsLoss() bool { return k.writer.UnsyncedSeq() == math.MaxUint64 }

// countsPerCall bounds the hole counts in one RPC.
const countsPerCall = 1024

// HasHoles reports whether a chunk written since the modification time was last recorded has holes.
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

// takeCounts removes and returns up to countsPerCall counts, and reports whether more are left.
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
		counts = append(counts, k.countLocked())
		k.count = holeCount{}
	}
	return counts, false
}

// reportCounts sends the hole counts to the leader, except for the last countsPerCall, which it
// returns for the caller's own RPC. If an RPC fails, its counts are lost, and the leader considers
// those chunks full or unchanged.
func (f *File) reportCounts(ctx context.Context) ([]*dfsv1.HoleCount, error) {
	for {
		counts, more := f.takeCounts()
		if !more {
			return counts, nil
		}
		_, err := f.byInode(ctx, true,
			func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
				return m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h, Inode: uint64(f.id), Counts: counts})
			})
		if err != nil {
			return nil, err
		}
	}
}
