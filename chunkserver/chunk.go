package chunkserver

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// role is what a replica does in its configuration; the package comment describes the roles.
type role uint8

const (
	roleNone role = iota
	roleReader
	roleSecondary
	rolePrimary
)

// chunk is the in-memory protocol state of one replica; the store owns the log. A chunk outlives
// changes of role, and chunkTable evicts it when it is idle.
//
// Every replica uses the fields of chunk itself; primary, secondary and reader hold what one role
// adds. promised and fenced never decrease, and a replica is ready only while it has a role.
type chunk struct {
	id  dfs.ChunkID
	srv *Server

	// token is the lock for changing the log and the role. A send acquires it.
	token chan struct{}

	copied    atomic.Int64 // bytes of the log that this server has sent or received; see withCopyTimeout
	peerWaits atomic.Int32 // the running calls of awaitPeers

	// refs and usedAt are guarded by chunkTable.mu.
	refs   int
	usedAt time.Time

	mu sync.Mutex
	// mu guards all fields below. Changing rep, promised or the log, or taking a role, also needs
	// the token.

	rep        *store.Replica // nil: not looked up yet, or there is none
	repGen     uint64         // grows when the replica is created, replaced or deleted
	promised   dfs.Version    // lower versions are refused; 0: never prepared by this process
	fenced     dfs.Version    // versions up to this one are refused: the master has fenced the replica
	activation uint64         // random number that the primary of promised chose; 0: none
	role       role
	cfg        *chunkConfig // the configuration of version promised; nil with roleNone
	run                     // valid once the log has caught up; a primary is then active
	compared   bool         // an activation has found the log equal to that of its primary

	primary   primaryState
	secondary secondaryState
	reader    readerState

	syncing     bool      // syncOwn is running
	syncBeganAt time.Time // of its current sync
	watch       diskWatch

	// interrupt cancels a long wait of the token's holder. It is nil if there is no such wait.
	interrupt context.CancelFunc

	copying    dfs.Version   // the version for which a copy or conversion holds the token; 0: none
	copyBegins chan struct{} // closed when copying is next set; nil until lockFor needs it
	converting *conversion   // the call that holds the token to store a fragment or a decoded log

	queue      []*work
	queueBytes int64
	draining   bool  // a goroutine is draining the queue
	current    *work // the frame that it processes, or nil

	// sentTo lists the streams into which the token's holder has pushed its current frame. out, if
	// not nil, defers the resulting sends so that they can be batched.
	sentTo []*downstream
	out    *outbox
}

// primaryState is what a replica needs to become the primary and to order mutations. It outlives an
// activation, so that the next one can answer the waiting clients. chunk.mu guards it. Its
// invariants are:
//   - The primary orders a mutation only while usableLocked holds.
//   - At most one activation runs, in any role, and the chunk's queue is not drained meanwhile.
//   - A replica that gives up the role fails everything in pending, retries and waiters.
type primaryState struct {
	leaseUntil  boottime.Instant
	touchedAt   boottime.Instant // last use that needs the lease
	releasing   bool             // releaseLease is running
	minReplicas int
	end         fileEnd
	gate        writeGate

	pending []pending // ordered but not committed, ascending by seq
	retries []pending // retried requests that wait for the original to commit
	waiters []commitWaiter
	unsent  *work // the unanswered frame that appendFirst is appending, or nil

	activating *flight  // activation in progress
	fault      *failure // why ready became false; the next activation reports it to the master
	faults     int      // reactivations since the last commit
	toldBorn   bool     // the chunk has been queued for a heartbeat as born

	abandoned async.Broadcast // ends the waits for an activation that a hung disk blocks
}

// secondaryState holds the streams on which a secondary answers. chunk.mu guards it. Only a frame
// of the current activation sets them, and upstream is nil from each change of role or activation
// until the next mutation arrives.
type secondaryState struct {
	upstream *forwardStream // where acknowledgements go
	syncFor  *forwardStream // stream on which the primary requested a sync
}

