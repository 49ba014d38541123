package repairer

import (
	"cmp"
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/repairplan"
)

// This file estimates the size of a copy. The metadata does not say how much a replica keeps for
// snapshots: each pin may add nothing or a whole chunk. So the planner starts with a low estimate,
// and the leader asks the source before it orders the copy.

// bytesOf estimates the size of a copy of a chunk from the file's recorded length. It ignores
// snapshots, overwritten data and writes in progress. An underestimate is intended: the copy is
// then tried and reports the lack of space, which is the only way for a writer to learn that it
// waits in vain (Replicas.MayGrow). A chunk without an owner has no recorded length. Until it is
// measured, it counts as small if it was a file's first, because most files have no other.
func bytesOf(v *fsm.View, rec *chunks.Record) int64 {
	if rec.Fragments != nil {
		return rec.Fragments.Bytes
	}
	whole := int64(1) << rec.ChunkSizeLog2
	if rec.Inode == 0 && rec.Index == 0 {
		return dfs.MinChunkSize
	}
	n, ok, err := v.Inode(rec.Inode)
	if err != nil || !ok {
		return whole
	}
	return min(whole, max(0, n.Length-rec.Index*whole))
}

// measurement is the size of a copy, as a replica has reported it. It holds only for one version,
// because the release of a pin gives the chunk a new one.
type measurement struct {
	version dfs.Version
	bytes   int64
}

// maxMeasured bounds the measurements. Losing one costs another question to a chunkserver.
const maxMeasured = 65_536

// measuredLocked returns the measured size of a copy of the chunk's version, or 0.
func (r *Repairer) measuredLocked(id dfs.ChunkID, version dfs.Version) int64 {
	if m := r.measured[id]; m.version == version {
		return m.bytes
	}
	return 0
}

// MeasuredSize is measuredLocked for a caller without the lock.
func (r *Repairer) MeasuredSize(id dfs.ChunkID, version dfs.Version) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.measuredLocked(id, version)
}

// WriterWaits hurries the repair of a chunk that has too few replicas to be written. It returns the
// free space without which the planner tries no copy, or 0 after an error.
func (r *Repairer) WriterWaits(id dfs.ChunkID) (needBytes int64) {
	rec, err := r.Records.Chunk(id)
	if err != nil {
		return 0
	}
	estimate := r.sizeOf(&rec)
	r.mu.Lock()
	planned := r.planner.Hurry(id, time.Now())
	needBytes = r.plannedSizeLocked(id, &rec, estimate)
	r.mu.Unlock()
	if !planned { // It had no target, and a small gain of space triggers no scan.
		r.Observe(id)
	}
	return needBytes
}

// plannedSizeLocked returns the size with which the planner looks for a target. A copy that
// replaces a stray needs less than its size, and only its target can tell how much.
func (r *Repairer) plannedSizeLocked(id dfs.ChunkID, rec *chunks.Record, estimate int64) int64 {
	if len(r.strays.byChunk[id]) > 0 {
		return estimate
	}
	return max(estimate, r.measuredLocked(id, rec.Version))
}

// measure asks the source of a planned copy for its size, and corrects the copy's timeout and its
// share of the limits. It returns false if the target has no room for the copy. The planner then
// chooses targets for the measured size.
func (r *Repairer) measure(ctx context.Context, c repairplan.Command, rec *chunks.Record) (fits bool, err error) {
	state, err := r.Calls.StatWithin(ctx, chunkcalls.MeasureTimeout, c.Source, c.Chunk)
	if err != nil {
		return false, err
	}
	size := cmp.Or(state.GetCopyBytes(), state.GetDiskBytes()) // release 0.4.0 reports only the second
	r.mu.Lock()
	defer r.mu.Unlock()
	order, ok := r.inFlight[c.Chunk]
	if !ok || order.target != c.Target {
		return false, nil // the copy has failed meanwhile
	}
	if dfs.Version(state.GetVersion()) == rec.Version { // otherwise the source may still have released pins
		if len(r.measured) >= maxMeasured {
			clear(r.measured)
		}
		r.measured[c.Chunk] = measurement{rec.Version, size}
	}
	order.size = size
	r.inFlight[c.Chunk] = order
	return r.planner.Resize(c.Chunk, size, time.Now()) || r.plannedSizeLocked(c.Chunk, rec, c.Size) == c.Size, nil
}
