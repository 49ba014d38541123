package frontend

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// A transfer moves a file in pieces. It needs a slot to hold a piece in memory, and releases both
// while its connection is idle. It may pipeline, with many pieces in flight, only while its user
// holds few slots. Every user has the same limit on concurrent I/O to the cluster, so that many
// transfers get no more bandwidth than one.
const (
	pieceBytes       = 512 * dfs.KiB
	maxPiecesPerUser = 16   // concurrent I/Os of a user, and the depth of a pipeline
	maxPipelined     = 12   // pipelined transfers in a class
	guaranteedSlots  = 4    // up to this many, a user may pipeline and never waits for a slot
	userStreamSlots  = 256  // slots for one user's streams
	totalStreamSlots = 512  // slots for all streams
	userSmallSlots   = 64   // slots for one user's transfers of at most one piece
	totalSmallSlots  = 128  // slots for all such transfers
	maxOpenPerUser   = 2048 // in a class, including idle and waiting transfers; more are refused
	maxPieceHold     = time.Second

	// idleAfter is how long a connection may be silent before its transfer loses its slot.
	idleAfter = 2 * time.Second
	// resumeWait bounds the wait for a slot in mid-transfer, when giving up would lose work. A new
	// transfer waits for masterTimeout.
	resumeWait = 5 * time.Minute

	// A call that is blocked on a connection keeps its buffer, and cannot be interrupted without
	// breaking TLS. So only maxDirect transfers of a class hand their pieces to the connection. The
	// others copy through a buffer of relayBytes, which is all that they hold while they are idle.
	maxDirect  = 32
	relayBytes = 32 * dfs.KiB
)

type piece = [pieceBytes]byte

// Scheduler admits the transfers of a gateway within a bounded amount of memory, and gives each
// user a fair share. It is safe for concurrent use.
type Scheduler struct {
	pieces sync.Pool

	mu sync.Mutex
	// Transfers of at most one piece share no limit with streams, and so never queue behind them.
	small, streams class           // guarded by mu
	changed        async.Broadcast // guarded by mu: notified when a transfer gets or releases a slot, or ends
}

// class is a group of transfers that compete for the same slots. Every change ends with
// dispatchLocked, so no transfer waits while there is a slot that it may take.
type class struct {
	userSlots, totalSlots, pipelines int // limits
	users                            map[uint32]*share
	open, slots, pipelined, direct   int
	resuming, arriving               []*transfer // queues for a slot; resuming has priority
}

// share is one user's usage in a class.
type share struct {
	open, slots int           // guarded by Scheduler.mu
	inFlight    chan struct{} // semaphore for I/O to the cluster
}

// NewScheduler returns a Scheduler whose limits fit the runtime's memory limit.
func NewScheduler() *Scheduler { return schedulerFor(debug.SetMemoryLimit(-1)) }

// schedulerFor lowers the limits in proportion if the heap may not reach its usual size.
func schedulerFor(heapBytes int64) *Scheduler {
	const usual = 256 * dfs.MiB
	fit := func(n int64) int { return int(max(1, n*min(heapBytes, usual)/usual)) }
	newClass := func(userSlots, totalSlots int64) class {
		return class{userSlots: fit(userSlots), totalSlots: fit(totalSlots), pipelines: fit(maxPipelined), users: map[uint32]*share{}}
	}
	return &Scheduler{
		pieces: sync.Pool{New: func() any { return new(piece) }},
		small:  newClass(userSmallSlots, totalSmallSlots), streams: newClass(userStreamSlots, totalStreamSlots),
	}
}

// transfer is the Scheduler's state for one download or upload. Only doIO may be called
// concurrently.
type transfer struct {
	*Scheduler
	uid   uint32
	class *class
	share *share

	isDirect bool
	// serialFor counts the pieces for which the transfer may not pipeline because it was idle.
	// Otherwise a slow reader would repeatedly cause a full read-ahead that is then dropped.
	serialFor int

	hasSlot, isPipelined bool          // guarded by mu
	granted              chan struct{} // guarded by mu: closed when the transfer gets its slot
}

// enter waits for a slot for a new transfer of size bytes, or -1 if the size is unknown. It returns
// ErrOverloaded if no slot becomes free in time.
func (s *Scheduler) enter(ctx context.Context, uid uint32, size int64) (*transfer, error) {
	c := &s.streams
	if 0 <= size && size <= pieceBytes {
		c = &s.small
	}
	s.mu.Lock()
	user := c.users[uid]
	if user == nil {
		user = &share{inFlight: make(chan struct{}, maxPiecesPerUser)}
		c.users[uid] = user
	}
	if user.open >= maxOpenPerUser {
		s.mu.Unlock()
		return nil, fmt.Errorf("%w: user %d already has %d transfers open", ErrOverloaded, uid, maxOpenPerUser)
	}
	user.open++
	c.open++
	t := &transfer{Scheduler: s, uid: uid, class: c, share: user}
	t.queueLocked(&c.arriving)
	s.mu.Unlock()
	if err := t.await(ctx, &c.arriving, masterTimeout); err != nil {
		t.leave()
		return nil, err
	}
	return t, nil
}