// readerState is what a replica needs to serve reads. Primaries and secondaries use it too, and
// roleReader needs nothing else. chunk.mu guards it. Its invariants are:
//   - The replica answers a read only while currentIn is the server's current serving period.
//   - currentIn never vouches for another version than the one that the master has confirmed.
//   - finalUpTo never decreases, and at most one lookup runs.
type readerState struct {
	currentIn  uint64            // serving period in which the master confirmed that cfg is current; 0: none
	finalUpTo  dfs.Index         // the log has every mutation of the snapshots up to this index (asof.go)
	resolving  *flight           // configuration lookup in progress
	prefetched *prefetchedConfig // requested along with another chunk's, and not used yet; may be nil

	coded *codedView // of the coded configuration that was last looked up; may be nil
	stops uint64     // counts the fences, deletions and changes of role, which end such a view
}

// pending is a mutation that a client waits for.
type pending struct {
	seq     dfs.Seq
	ws      *writeStream
	tag     uint64
	off     int64
	length  int64   // the chunk's length after the mutation
	holes   int64   // unwritten bytes below length; -1: not counted
	sync    bool    // the client prefers an acknowledgement after the sync
	arrived arrival // zero for a retry
}

// commitWaiter receives nil when seq is committed, or an error if the wait cannot succeed.
type commitWaiter struct {
	seq  dfs.Seq
	done chan error // buffered, capacity 1
}

// flight is an operation in progress that many callers share. err is valid once done is closed.
type flight struct {
	done chan struct{}
	err  error
}

func newFlight() *flight { return &flight{done: make(chan struct{})} }

// wait waits for the end of the attempt and returns its outcome.
func (f *flight) wait(ctx context.Context) error {
	select {
	case <-f.done:
		return f.err
	case <-ctx.Done():
		return dfserr.Errorf(ctx.Err(), "wait for a chunk to be ready")
	}
}

// lock takes the token.
func (c *chunk) lock(ctx context.Context) error {
	select {
	case c.token <- struct{}{}:
		return nil
	case <-ctx.Done():
		return dfserr.Errorf(ctx.Err(), "wait for chunk %s", c.id)
	}
}

// lockFor takes the token for the primary of version v. It returns ErrStaleVersion instead of
// waiting for a copy of a higher version. That would be a deadlock: the copy waits for its source
// to activate the higher version, which waits for the activation of v, which waits for this call.
func (c *chunk) lockFor(ctx context.Context, v dfs.Version) error {
	for {
		c.mu.Lock()
		if c.copyBegins == nil {
			c.copyBegins = make(chan struct{})
		}
		begins, err := c.copyBegins, c.checkCopyLocked(v)
		c.mu.Unlock()
		if err != nil {
			return err
		}
		select {
		case c.token <- struct{}{}:
			return nil
		case <-begins:
		case <-ctx.Done():
			return dfserr.Errorf(ctx.Err(), "wait for chunk %s", c.id)
		}
	}
}

// checkCopyLocked returns ErrStaleVersion if a copy of a higher version than v holds the token.
func (c *chunk) checkCopyLocked(v dfs.Version) error {
	if c.copying > v {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d: version %d is being copied here", c.id, v, c.copying)
	}
	return nil
}

// setCopying records the version that the token's holder copies, or 0, and wakes lockFor.
func (c *chunk) setCopying(v dfs.Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.copying = v
	if c.copyBegins != nil {
		close(c.copyBegins)
		c.copyBegins = nil
	}
}

// unlock releases the token and processes the queue.
func (c *chunk) unlock() {
	<-c.token
	c.processQueue(false, nil)
}

// interruptible returns a context for a long wait by the token's holder. A Prepare with a higher
// version cancels it.
func (c *chunk) interruptible(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.interrupt = cancel
	return ctx, func() {
		c.mu.Lock()
		c.interrupt = nil
		c.mu.Unlock()
		cancel()
	}
}

