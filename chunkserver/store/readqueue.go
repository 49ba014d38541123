package store

import (
	"sync"
	"time"

	"dfs/internal/dfs"
)

const (
	// minDepth is the weight of the reads that may always be at a disk. They take a hard disk
	// somewhat longer than one aheadWindow of a repair.
	minDepth = 8
	// maxDepth is the weight at which a growing limit is lifted.
	maxDepth = 1024
	// slowRead is the time from which a read shows that the disk's queue is long.
	slowRead = 100 * time.Millisecond
	// maxStall is how long a read waits if none of those before it ends.
	maxStall = time.Second
)

// readQueue keeps a disk's own queue short, so that a repair does not wait behind all clients. A
// read waits here only for other reads of clients, never for a repair. There is no limit until a
// read is slow, and the limit grows while none is, so a fast device keeps its concurrency.
//
// The zero value is empty. It is safe for concurrent use, and mu is a leaf.
type readQueue struct {
	mu        sync.Mutex   // guards all fields
	depth     int          // the weight of the admitted reads
	limit     int          // of depth; 0: none
	waiting   []queuedRead // in the order of their arrival; empty unless the queue is full
	changedAt time.Time    // when limit was last set
	endedAt   time.Time    // when a read last ended
}

type queuedRead struct {
	weight   int
	admitted chan struct{}
}

// enter waits for the turn of a read of n bytes. The caller must call leave after that read.
func (q *readQueue) enter(n int64) (leave func(), limited bool) {
	// A large read weighs more, because it may start to read a whole window.
	read := queuedRead{1 + int(3*n/dfs.FrameSize), make(chan struct{})}
	q.mu.Lock()
	q.waiting = append(q.waiting, read)
	q.admitLocked()
	waits, limited := len(q.waiting) > 0, q.limit > 0
	q.mu.Unlock()
	for waits {
		select {
		case <-read.admitted:
			waits = false
		case <-time.After(maxStall):
			q.liftIfStalled()
		}
	}
	began := time.Now()
	return func() { q.leave(read.weight, began) }, limited
}

func (q *readQueue) leave(weight int, began time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	q.depth, q.endedAt = q.depth-weight, now
	switch {
	case now.Sub(began) >= slowRead:
		q.limit, q.changedAt = minDepth, now
	case q.limit >= maxDepth:
		q.limit = 0
	case now.Sub(q.changedAt) >= slowRead:
		q.limit, q.changedAt = q.limit+q.limit/4, now
	}
	q.admitLocked()
}

// liftIfStalled keeps reads that hang from blocking the others.
func (q *readQueue) liftIfStalled() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Since(q.endedAt) >= maxStall {
		q.limit = 0
		q.admitLocked()
	}
}

func (q *readQueue) admitLocked() {
	for ; len(q.waiting) > 0 && (q.limit == 0 || q.depth < q.limit); q.waiting = q.waiting[1:] {
		q.depth += q.waiting[0].weight
		close(q.waiting[0].admitted)
	}
}
