package store

import (
	"time"

	"dfs/internal/dfs"
)

// Dead bytes are those that a compaction would free: overwritten and truncated data, the states of
// deleted snapshots, and the headers of small writes. Each disk keeps their sum, and reports it as
// free space. They do not count if a log has too few to be worth rewriting.

const (
	// leastGain is the share of what it rewrites, as a divisor, that a compaction must free.
	leastGain = 32
	// baseBytes covers what a compaction adds to the bytes that a log keeps.
	baseBytes = 512
)

// deadBytes returns how much of the disk a compaction would free, in whole blocks.
func (x *index) deadBytes() int64 {
	inBlocks := func(n int64) int64 { return (n + dfs.BlockSize - 1) &^ (dfs.BlockSize - 1) }
	kept := inBlocks(x.end - x.garbage() + baseBytes)
	if gain := inBlocks(x.end) - kept; gain*leastGain >= kept {
		return gain
	}
	return 0
}

// longAgo returns the time of death for bytes that no writer has just overwritten.
func longAgo() time.Time { return time.Time{} }

// updateDead records the log's dead bytes, of which any new ones have died at the given time. A
// corrupt log has none, because a compaction cannot read it. The caller holds mu, or has not shared
// the log yet.
func (o *openLog) updateDead(diedAt time.Time) {
	if o.corrupt != nil {
		o.r.setDead(0, diedAt)
		return
	}
	o.r.setDead(o.x.deadBytes(), diedAt)
	if o.x.overcounted {
		o.x.overcounted = false
		o.r.countLater()
	}
}

// setDead changes Replica.dead, and its disk's sum.
func (r *Replica) setDead(n int64, diedAt time.Time) {
	if r.dead.Load() == n {
		return
	}
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if n < r.dead.Load() {
		diedAt = r.disk.wasteful[r]
	}
	r.uncountDeadLocked()
	r.dead.Store(n)
	r.countDeadLocked(diedAt)
}

// countDeadLocked adds the replica's dead bytes to its disk's sum, unless all its bytes count as
// free already, or the log cannot be compacted.
func (r *Replica) countDeadLocked(diedAt time.Time) {
	d, n := r.disk, r.dead.Load()
	_, counted := d.wasteful[r]
	_, postponed := d.postponed[r]
	if n > 0 && !counted && !postponed && !r.gone && r.garbage == nil {
		d.wasteful[r] = diedAt
		d.dead.Add(n)
	}
}

// uncountDeadLocked undoes countDeadLocked.
func (r *Replica) uncountDeadLocked() {
	if _, counted := r.disk.wasteful[r]; counted {
		delete(r.disk.wasteful, r)
		r.disk.dead.Add(-r.dead.Load())
	}
}

// live returns the bytes of the disk's logs that are neither garbage nor dead.
func (d *disk) live() int64 { return max(0, d.used.Load()-d.garbage.Load()-d.dead.Load()) }

// live estimates how many bytes a compaction would copy.
func (r *Replica) live() int64 { return max(0, r.bytes.Load()-r.dead.Load()) }
