package calllimit

import (
	"context"
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/method"
	"dfs/master/internal/access/pki"
)

const (
	// slotsPerMember is small, because another member's call waits behind that many. Next to 1,000
	// callers of mkdir(2), a call takes 3 times as long as on an idle master; with 32 slots, 8
	// times.
	slotsPerMember = 8
	maxSlotTime    = 100 * time.Millisecond
	// burstSlots are additional slots for a member that has been the only caller for burstAfter.
	// They let more calls share each sync of the log.
	burstSlots = 248
	burstAfter = 5 * time.Second
)

// Limiter holds the admission slots of all members.
type Limiter struct {
	burst chan struct{} // semaphore of the burstSlots

	mu      sync.Mutex
	members map[string]*memberSlots // guarded by mu: members with calls in progress
	latest  string                  // guarded by mu: the member that called last
	called  time.Time               // guarded by mu: when it called
	others  time.Time               // guarded by mu: when any other member last called
}

type memberSlots struct {
	taken chan struct{} // semaphore of the member's slots
	calls int           // guarded by limiter.mu: calls that hold or await a slot
}

// NewLimiter returns a Limiter without calls in progress.
func NewLimiter() *Limiter {
	return &Limiter{burst: make(chan struct{}, burstSlots), members: map[string]*memberSlots{}}
}

// Acquire waits for a slot. over releases it, and may be called repeatedly.
func (l *Limiter) Acquire(ctx context.Context, name string) (over func(), err error) {
	if v := pki.PeerOf(ctx); needsSlot(v, name) {
		return l.acquireAs(ctx, v.Member)
	}
	return func() {}, nil
}

// needsSlot reports whether a call is subject to admission control. Exempt are peers without an
// identity, chunkservers (clients wait for them) and long polls. So are the periodic calls of
// followers and idle gateways, which would otherwise keep any member from getting burstSlots.
func needsSlot(v *auth.Peer, name string) bool {
	if v == nil || v.Plain || v.Identity.Role == auth.Chunkserver {
		return false
	}
	slot := method.SlotOf(name)
	return slot == method.TakesSlot || slot == method.GatewayPoll && !v.Users.Gateway
}

func (l *Limiter) acquireAs(ctx context.Context, member string) (over func(), err error) {
	m, more := l.join(member)
	taken := m.taken
	select {
	case m.taken <- struct{}{}:
	case more <- struct{}{}:
		taken = more
	case <-ctx.Done():
		l.leave(member, m)
		return nil, dfserr.Errorf(ctx.Err(), "wait for an admission slot")
	}
	end := sync.OnceFunc(func() {
		<-taken
		l.leave(member, m)
	})
	late := time.AfterFunc(maxSlotTime, end)
	return func() {
		late.Stop()
		end()
	}, nil
}

// join returns a member's slots, and the burst slots if it may use them.
func (l *Limiter) join(member string) (m *memberSlots, more chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m = l.members[member]; m == nil {
		m = &memberSlots{taken: make(chan struct{}, slotsPerMember)}
		l.members[member] = m
	}
	m.calls++
	if l.latest != member {
		l.latest, l.others = member, l.called
	}
	l.called = time.Now()
	if l.called.Sub(l.others) > burstAfter {
		more = l.burst
	}
	return m, more
}

func (l *Limiter) leave(member string, m *memberSlots) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m.calls--; m.calls == 0 {
		delete(l.members, member)
	}
}
