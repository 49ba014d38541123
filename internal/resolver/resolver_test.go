package resolver

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
)

// follows is the answer of a follower that knows masters a, b and c.
func follows(leader string) error {
	return dfserr.Redirected(dfserr.ErrNotLeader, dfserr.Redirect{Masters: []string{"a", "b", "c"}, Leader: leader})
}

func TestTry(t *testing.T) {
	for _, c := range []struct {
		name    string
		seeds   string
		answers map[string]error // missing: it leads
		asked   string
		want    error
		says    string
	}{
		{name: "the seed leads", seeds: "a", asked: "a"},
		{name: "a redirect to an unknown master", seeds: "a", answers: map[string]error{"a": follows("c")}, asked: "a c"},
		{name: "a follower of an earlier release", seeds: "a", answers: map[string]error{"a": follows(""), "b": follows("")}, asked: "a b c"},
		{name: "a redirect to a dead leader", seeds: "b", answers: map[string]error{"b": follows("a"), "a": dfserr.ErrRefused}, asked: "b a c"},
		{name: "the leader's refusal is final", seeds: "a b", answers: map[string]error{"a": dfserr.ErrExist}, asked: "a", want: dfserr.ErrExist},
		{
			name: "one of three", seeds: "a b", answers: map[string]error{"a": dfserr.ErrRefused, "b": follows(""), "c": dfserr.ErrUnavailable}, asked: "a b c",
			want: dfserr.ErrNotLeader, says: "Reachable, but not the leader: b. Unreachable: a, c. A quorum needs two",
		},
		{
			name: "cut off from the leader", seeds: "a", answers: map[string]error{"a": follows("c"), "b": follows("c"), "c": dfserr.ErrUnavailable}, asked: "a c b",
			want: dfserr.ErrNotLeader, says: "The others follow c",
		},
		{name: "all refuse", seeds: "a b", answers: map[string]error{"a": dfserr.ErrRefused, "b": dfserr.ErrRefused}, asked: "a b", want: dfserr.ErrRefused, says: "tried a, b"},
		{name: "one refuses and one times out", seeds: "a b", answers: map[string]error{"a": context.DeadlineExceeded, "b": dfserr.ErrRefused}, asked: "a b", want: dfserr.ErrUnavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var asked []string
				err := New(Config{Seeds: strings.Fields(c.seeds)}).Try(t.Context(), func(_ context.Context, addr string) error {
					asked = append(asked, addr)
					return c.answers[addr]
				})
				if strings.Join(asked, " ") != c.asked || dfserr.Sentinel(err) != c.want || err != nil && !strings.Contains(err.Error(), c.says) {
					t.Errorf("asked %v, error %v; want %s, %v with %q", asked, err, c.asked, c.want, c.says)
				}
			})
		})
	}
}

// A follower that names a dead leader for ever must not hide the new one.
func TestStaleRedirect(t *testing.T) {
	r := New(Config{Seeds: []string{"a", "b", "c"}})
	answers := map[string]error{"a": dfserr.ErrRefused, "b": follows("a")}
	for range 4 {
		if c := r.Choose(); answers[c.Addr()] != nil {
			r.Failed(c, answers[c.Addr()])
		}
	}
	if got := r.Choose().Addr(); got != "c" {
		t.Errorf("the choice is %s", got)
	}
}

// Callers that fail at the same master move the choice once between them.
func TestConcurrentFailures(t *testing.T) {
	r := New(Config{Seeds: []string{"a", "b", "c"}})
	c := r.Choose()
	r.Failed(c, dfserr.ErrRefused)
	r.Failed(c, dfserr.ErrRefused)
	if got := r.Choose().Addr(); got != "b" {
		t.Errorf("the choice is %s", got)
	}
}

func TestLearn(t *testing.T) {
	var saved [][]string
	r := New(Config{Seeds: []string{"seed"}, Saved: []string{"old", "a"}, Save: func(addrs []string) { saved = append(saved, addrs) }})
	r.Learn(nil)
	r.Learn([]string{"a", "b"})
	r.Learn([]string{"a", "b"})
	if got := r.Addrs(); !slices.Equal(got, []string{"a", "b", "seed"}) || len(saved) != 1 {
		t.Errorf("addresses %v, saved %v", got, saved)
	}
}

// A master whose machine is off is given up long before the call's own timeout.
func TestSilentMaster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		net := memnet.New()
		for host, state := range map[string]error{"off": nil, "follower": dfserr.ErrNotLeader, "leader": nil} {
			lis, err := net.Host(host).Listen(t.Context(), host+":1")
			if err != nil {
				t.Fatal(err)
			}
			s := rpc.NewServer(rpc.ServerOptions{})
			rpc.RegisterHealth(s, func() error { return state })
			go func() { _ = s.Serve(lis) }() // it ends with Stop
			defer s.Stop()
		}
		net.Pause("off")
		defer net.Resume("off")
		pool := rpc.NewPool(net.Host("client"), rpc.PoolOptions{})
		defer pool.Close()
		for _, c := range []struct {
			seeds  []string
			within time.Duration
		}{
			{[]string{"off:1", "follower:1", "leader:1"}, 300 * time.Millisecond},
			{[]string{"off:1", "follower:1"}, 1500 * time.Millisecond},
		} {
			began := time.Now()
			err := New(Config{Seeds: c.seeds, Pool: pool}).Try(t.Context(), func(ctx context.Context, addr string) error {
				switch addr {
				case "off:1":
					<-ctx.Done()
					return ctx.Err()
				case "follower:1":
					return dfserr.Redirected(dfserr.ErrNotLeader, dfserr.Redirect{Masters: []string{"leader:1"}, Leader: "leader:1"})
				}
				return dfserr.ErrExist
			})
			if took := time.Since(began); !errors.Is(err, dfserr.ErrExist) || took > c.within {
				t.Errorf("%v: %v after %v", c.seeds, err, took)
			}
		}
	})
}