// ensureSlot waits until the transfer has a slot for its next piece. If other transfers are waiting
// to resume, it queues behind them, so that all started transfers make progress.
func (tr *transfer) ensureSlot(ctx context.Context) error {
	tr.serialFor = max(0, tr.serialFor-1)
	tr.mu.Lock()
	if !tr.hasSlot || len(tr.class.resuming) > 0 {
		tr.releaseLocked()
		tr.queueLocked(&tr.class.resuming)
	}
	tr.mu.Unlock()
	return tr.await(ctx, &tr.class.resuming, resumeWait)
}

func (tr *transfer) queueLocked(queue *[]*transfer) {
	tr.granted = make(chan struct{})
	*queue = append(*queue, tr)
	tr.dispatchLocked()
}

// await waits until the transfer has a slot. After an error the transfer is no longer queued.
func (tr *transfer) await(ctx context.Context, queue *[]*transfer, limit time.Duration) error {
	select {
	case <-tr.granted:
	default:
		select {
		case <-tr.granted:
		case <-time.After(limit):
		case <-ctx.Done():
		}
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.hasSlot {
		if !tr.isDirect && tr.class.direct < maxDirect {
			tr.isDirect = true
			tr.class.direct++
		}
		return nil
	}
	*queue = slices.DeleteFunc(*queue, func(t *transfer) bool { return t == tr })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w: the request has waited %v behind %d active transfers, of which %d are those of user %d",
		ErrOverloaded, limit, tr.class.slots, tr.share.slots, tr.uid)
}

// dispatchLocked grants the free slots of the class to waiting transfers.
func (tr *transfer) dispatchLocked() {
	c := tr.class
	for _, queue := range []*[]*transfer{&c.resuming, &c.arriving} {
		for _, t := range *queue {
			if s := t.share; s.slots < guaranteedSlots || s.slots < c.userSlots && c.slots < c.totalSlots {
				s.slots++
				c.slots++
				t.hasSlot = true
				close(t.granted)
			}
		}
		*queue = slices.DeleteFunc(*queue, func(t *transfer) bool { return t.hasSlot })
	}
	tr.changed.Notify()
}

func (tr *transfer) releaseLocked() {
	tr.setPipelinedLocked(false)
	if tr.hasSlot {
		tr.hasSlot = false
		tr.share.slots--
		tr.class.slots--
	}
}

// idle releases the slot until the next ensureSlot. The caller must have dropped its pieces.
func (tr *transfer) idle() {
	tr.serialFor = maxPiecesPerUser
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.releaseLocked()
	tr.dispatchLocked()
}

// leave ends the transfer.
func (tr *transfer) leave() {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.releaseLocked()
	if tr.isDirect {
		tr.class.direct--
	}
	tr.class.open--
	if tr.share.open--; tr.share.open == 0 {
		delete(tr.class.users, tr.uid)
	}
	tr.dispatchLocked()
}

// TransferCounts counts the transfers of a gateway by their state.
type TransferCounts struct {
	Active  int // hold a slot
	Idle    int // have released their slot because their connection is silent, or their chunkserver is
	Waiting int // are queued for a slot
}

// Counts returns the numbers of transfers.
func (s *Scheduler) Counts() TransferCounts {
	s.mu.Lock()
	defer s.mu.Unlock()
	active := s.small.slots + s.streams.slots
	waiting := len(s.small.resuming) + len(s.small.arriving) + len(s.streams.resuming) + len(s.streams.arriving)
	return TransferCounts{Active: active, Waiting: waiting, Idle: s.small.open + s.streams.open - active - waiting}
}

// Transfers returns the number of transfers in progress, and a channel that is closed when that
// number may have changed.
func (s *Scheduler) Transfers() (n int, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.small.open - len(s.small.arriving) + s.streams.open - len(s.streams.arriving), s.changed.Next()
}

// tryPipeline reevaluates whether the transfer may have many pieces in flight, and reports the
// result.
func (tr *transfer) tryPipeline() bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.setPipelinedLocked(tr.serialFor == 0 && tr.share.slots <= guaranteedSlots && (tr.isPipelined || tr.class.pipelined < tr.class.pipelines))
	return tr.isPipelined
}

func (tr *transfer) setPipelinedLocked(pipelined bool) {
	switch {
	case pipelined && !tr.isPipelined:
		tr.class.pipelined++
	case !pipelined && tr.isPipelined:
		tr.class.pipelined--
	}
	tr.isPipelined = pipelined
}

// doIO runs a call that reads or writes one piece in the cluster, within the user's limit on
// concurrent I/O. A transfer that waits for its user's slow connection does not count against the
// limit. One that waits for unavailable chunkservers counts for at most maxPieceHold.
func (tr *transfer) doIO(ctx context.Context, move func() error) error {
	select {
	case tr.share.inFlight <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	release := sync.OnceFunc(func() { <-tr.share.inFlight })
	defer release()
	defer time.AfterFunc(maxPieceHold, release).Stop()
	return move()
}