// enqueue queues a frame, or refuses a client's frame with ErrBusy if the queue is full. It reports
// whether the caller must process the queue.
func (c *chunk) enqueue(w *work) (inline bool) {
	n, hasConfig := int64(w.frame.Len()), w.link.GetConfig() != nil // once w is queued, another goroutine may own it
	c.mu.Lock()
	if dfs.Version(max(w.client.GetVersion(), w.link.GetVersion())) < c.watch.outOf {
		c.mu.Unlock()
		w.refuse(0, c.errLeft())
		return false
	}
	if w.fromClient() && len(c.queue) > 0 && c.queueBytes+n > c.srv.cfg.ChunkQueue {
		waiting := c.queueBytes
		c.mu.Unlock()
		w.refuse(0, dfserr.Errorf(dfserr.ErrBusy, "write to chunk %s: %d bytes are already queued", c.id, waiting))
		return false
	}
	c.queue = append(c.queue, w)
	c.queueBytes += n
	idle, packed := !c.draining && c.primary.activating == nil, c.rep != nil && c.rep.Packed()
	c.mu.Unlock()
	switch {
	case !idle: // the draining goroutine, or the activation when it ends, will process it
	case c.srv.inline.blocked.Load() || n >= largeFrame || hasConfig || packed: // the last two cases create a file, which is slow
		c.srv.start(func() { c.processQueue(false, nil) })
	default:
		return true
	}
	return false
}

// inlineFrames is how many frames a stream's goroutine processes before it starts another for them.
const inlineFrames = 64

// processQueue drains the queue unless another goroutine holds the token. An inline caller returns
// after inlineFrames frames. If out is not nil, it collects the resulting sends.
//
// The goroutine that releases the token looks at the queue afterwards. Otherwise:
//  1. The token's holder finds the queue empty.
//  2. Another goroutine queues a frame, cannot take the token, and returns.
//  3. The holder releases the token, and the frame waits until another one arrives.
func (c *chunk) processQueue(inline bool, out *outbox) {
	limit := 0
	if inline {
		limit = inlineFrames
	}
	for {
		c.mu.Lock()
		runnable := len(c.queue) > 0 && c.primary.activating == nil
		c.mu.Unlock()
		if !runnable {
			return
		}
		select {
		case c.token <- struct{}{}:
		default:
			return // the holder checks the queue again after it releases the token
		}
		c.out = out
		more := c.drain(limit)
		c.out = nil
		<-c.token
		if more && inline {
			c.srv.start(func() { c.processQueue(false, nil) })
			return
		}
	}
}

// drain processes up to limit frames (0: all) and reports whether it stopped at the limit. The
// caller holds the token.
func (c *chunk) drain(limit int) bool {
	for n := 0; ; n++ {
		c.mu.Lock()
		c.current = nil
		if len(c.queue) == 0 || c.primary.activating != nil {
			c.draining = false
			c.mu.Unlock()
			return false
		}
		if limit > 0 && n == limit {
			c.draining = false
			c.mu.Unlock()
			return true
		}
		c.draining = true
		w := c.queue[0]
		c.current = w
		if w.fromClient() {
			c.orderAndUnlock(w)
		} else {
			c.followAndUnlock(w)
		}
	}
}

// popLocked takes the first frame out of the queue.
func (c *chunk) popLocked() {
	w := c.queue[0]
	c.queue[0] = nil
	if len(c.queue) == 1 {
		c.queue = c.queue[:0]
	} else {
		c.queue = c.queue[1:]
	}
	c.queueBytes -= int64(w.frame.Len())
}

// open returns the replica, and looks it up in the store on first use. It returns ErrNotExist if
// there is none. It may wait for the disk.
//
// It keeps the result only if repGen has not changed meanwhile. Otherwise:
//  1. A read, which holds no token, gets the replica from the store.
//  2. deleteReplica clears rep and deletes the replica.
//  3. The read stores the deleted replica in rep, where later requests find it.
func (c *chunk) open() (*store.Replica, error) {
	c.mu.Lock()
	rep, made := c.rep, c.repGen
	c.mu.Unlock()
	if rep != nil {
		return rep, nil
	}
	rep, err := c.srv.store().Replica(c.id)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rep == nil && c.repGen == made {
		c.rep = rep
	}
	if c.rep == nil {
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "replica of chunk %s", c.id)
	}
	return c.rep, nil
}

