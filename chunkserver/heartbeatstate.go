package chunkserver

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// heartbeatState is what outlives a heartbeat stream: the current leader, and what the server has
// queued for the next heartbeat.
type heartbeatState struct {
	wake chan struct{} // holds at most one token: send a heartbeat now

	mu              sync.Mutex           // guards the fields below, and heartbeat.sent and answered
	stream          context.Context      // ends with the latest heartbeat stream
	leader          string               // address of the master that answered last
	leaderCtx       context.Context      // ends when another master answers
	cancelLeaderCtx context.CancelFunc   // nil before the first answer
	released        []dfs.ChunkID        // leases to release with the next heartbeat
	born            []uint64             // chunks to report as born with the next heartbeat
	corrupt         map[dfs.ChunkID]bool // corrupt replicas
	unreported      map[dfs.ChunkID]bool // those whose report the master has not acknowledged

	// releasing has the releases that were sent and that no master has answered yet. The answer
	// closes the channel. After a stream has ended, such a release is in released, too.
	releasing map[dfs.ChunkID]chan struct{}
}

// setLeaderLocked records the master that has answered. ctx is the server's lifetime.
func (b *heartbeatState) setLeaderLocked(ctx context.Context, addr string) {
	if b.leader == addr {
		return
	}
	if b.cancelLeaderCtx != nil {
		b.cancelLeaderCtx()
	}
	b.leader = addr
	b.leaderCtx, b.cancelLeaderCtx = context.WithCancel(ctx)
}

// setStream records the context of a new heartbeat stream.
func (b *heartbeatState) setStream(ctx context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stream = ctx
}

// currentStream returns a context that ends with the latest heartbeat stream. Before the first, it
// returns one that has ended.
func (b *heartbeatState) currentStream() context.Context {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stream == nil {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		return ended
	}
	return b.stream
}

// queueRelease queues the release of a chunk's write lease.
func (b *heartbeatState) queueRelease(id dfs.ChunkID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.released = append(b.released, id)
}

// takeReleasesLocked returns the queued releases for a heartbeat.
func (b *heartbeatState) takeReleasesLocked() (ids []dfs.ChunkID) {
	ids, b.released = b.released, nil
	for _, id := range ids {
		if b.releasing[id] == nil {
			b.releasing[id] = make(chan struct{})
		}
	}
	return ids
}

// releasesAnsweredLocked records that the master has processed releases.
func (b *heartbeatState) releasesAnsweredLocked(ids []dfs.ChunkID) {
	for _, id := range ids {
		if answered := b.releasing[id]; answered != nil {
			close(answered)
			delete(b.releasing, id)
		}
	}
}

// settleRelease withdraws the release of a chunk's lease, or waits for its answer if it has been
// sent. It must precede a request for a new lease, because a release does not say which lease it
// ends. Otherwise:
//
//  1. The primary syncs the chunk, and sends a heartbeat that releases the lease.
//  2. A write arrives. The request for a new lease overtakes the heartbeat.
//  3. The heartbeat arrives and ends the new lease. The master counts the chunk as synced, so an
//     fsync or a snapshot passes over it.
func (b *heartbeatState) settleRelease(ctx context.Context, id dfs.ChunkID, timeout time.Duration) error {
	b.mu.Lock()
	answered := b.releasing[id]
	if answered == nil {
		b.released = slices.DeleteFunc(b.released, func(queued dfs.ChunkID) bool { return queued == id })
		b.mu.Unlock()
		return nil
	}
	b.mu.Unlock()
	select {
	case <-answered:
		return nil
	case <-time.After(timeout):
		return dfserr.Errorf(dfserr.ErrUnavailable, "chunk %s: no master has answered the release of its previous lease", id)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// maxBorn bounds the chunks that one heartbeat reports as born. The leader's scan finds the others.
const maxBorn = 1 << 15

// queueBorn queues the report that every replica of a chunk has synced a mutation.
func (b *heartbeatState) queueBorn(id dfs.ChunkID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queueBornLocked(uint64(id))
}

func (b *heartbeatState) queueBornLocked(ids ...uint64) {
	b.born = append(b.born, ids[:min(len(ids), maxBorn-len(b.born))]...)
}

// hasReleases reports whether any release still waits for a heartbeat, or for the answer to one.
func (b *heartbeatState) hasReleases() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.released) > 0 || len(b.releasing) > 0
}

// queueCorrupt queues the report of a corrupt replica, even if it is already known to be corrupt.
func (b *heartbeatState) queueCorrupt(id dfs.ChunkID) (known bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	known = b.corrupt[id]
	b.corrupt[id], b.unreported[id] = true, true
	return known
}

// forgetCorrupt removes a deleted or repaired replica from the list of corrupt ones.
func (b *heartbeatState) forgetCorrupt(id dfs.ChunkID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.corrupt, id)
	delete(b.unreported, id)
}
