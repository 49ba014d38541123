package door

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
)

// A transfer moves a file in pieces. It needs a place to hold a piece in memory, and gives up both
// while its connection is idle. Only while its user has few places does it get a wide lane, with
// many pieces under way. Each user has the same number of pieces at the cluster at a time, so that
// many transfers get no more of it than one.
const (
	pieceBytes       = 512 * dfs.KiB
	maxPiecesPerUser = 16   // at the cluster at a time, and under way in a wide lane
	maxPipelined     = 12   // of a gateway
	guaranteedSlots  = 4    // a user with no more places gets wide lanes, and never waits for a place
	userStreamSlots  = 256  // places of a user's streams
	totalStreamSlots = 512  // places of all streams
	userSmallSlots   = 64   // places of a user's transfers of at most one piece
	totalSmallSlots  = 128  // places of all such transfers
	maxOpenPerUser   = 2048 // of a user in a class, with the idle and waiting ones; further ones are refused
	maxPieceHold     = time.Second

	// idleAfter is how long a connection may move nothing before its transfer loses its place.
	idleAfter = 2 * time.Second
	// resumeWait bounds the wait for a place in mid-transfer, when giving up would lose work. A new
	// transfer waits as long as a question to the master does.
	resumeWait = 5 * time.Minute

	// A call that is blocked on a connection keeps its buffer, and cannot be interrupted without
	// breaking TLS. So only directLanes transfers of a class hand their pieces to the connection.
	// The others copy through a buffer of relayBytes, which is all that they hold while they are
	// idle.
	maxDirect  = 32
	relayBytes = 32 * dfs.KiB
)

type piece = [pieceBytes]byte

// Scheduler move the bytes of all transfers of a gateway within a bounded amount of memory, of which
// each user gets a share. They are safe for concurrent use.
type Scheduler struct {
	pieces sync.Pool

	mu sync.Mutex
	// Transfers of at most one piece share no limit with streams, and so never queue behind them.
	small, streams class         // guarded by mu
	changed        chan struct{} // guarded by mu: closed when a transfer gets or gives up a place, or ends
}

// class is the transfers that compete for one set of places. No waiting transfer fits into a free
// place: each change ends with dispatchLocked.
type class struct {
	userSlots, totalSlots          int // limits
	users                          map[uint32]*share
	open, slots, pipelined, direct int
	resuming, arriving             []*transfer // wait for a place, which they get in this order
}

// share is what one user has in a class.
type share struct {
	open, slots int           // guarded by Lanes.mu
	inFlight    chan struct{} // an element for each piece
}

// NewScheduler returns the lanes of a gateway.
func NewScheduler() *Scheduler {
	return &Scheduler{
		pieces:  sync.Pool{New: func() any { return new(piece) }},
		small:   class{userSlots: userSmallSlots, totalSlots: totalSmallSlots, users: map[uint32]*share{}},
		streams: class{userSlots: userStreamSlots, totalSlots: totalStreamSlots, users: map[uint32]*share{}},
		changed: make(chan struct{}),
	}
}

// transfer is one transfer's claim on the Lanes. Its methods but atCluster are called one at a time.
type transfer struct {
	*Scheduler
	uid   uint32
	class *class
	share *share

	isDirect bool
	// serialFor is for how many more pieces it gets no wide lane, because it was idle. A slow
	// reader would otherwise have a full read-ahead fetched and dropped again and again.
	serialFor int

	hasSlot, isPipelined bool          // guarded by mu
	granted              chan struct{} // guarded by mu: closed when it gets the place that it waits for
}

// enter waits for a place for a new transfer of size bytes; -1: the size is unknown. It returns
// ErrOverloaded if none becomes free in time.
func (l *Scheduler) enter(ctx context.Context, uid uint32, size int64) (*transfer, error) {
	c := &l.streams
	if 0 <= size && size <= pieceBytes {
		c = &l.small
	}
	l.mu.Lock()
	s := c.users[uid]
	if s == nil {
		s = &share{inFlight: make(chan struct{}, maxPiecesPerUser)}
		c.users[uid] = s
	}
	if s.open >= maxOpenPerUser {
		l.mu.Unlock()
		return nil, fmt.Errorf("%w: user %d already has %d transfers open", ErrOverloaded, uid, maxOpenPerUser)
	}
	s.open++
	c.open++
	t := &transfer{Scheduler: l, uid: uid, class: c, share: s}
	t.queueLocked(&c.arriving)
	l.mu.Unlock()
	if err := t.await(ctx, &c.arriving, masterTimeout); err != nil {
		t.leave()
		return nil, err
	}
	return t, nil
}