// advanceLocked commits and acknowledges the mutations that all replicas have. Only a primary calls
// it.
func (c *chunk) advanceLocked() {
	to := c.replicatedSeqLocked()
	if to <= c.committed {
		return
	}
	c.committed, c.primary.faults, c.introducing = to, 0, false
	n := 0
	for n < len(c.primary.pending) && c.primary.pending[n].seq <= to {
		p := &c.primary.pending[n]
		c.commitLen = p.length
		if p.ws != nil {
			c.ackLocked(p)
		}
		n++
	}
	clear(c.primary.pending[:n])
	if n == len(c.primary.pending) {
		n = 0
		c.primary.pending = c.primary.pending[:0]
	}
	c.primary.pending = c.primary.pending[n:]
	c.wakeLocked()
}

// wakeLocked answers the retries and waiters whose mutation is now committed.
func (c *chunk) wakeLocked() {
	if len(c.primary.retries) > 0 {
		keep := c.primary.retries[:0]
		for _, p := range c.primary.retries {
			if p.seq <= c.committed {
				c.ackLocked(&p)
			} else {
				keep = append(keep, p)
			}
		}
		c.primary.retries = keep
	}
	if len(c.primary.waiters) > 0 {
		keep := c.primary.waiters[:0]
		for _, w := range c.primary.waiters {
			if w.seq <= c.committed {
				w.done <- nil
			} else {
				keep = append(keep, w)
			}
		}
		c.primary.waiters = keep
	}
}

// dropPendingLocked fails the client requests that wait for a mutation after keep. Their outcome is
// unknown.
func (c *chunk) dropPendingLocked(keep dfs.Seq, err error) {
	drop := func(list []pending) []pending {
		kept := list[:0]
		for _, p := range list {
			if p.seq <= keep {
				kept = append(kept, p)
			} else if p.ws != nil {
				p.ws.fail(p.tag, err, 0)
			}
		}
		return kept
	}
	c.primary.pending, c.primary.retries = drop(c.primary.pending), drop(c.primary.retries)
}

// dropWaitersLocked is like dropPendingLocked, but also fails the commit waiters.
func (c *chunk) dropWaitersLocked(keep dfs.Seq, err error) {
	c.dropPendingLocked(keep, err)
	kept := c.primary.waiters[:0]
	for _, w := range c.primary.waiters {
		if w.seq <= keep {
			kept = append(kept, w)
		} else {
			w.done <- err
		}
	}
	c.primary.waiters = kept
}

// refuseQueuedLocked fails all queued frames that came from clients.
func (c *chunk) refuseQueuedLocked(err error) {
	kept := c.queue[:0]
	for _, w := range c.queue {
		if w.fromClient() {
			c.queueBytes -= int64(w.frame.Len())
			w.refuse(0, err)
		} else {
			kept = append(kept, w)
		}
	}
	clear(c.queue[len(kept):])
	c.queue = kept
}

// breakLocked marks the replica as no longer ready. A primary then activates the chunk again, and
// first reports f to the master if f is not nil.
func (c *chunk) breakLocked(f *failure) {
	if !c.ready {
		return
	}
	c.stopLocked()
	if c.role != rolePrimary {
		return
	}
	c.primary.fault = f
	c.primary.faults++
	c.activateLocked()
}

// retireLocked drops the replica's role and fails its pending mutations and waiters with err.
func (c *chunk) retireLocked(err error) {
	c.stopLocked()
	c.role, c.cfg, c.activation, c.primary.fault = roleNone, nil, 0, nil
	c.reader.currentIn, c.secondary.upstream = 0, nil
	c.primary.end.mayAppend = false
	c.dropWaitersLocked(0, err)
}

// usableLocked reports whether this server is the active primary and both leases are valid at now.
func (c *chunk) usableLocked(now boottime.Instant) bool {
	return c.role == rolePrimary && c.ready && now.Before(c.primary.leaseUntil) && c.srv.serving.holds(c.reader.currentIn, now)
}
