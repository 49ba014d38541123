package rpc

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// pingedServer is a fake server with the given latency. A negative latency means that it never
// answers.
type pingedServer struct{ takes atomic.Int64 }

func (a *pingedServer) greet(ctx context.Context, _ dfs.ServerID) error {
	for begun := time.Now(); ; {
		if takes := time.Duration(a.takes.Load()); takes >= 0 && time.Since(begun) >= takes {
			return dfserr.Errorf(dfserr.ErrInvalid, "chunk 0")
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// stoppedAfter returns how long it takes until the server counts as stopped, waiting at most limit.
func stoppedAfter(v *FailureDetector, limit time.Duration) time.Duration {
	begun := time.Now()
	for time.Since(begun) < limit && !v.Stopped(1) {
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(begun)
}

func TestFailureDetector(t *testing.T) {
	for name, x := range map[string]struct {
		before, takes time.Duration // latency in the first ten seconds, and afterwards
		least, most   time.Duration // until the server counts as stopped; 0: it does not in a minute
	}{
		"frozen":               {0, -1, dfs.SilentAfter, dfs.SilentAfter + maxPingPause + 200*time.Millisecond},
		"quick":                {0, 0, 0, 0},
		"slow":                 {0, 900 * time.Millisecond, 0, 0},
		"slower than one may":  {0, 5 * time.Second, dfs.SilentAfter, dfs.SilentAfter + maxPingPause + 200*time.Millisecond},
		"slow, then frozen":    {500 * time.Millisecond, -1, 3 * dfs.SilentAfter / 4, 3 * dfs.SilentAfter},
		"slow, and then worse": {500 * time.Millisecond, 1500 * time.Millisecond, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				a := &pingedServer{}
				v := NewFailureDetector(a.greet)
				defer v.Close()
				a.takes.Store(int64(x.before))
				if took := stoppedAfter(v, 10*time.Second); took < 10*time.Second {
					t.Fatalf("stopped after %v while it answered", took)
				}
				a.takes.Store(int64(x.takes))
				switch took := stoppedAfter(v, time.Minute); {
				case x.most == 0 && took < time.Minute:
					t.Errorf("stopped after %v", took)
				case x.most != 0 && (took < x.least || took > x.most):
					t.Errorf("stopped after %v, want %v to %v", took, x.least, x.most)
				}
			})
		})
	}
}

// TestFailureDetectorHears: any message from a server is a sign of life, and a server that is heard
// again is no longer avoided.
func TestFailureDetectorHears(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := &pingedServer{}
		v := NewFailureDetector(a.greet)
		defer v.Close()
		a.takes.Store(-1)
		for range 100 {
			if v.Stopped(1) {
				t.Fatal("a server that acknowledges counts as stopped")
			}
			time.Sleep(100 * time.Millisecond)
			v.Heard(1)
		}
		if v.Avoid(1) {
			t.Error("a server that was heard just now is avoided")
		}
		time.Sleep(dfs.ReadLateAfter + 50*time.Millisecond)
		if !v.Avoid(1) || !v.Late(1) {
			t.Error("a silent server is not avoided")
		}
		time.Sleep(30 * time.Second) // no caller waits for it meanwhile
		if !v.Avoid(1) {
			t.Error("a silent server was forgotten")
		}
		a.takes.Store(0)
		time.Sleep(100 * time.Millisecond)
		if v.Avoid(1) {
			t.Error("a server that answers again is avoided")
		}
		time.Sleep(10 * time.Second)
		if n := v.busy.Load(); n != 0 {
			t.Errorf("%d servers are watched that nobody waits for", n)
		}
	})
}

// slowConn is a connection whose calls take a while.
type slowConn struct {
	grpc.ClientConnInterface
	takes time.Duration
}

func (c slowConn) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(c.takes):
		return nil
	}
}

// TestFailureDetectorCalls: calls end when their server has stopped, and only then.
func TestFailureDetectorCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := &pingedServer{}
		v := NewFailureDetector(a.greet)
		defer v.Close()
		call := func(ctx context.Context, takes time.Duration) error {
			return v.Over(slowConn{takes: takes}, 1).Invoke(ctx, "method", nil, nil)
		}
		wait := func(d time.Duration) func(context.Context) error {
			return func(ctx context.Context) error { return slowConn{takes: d}.Invoke(ctx, "method", nil, nil) }
		}
		if err := call(t.Context(), time.Minute); err != nil {
			t.Errorf("a long call to a server that answers: %v", err)
		}
		a.takes.Store(-1)
		begun := time.Now()
		err := call(t.Context(), time.Minute)
		if took := time.Since(begun); !IsSilent(err) || !errors.Is(err, dfserr.ErrUnavailable) || took > dfs.AskAfter+dfs.SilentAfter+100*time.Millisecond {
			t.Errorf("a call to a frozen server: %v after %v", err, took)
		}
		begun = time.Now()
		if err := v.Try(t.Context(), 1, wait(time.Minute)); !IsSilent(err) || time.Since(begun) > dfs.ReaderStall {
			t.Errorf("a call that another server could take: %v after %v", err, time.Since(begun))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if err := call(ctx, time.Minute); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the caller's own deadline: %v", err)
		}
	})
}

// TestStallBudget: a writer's timeouts add up to three seconds.
func TestStallBudget(t *testing.T) {
	if dfs.WriterStall != 3*time.Second || dfs.ReaderStall != 200*time.Millisecond {
		t.Errorf("writers may be held up for %v, readers for %v", dfs.WriterStall, dfs.ReaderStall)
	}
}
