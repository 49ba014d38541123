package masters

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/internal/fake"
	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// listener records the events that it receives, without consecutive duplicates.
type listener struct {
	Cache
	mu   sync.Mutex
	told []string
}

func (l *listener) note(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.told) == 0 || l.told[len(l.told)-1] != what {
		l.told = append(l.told, what)
	}
}

// take returns and clears the recorded events.
func (l *listener) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts := l.told
	l.told = nil
	return counts
}

func (l *listener) Await(context.Context, Barrier, ...dfs.InodeID) error  { return nil }
func (l *listener) ForgetCopies()                                         {}
func (l *listener) NearQuota([]dfs.InodeID)                               {}
func (l *listener) AwaitUnlocks(context.Context, dfs.InodeID) error       { return nil }
func (l *listener) Began(boottime.Instant)                                { l.note("began") }
func (l *listener) Lost()                                                 { l.note("lost") }
func (l *listener) Trusted(boottime.Instant) bool                         { l.note("trusted"); return true }
func (l *listener) Revoked([]*dfsv1.BehindRight)                          {}
func (l *listener) Trust() (uint64, bool)                                 { return 0, false }
func (l *listener) Distrust()                                             { l.note("distrust") }
func (l *listener) Named(...dfs.InodeID) []dfs.InodeID                    { return nil }
func (l *listener) UsedSince(boottime.Instant) bool                       { return true }
func (l *listener) Resumed(_ boottime.Instant, _, _ []*dfsv1.BehindRight) { l.note("resumed") }
func (l *listener) Begin(func(*dfsv1.BehindRight)) []*dfsv1.BehindRight {
	l.note("begin")
	return nil
}

// A session outlives its streams: when one breaks, the next continues with the same grants. Only
// the end of the session revokes them.
func TestStreamsOfASession(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, l := fake.Start(t, 0), &listener{}
		m := connTo(b)
		m.Attach(l, l)
		defer m.Close()
		expect := func(when string, want ...string) {
			t.Helper()
			time.Sleep(10 * time.Second)
			if got := l.take(); !slices.Equal(got, want) {
				t.Errorf("%s: %v, want %v", when, got, want)
			}
		}
		s, err := m.OpenSession(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		expect("at first", "began", "begin", "resumed", "trusted")
		b.Net.Kill("master")
		b.RestartMaster(t)
		expect("after the master's restart", "distrust", "begin", "resumed", "trusted")
		if m.Session() != s {
			t.Error("the session has ended with the stream")
		}
		b.ForgetSessions()
		expect("after the loss of the session", "distrust", "lost", "began", "begin", "resumed", "trusted")
		m.Stop()
		m.End(t.Context())
		if got := l.take(); !slices.Equal(got, []string{"distrust"}) {
			t.Errorf("at the end: %v", got)
		}
	})
}

func connTo(b *fake.Cluster) *Conn {
	return New(Config{
		Addrs: []string{fake.MasterAddr}, Pool: rpc.NewPool(b.Net.Host("client"), rpc.PoolOptions{}),
		Boot: boottime.New(nil), Logger: hclog.NewNullLogger(),
		OpTimeout: time.Minute, CallTimeout: time.Second,
	})
}

// renewals counts how often the trust in the cache is renewed.
type renewals struct {
	listener
	n atomic.Int64
}

func (r *renewals) Trusted(boottime.Instant) bool { r.n.Add(1); return true }

func TestRenewalsFollowTheLeadersRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, r := fake.Start(t, 0), &renewals{}
		m := connTo(b)
		m.Attach(r, r)
		defer m.Close()
		if _, err := m.OpenSession(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, every := range []time.Duration{dfs.CacheRenew, dfs.SlowCacheRenew, dfs.CacheRenew} {
			b.ManySessions.Store(every == dfs.SlowCacheRenew)
			time.Sleep(5*time.Second + time.Millisecond)
			r.n.Store(0)
			time.Sleep(10 * time.Second)
			if got, want := r.n.Load(), int64(10*time.Second/every); got != want {
				t.Errorf("%d renewals in 10 s, want %d", got, want)
			}
		}
		m.Stop()
		m.End(t.Context())
	})
}
