package door

import (
	"context"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A transfer moves a file in pieces. It always has one piece of memory; only while its user has few
// transfers does it get a wide lane, with many pieces under way. Each user has the same number of
// pieces at the cluster at a time, so that many transfers get no more of it than one.
const (
	pieceBytes    = 512 * dfs.KiB
	piecesOfUser  = 16  // at the cluster at a time, and under way in a wide lane
	wideLanes     = 12  // of a gateway
	fewTransfers  = 4   // a user with no more gets wide lanes, and never waits for room
	userTransfers = 256 // further ones wait
	allTransfers  = 512
	userWaiting   = 1024 // further ones are refused
	longestTurn   = time.Second
)

type piece = [pieceBytes]byte

// Lanes move the bytes of all transfers of a gateway within a bounded amount of memory, of which
// each user gets a share. They are safe for concurrent use.
type Lanes struct {
	pieces sync.Pool

	mu      sync.Mutex
	users   map[uint32]*share // guarded by mu: those with transfers
	all     int               // guarded by mu: transfers
	wide    int               // guarded by mu: of them
	changed chan struct{}     // guarded by mu: closed when a transfer begins or ends
}

// share is what one user has.
type share struct {
	transfers, waiting int           // guarded by Lanes.mu
	atCluster          chan struct{} // an element for each piece
}

// NewLanes returns the lanes of a gateway.
func NewLanes() *Lanes {
	return &Lanes{pieces: sync.Pool{New: func() any { return new(piece) }}, users: map[uint32]*share{}, changed: make(chan struct{})}
}

// lane is the room of one transfer.
type lane struct {
	*Lanes
	uid    uint32
	share  *share
	isWide bool
}

// enter waits until there is room for a further transfer of a user.
func (l *Lanes) enter(ctx context.Context, uid uint32) (*lane, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.users[uid]
	if s == nil {
		s = &share{atCluster: make(chan struct{}, piecesOfUser)}
		l.users[uid] = s
	}
	if s.waiting >= userWaiting {
		return nil, dfserr.Errorf(dfserr.ErrBusy, "user %d has %d transfers at this gateway, and %d that wait", uid, s.transfers, s.waiting)
	}
	s.waiting++
	for s.transfers >= fewTransfers && (s.transfers >= userTransfers || l.all >= allTransfers) && ctx.Err() == nil {
		changed := l.changed
		l.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	if s.waiting--; ctx.Err() != nil {
		l.forgetLocked(uid)
		return nil, context.Cause(ctx)
	}
	s.transfers++
	l.countLocked(1)
	return &lane{Lanes: l, uid: uid, share: s}, nil
}

func (l *Lanes) forgetLocked(uid uint32) {
	if s := l.users[uid]; s.transfers+s.waiting == 0 {
		delete(l.users, uid)
	}
}

// leave gives the room back.
func (l *lane) leave() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.setWideLocked(false)
	l.countLocked(-1)
	l.share.transfers--
	l.forgetLocked(l.uid)
}

func (l *Lanes) countLocked(more int) {
	l.all += more
	close(l.changed)
	l.changed = make(chan struct{})
}

// Transfers returns how many are under way, and a channel that is closed when that has changed.
func (l *Lanes) Transfers() (n int, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all, l.changed
}

// widen reports whether the transfer may have many pieces under way now.
func (l *lane) widen() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.setWideLocked(l.share.transfers <= fewTransfers && (l.isWide || l.wide < wideLanes))
	return l.isWide
}

func (l *lane) setWideLocked(wide bool) {
	switch {
	case wide && !l.isWide:
		l.wide++
	case !wide && l.isWide:
		l.wide--
	}
	l.isWide = wide
}

// atCluster runs a call that moves a piece from or to the cluster, when it is the user's turn. A
// transfer that waits for its own user's slow line takes no turn away from the others, and one that
// waits for chunkservers that are away does not for long.
func (l *lane) atCluster(ctx context.Context, move func() error) error {
	select {
	case l.share.atCluster <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	giveBack := sync.OnceFunc(func() { <-l.share.atCluster })
	defer giveBack()
	defer time.AfterFunc(longestTurn, giveBack).Stop()
	return move()
}
