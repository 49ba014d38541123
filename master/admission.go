package master

import (
	"context"
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each member has a number of turns, and a call takes one until it is answered: one that makes a
// thousand calls at a time has most of them wait at its own connection, and not before those of
// others. A call that takes very long waits for something, perhaps for another call: it goes on
// without its turn.
const (
	// slotsPerMember are few, because another's call waits for as many: beside 1,000 callers of mkdir(2)
	// one takes 3 times as long as alone, with 32 turns 8 times.
	slotsPerMember = 8
	maxSlotTime    = 100 * time.Millisecond
	// burstSlots are more turns, for a member besides whom nobody has called for aloneAfter: more
	// calls share each sync of the log.
	burstSlots = 248
	burstAfter = 5 * time.Second
)

// limiter has the turns of all members.
type limiter struct {
	burst chan struct{} // has a token for each of turnsAlone that is taken

	mu      sync.Mutex
	members map[string]*memberSlots // guarded by mu: those that have calls under way
	latest  string                  // guarded by mu: who has called last
	called  time.Time               // guarded by mu: when that was
	others  time.Time               // guarded by mu: when anybody else has
}

type memberSlots struct {
	taken chan struct{} // has a token for each
	calls int           // guarded by turns.mu: that have a turn, or wait for one
}

func newLimiter() *limiter {
	return &limiter{burst: make(chan struct{}, burstSlots), members: map[string]*memberSlots{}}
}

// acquire waits for a turn; over ends it.
func (t *limiter) acquire(ctx context.Context, method string) (over func(), err error) {
	if v := peerOf(ctx); needsSlot(v, method) {
		return t.acquireAs(ctx, v.Member)
	}
	return func() {}, nil
}

// needsSlot reports whether a call does. Where nobody is told apart, nobody waits; nor do
// chunkservers, for which clients wait, and calls that are made to wait. The calls that a gateway
// at rest makes every few seconds would see to it that no member is ever alone.
func needsSlot(v *auth.Visitor, method string) bool {
	if v == nil || v.Plain || v.Identity.Role == auth.Chunkserver {
		return false
	}
	switch method {
	case dfsv1.Master_AwaitLock_FullMethodName, dfsv1.Master_Watch_FullMethodName:
		return false
	case dfsv1.Master_KeepKeys_FullMethodName, dfsv1.Master_ClusterReport_FullMethodName, dfsv1.Master_ListMasters_FullMethodName:
		return !v.Users.Gateway
	}
	return true
}

func (t *limiter) acquireAs(ctx context.Context, member string) (over func(), err error) {
	m, more := t.join(member)
	taken := m.taken
	select {
	case m.taken <- struct{}{}:
	case more <- struct{}{}:
		taken = more
	case <-ctx.Done():
		t.leave(member, m)
		return nil, dfserr.Errorf(ctx.Err(), "wait for a turn")
	}
	end := sync.OnceFunc(func() {
		<-taken
		t.leave(member, m)
	})
	late := time.AfterFunc(maxSlotTime, end)
	return func() {
		late.Stop()
		end()
	}, nil
}

// join returns a member's turns, and those that it may take besides; nil: none.
func (t *limiter) join(member string) (m *memberSlots, more chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m = t.members[member]; m == nil {
		m = &memberSlots{taken: make(chan struct{}, slotsPerMember)}
		t.members[member] = m
	}
	m.calls++
	if t.latest != member {
		t.latest, t.others = member, t.called
	}
	t.called = time.Now()
	if t.called.Sub(t.others) > burstAfter {
		more = t.burst
	}
	return m, more
}

func (t *limiter) leave(member string, m *memberSlots) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m.calls--; m.calls == 0 {
		delete(t.members, member)
	}
}