// ensureSlot returns when the transfer has a place for its next piece. If other transfers wait to
// resume, it queues behind them, so that all transfers that have begun make progress.
func (l *transfer) ensureSlot(ctx context.Context) error {
	l.serialFor = max(0, l.serialFor-1)
	l.mu.Lock()
	if !l.hasSlot || len(l.class.resuming) > 0 {
		l.releaseLocked()
		l.queueLocked(&l.class.resuming)
	}
	l.mu.Unlock()
	return l.await(ctx, &l.class.resuming, resumeWait)
}

func (l *transfer) queueLocked(queue *[]*transfer) {
	l.granted = make(chan struct{})
	*queue = append(*queue, l)
	l.dispatchLocked()
}

// await returns when the transfer has a place. After an error it has left the queue.
func (l *transfer) await(ctx context.Context, queue *[]*transfer, limit time.Duration) error {
	select {
	case <-l.granted:
	default:
		select {
		case <-l.granted:
		case <-time.After(limit):
		case <-ctx.Done():
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hasSlot {
		if !l.isDirect && l.class.direct < maxDirect {
			l.isDirect = true
			l.class.direct++
		}
		return nil
	}
	*queue = slices.DeleteFunc(*queue, func(t *transfer) bool { return t == l })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w: the request has waited %v behind %d active transfers, of which %d are those of user %d",
		ErrOverloaded, limit, l.class.slots, l.share.slots, l.uid)
}

// dispatchLocked gives the free places of the class to the transfers that wait for them.
func (l *transfer) dispatchLocked() {
	c := l.class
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
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *transfer) releaseLocked() {
	l.setPipelinedLocked(false)
	if l.hasSlot {
		l.hasSlot = false
		l.share.slots--
		l.class.slots--
	}
}

// idle gives up the place until the next keepPlace. The caller has dropped its pieces.
func (l *transfer) idle() {
	l.serialFor = maxPiecesPerUser
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked()
	l.dispatchLocked()
}

// leave ends the transfer.
func (l *transfer) leave() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked()
	if l.isDirect {
		l.class.direct--
	}
	l.class.open--
	if l.share.open--; l.share.open == 0 {
		delete(l.class.users, l.uid)
	}
	l.dispatchLocked()
}

// TransferCounts counts the transfers of a gateway by their state.
type TransferCounts struct {
	Active  int // have a place
	Idle    int // have given up their place, because their connection moves nothing
	Waiting int // for a place
}

// Counts returns the numbers of transfers.
func (l *Scheduler) Counts() TransferCounts {
	l.mu.Lock()
	defer l.mu.Unlock()
	active := l.small.slots + l.streams.slots
	waiting := len(l.small.resuming) + len(l.small.arriving) + len(l.streams.resuming) + len(l.streams.arriving)
	return TransferCounts{Active: active, Waiting: waiting, Idle: l.small.open + l.streams.open - active - waiting}
}

// Transfers returns how many have begun and not ended, and a channel that is closed when that may
// have changed.
func (l *Scheduler) Transfers() (n int, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.small.open - len(l.small.arriving) + l.streams.open - len(l.streams.arriving), l.changed
}

// tryPipeline reports whether the transfer may have many pieces under way now.
func (l *transfer) tryPipeline() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.setPipelinedLocked(l.serialFor == 0 && l.share.slots <= guaranteedSlots && (l.isPipelined || l.class.pipelined < maxPipelined))
	return l.isPipelined
}

func (l *transfer) setPipelinedLocked(pipelined bool) {
	switch {
	case pipelined && !l.isPipelined:
		l.class.pipelined++
	case !pipelined && l.isPipelined:
		l.class.pipelined--
	}
	l.isPipelined = pipelined
}

// doIO runs a call that moves a piece from or to the cluster, when it is the user's turn. A
// transfer that waits for its own user's slow line takes no turn away from the others, and one that
// waits for chunkservers that are away does not for long.
func (l *transfer) doIO(ctx context.Context, move func() error) error {
	select {
	case l.share.inFlight <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	release := sync.OnceFunc(func() { <-l.share.inFlight })
	defer release()
	defer time.AfterFunc(maxPieceHold, release).Stop()
	return move()
}
