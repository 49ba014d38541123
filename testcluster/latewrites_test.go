package testcluster

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
)

// A client's request may arrive after another client has taken over, because a switch or a paused
// machine delayed it. These tests simulate that with high latency to the chunkservers.

// late is a file that client a has written and locked, before its frames start to be delayed.
type late struct {
	t         *testing.T
	ctx       context.Context
	cl        *Cluster
	a, b      *client.Client
	fa, fb    *client.File
	arriveAt  time.Time // of what client a sends last
	cancel    context.CancelFunc
	underWay  sync.WaitGroup
	positions []int64
}

const lateText, ownText = "A, TOO LATE", "B's own    "

// lateScenario has client a write to the first and the last chunk of a file under a lock, with the
// bytes delayed by arriveAfter. Meanwhile pass transfers the lock to client b, which writes to the
// same offsets. b's writes must survive.
func lateScenario(t *testing.T, cfg Config, size int64, arriveAfter time.Duration, pass func(l *late)) {
	t.Helper()
	lateWrites(t, cfg, size, arriveAfter, pass, func(ctx context.Context, f *client.File) {
		_, err := f.Lock(ctx, client.ExclusiveLock)
		check(t, err)
	})
}

// lateWrites is lateScenario with another way to lock.
func lateWrites(t *testing.T, cfg Config, size int64, arriveAfter time.Duration, pass func(l *late), lock func(ctx context.Context, f *client.File)) {
	t.Helper()
	cfg.Chunkservers = 3
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		l := &late{t: t, ctx: ctx, cl: cl, positions: []int64{0, size - 100}}
		l.a, l.b = two(ctx, t, cl)
		l.fa = chunked(ctx, t, l.a, "/f", make([]byte, size))
		l.fb = reopened(ctx, t, l.b, "/f")
		lock(ctx, l.fa)
		for _, at := range l.positions { // so that client a has connections to all primaries
			_, err := l.fa.WriteAt([]byte("A, in time "), at)
			check(t, err)
		}
		l.begin(arriveAfter)
		pass(l)
		lock(ctx, l.fb)
		for _, at := range l.positions {
			_, err := l.fb.WriteAt([]byte(ownText), at)
			check(t, err)
		}
		check(t, l.fb.Sync(ctx))
		if !time.Now().Before(l.arriveAt) {
			t.Fatalf("the script is wrong: what client a has sent may have arrived %v ago", time.Since(l.arriveAt))
		}
		l.wantOwn("before the late bytes arrive")
		time.Sleep(time.Until(l.arriveAt) + 5*time.Second)
		l.wantOwn("after the late bytes have arrived")
		check(t, errors.Join(l.fb.Close(), l.b.Close()))
		l.giveUp()
		_ = l.a.Close() // its session may have ended
	})
}

// begin has client a start the delayed writes.
func (l *late) begin(after time.Duration) {
	for i := range l.cl.Chunkservers() {
		l.cl.Net.SetDelay(ClientHost(0), ChunkserverHost(i), after)
	}
	l.arriveAt = time.Now().Add(after)
	ctx, cancel := context.WithCancel(l.ctx)
	l.cancel = cancel
	for _, at := range l.positions {
		l.underWay.Go(func() {
			_, _ = l.fa.WithContext(ctx).WriteAt([]byte(lateText), at)
		})
	}
	time.Sleep(10 * time.Millisecond) // they have left
}

// giveUp cancels those writes, as killing the program would.
func (l *late) giveUp() {
	l.cancel()
	l.underWay.Wait()
}

// wantOwn checks that what client b has written is there, for itself and for others.
func (l *late) wantOwn(when string) {
	l.t.Helper()
	other := l.cl.dial(l.ctx, l.t)
	fresh, err := other.OpenFile(l.ctx, "/f", os.O_RDONLY, 0)
	check(l.t, err)
	for _, f := range []*client.File{l.fb, fresh} {
		for _, at := range l.positions {
			got := make([]byte, len(ownText))
			_, err := f.ReadAt(got, at)
			check(l.t, err)
			if string(got) != ownText {
				l.t.Errorf("%s, who has the lock reads %q at %d, and has written %q", when, got, at, ownText)
			}
		}
	}
	check(l.t, fresh.Close())
}

// TestLateWriteOfAFormerHolder: a write sent under a lock has no effect once another client holds
// the lock, however the lock was transferred.
func TestLateWriteOfAFormerHolder(t *testing.T) {
	suite.Long(t)
	const size = 3 * dfs.MinChunkSize
	cut := func(l *late) { l.cl.Net.Cut(MasterHost, ClientHost(0)) }
	t.Run("session expired", func(t *testing.T) {
		lateScenario(t, Config{}, size, 38*time.Second, cut)
	})
	t.Run("session expired, one chunk", func(t *testing.T) {
		lateScenario(t, Config{}, 100_000, 38*time.Second, cut)
	})
	t.Run("session expired after a change of masters", func(t *testing.T) {
		short := Config{Master: func(c *master.Config) { c.SessionTTL = 10 * time.Second }}
		lateScenario(t, short, size, 25*time.Second, func(l *late) {
			cut(l)
			time.Sleep(2 * time.Second)
			check(t, l.cl.KillMaster(l.ctx))
			check(t, l.cl.StartMaster(l.ctx))
		})
	})
	t.Run("session expired while no replica answers", func(t *testing.T) {
		lateScenario(t, Config{}, size, 39*time.Second, func(l *late) {
			cut(l)
			time.Sleep(25 * time.Second)
			for i := range 3 {
				check(t, l.cl.PauseChunkserver(l.ctx, i))
			}
			_, err := l.fb.Lock(l.ctx, client.ExclusiveLock)
			check(t, err)
			t.Logf("locked %v before the late bytes arrive", time.Until(l.arriveAt))
			for i := range 3 {
				check(t, l.cl.ResumeChunkserver(l.ctx, i))
			}
		})
	})
	t.Run("client closed", func(t *testing.T) {
		lateScenario(t, Config{}, size, 10*time.Second, func(l *late) {
			l.giveUp()
			check(t, l.a.Close())
		})
	})
	t.Run("client closed while it writes", func(t *testing.T) {
		lateScenario(t, Config{}, size, 10*time.Second, func(l *late) { check(t, l.a.Close()) })
	})
	t.Run("unlocked", func(t *testing.T) {
		lateScenario(t, Config{}, size, 10*time.Second, func(l *late) {
			l.giveUp()
			check(t, l.fa.Unlock(l.ctx))
		})
	})
	t.Run("file closed", func(t *testing.T) {
		lateScenario(t, Config{}, size, 10*time.Second, func(l *late) {
			l.giveUp()
			_ = l.fa.Close()
		})
	})
}

// TestLateWriteOfAFormerWriter: the same without locks, when the program that wrote has closed the
// file, or ended.
func TestLateWriteOfAFormerWriter(t *testing.T) {
	ends := map[string]func(l *late) error{
		"file closed":       func(l *late) error { return l.fa.Close() },
		"descriptor closed": func(l *late) error { return l.fa.LowLevel().Record(l.ctx, time.Now) }, // as a mount does it
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			lateWrites(t, Config{}, 3*dfs.MinChunkSize, 10*time.Second, func(l *late) {
				l.giveUp()
				_ = end(l) // it may report the write error
			}, func(context.Context, *client.File) {})
		})
	}
}

// TestLateWriteAfterATruncation: a late write does not restore data that another client has
// truncated.
func TestLateWriteAfterATruncation(t *testing.T) {
	const size = 3 * dfs.MinChunkSize
	for name, length := range map[string]int64{"within the chunk": size - 1000, "with its chunk": 1000} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				l := &late{t: t, ctx: ctx, cl: cl, positions: []int64{size - 100}}
				l.a, l.b = two(ctx, t, cl)
				l.fa = chunked(ctx, t, l.a, "/f", make([]byte, size))
				l.fb = reopened(ctx, t, l.b, "/f")
				l.begin(10 * time.Second)
				l.giveUp()
				check(t, l.fb.Truncate(ctx, length))
				if !time.Now().Before(l.arriveAt) {
					t.Fatal("the script is wrong: the late bytes may have arrived")
				}
				time.Sleep(15 * time.Second)
				info, err := l.b.Stat(ctx, "/f")
				check(t, err)
				if info.Size() != length {
					t.Errorf("the file was cut to %d bytes and has %d", length, info.Size())
				}
				check(t, l.fb.Truncate(ctx, size))
				got := make([]byte, len(lateText))
				_, err = l.fb.ReadAt(got, size-100)
				check(t, err)
				if string(got) == lateText {
					t.Error("what was cut off has come back")
				}
				_ = l.fa.Close()
				check(t, errors.Join(l.fb.Close(), l.a.Close(), l.b.Close()))
			})
		})
	}
}

// TestLateCallOfAFormerSession: a call that reaches the master after its session has ended does not
// affect a file that has since taken the name.
func TestLateCallOfAFormerSession(t *testing.T) {
	calls := map[string]func(ctx context.Context, c *client.Client) error{
		"remove":   func(ctx context.Context, c *client.Client) error { return c.Remove(ctx, "/f") },
		"rename":   func(ctx context.Context, c *client.Client) error { return c.Rename(ctx, "/f", "/g") },
		"truncate": func(ctx context.Context, c *client.Client) error { return c.Truncate(ctx, "/f", 0) },
		"replace": func(ctx context.Context, c *client.Client) error {
			return c.WriteFile(ctx, "/f", []byte(lateText), 0o644)
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				mustWriteFile(ctx, t, a, "/f", []byte("old"))
				cl.Net.SetDelay(ClientHost(0), MasterHost, 38*time.Second)
				short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
				defer cancel()
				if err := call(short, a); err == nil {
					t.Error("a call has ended before it can have arrived")
				}
				time.Sleep(34 * time.Second)
				check(t, b.Remove(ctx, "/f"))
				want := pattern(100_000, 1)
				mustWriteFile(ctx, t, b, "/f", want)
				time.Sleep(20 * time.Second)
				wantContent(ctx, t, b, "/f", want)
				cl.Net.SetDelay(ClientHost(0), MasterHost, 0)
				check(t, errors.Join(a.Close(), b.Close()))
			})
		})
	}
}

// TestLateStreamOfAFormerHolder: data that a BufferedWriter accepted under a lock reaches the file
// before another client gets the lock, or never.
func TestLateStreamOfAFormerHolder(t *testing.T) {
	suite.Long(t)
	passes := map[string]func(ctx, ended context.Context, cl *Cluster, f *client.File){
		"unlocked":            func(ctx, _ context.Context, _ *Cluster, f *client.File) { _ = f.Unlock(ctx) },
		"unlocked in a hurry": func(_, ended context.Context, _ *Cluster, f *client.File) { _ = f.Unlock(ended) },
		"closed in a hurry":   func(_, ended context.Context, _ *Cluster, f *client.File) { _ = f.WithContext(ended).Close() },
		"unlocked beside a Sync": func(ctx, _ context.Context, _ *Cluster, f *client.File) {
			go func() { _ = f.Sync(ctx) }()
			time.Sleep(time.Second)
			_ = f.Unlock(ctx)
		},
		"shared first": func(ctx, _ context.Context, _ *Cluster, f *client.File) {
			begun := time.Now()
			if _, err := f.Lock(ctx, client.SharedLock); err == nil && time.Since(begun) < time.Minute {
				t.Error("others may read before the frame has arrived")
			}
			_ = f.Unlock(ctx)
		},
		"session expired": func(_, _ context.Context, cl *Cluster, _ *client.File) {
			cl.Net.Cut(MasterHost, ClientHost(0))
			time.AfterFunc(time.Minute, func() { cl.Net.Heal(MasterHost, ClientHost(0)) })
		},
	}
	for name, pass := range passes {
		t.Run(name, func(t *testing.T) {
			patient := func(c *client.Config) { c.OpTimeout = 10 * time.Minute }
			inMemory(t, Config{Chunkservers: 3, Client: patient}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				l := &late{t: t, ctx: ctx, cl: cl, positions: []int64{0}}
				l.a, l.b = two(ctx, t, cl)
				l.fa = chunked(ctx, t, l.a, "/f", make([]byte, 2*dfs.FrameSize))
				l.fb = reopened(ctx, t, l.b, "/f")
				_, err := l.fa.Lock(ctx, client.ExclusiveLock)
				check(t, err)
				_, err = l.fa.WriteAt([]byte("A, in time "), 0)
				check(t, err)
				for i := range 3 {
					cl.Net.CutOneWay(ClientHost(0), ChunkserverHost(i))
					time.AfterFunc(time.Minute, func() { cl.Net.Heal(ClientHost(0), ChunkserverHost(i)) })
				}
				_, err = l.fa.Buffered().Write(pattern(dfs.FrameSize+1, 1)) // one frame leaves
				check(t, err)
				ended, end := context.WithCancel(ctx)
				end()
				pass(ctx, ended, cl, l.fa)
				_, err = l.fb.Lock(ctx, client.ExclusiveLock)
				check(t, err)
				_, err = l.fb.WriteAt([]byte(ownText), 0)
				check(t, err)
				time.Sleep(2 * time.Minute)
				l.wantOwn("in the end")
				check(t, errors.Join(l.fb.Close(), l.b.Close()))
				_ = l.a.Close() // its session may have ended
			})
		})
	}
}

// TestLateWriteThatNeverLeft: a write that was queued behind a failed one is not sent after it was
// cancelled, even though the master finally returns a configuration.
func TestLateWriteThatNeverLeft(t *testing.T) {
	var answer chan struct{}
	cfg := Config{Chunkservers: 3, Client: func(c *client.Config) { c.OpTimeout, c.CallTimeout = 10*time.Minute, 5*time.Minute }}
	cfg.Faults = func(_ context.Context, _, method string) rpc.Fault {
		if strings.HasSuffix(method, "/ReportFailure") {
			<-answer
		}
		return rpc.Fault{}
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		answer = make(chan struct{}) // of the bubble
		l := &late{t: t, ctx: ctx, cl: cl, positions: []int64{0, 50_000}}
		l.a, l.b = two(ctx, t, cl)
		l.fa = chunked(ctx, t, l.a, "/f", make([]byte, 100_000))
		l.fb = reopened(ctx, t, l.b, "/f")
		_, err := l.fa.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		for i := range 3 {
			check(t, cl.KillChunkserver(ctx, i))
		}
		doomed, cancel := context.WithCancel(ctx)
		l.cancel = cancel
		for _, at := range l.positions {
			l.underWay.Go(func() { _, _ = l.fa.WithContext(doomed).WriteAt([]byte(lateText), at) })
			time.Sleep(time.Second) // the first has failed by then
		}
		l.giveUp()
		for i := range 3 {
			check(t, cl.StartChunkserver(ctx, i))
		}
		check(t, l.fa.Unlock(ctx))
		_, err = l.fb.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		for _, at := range l.positions {
			_, err = l.fb.WriteAt([]byte(ownText), at)
			check(t, err)
		}
		close(answer)
		time.Sleep(time.Minute)
		l.wantOwn("in the end")
		check(t, errors.Join(l.fb.Close(), l.b.Close()))
		_ = l.a.Close() // it may report the write errors again
	})
}

// TestLateTruncationOfAFormerHolder: a truncation by inode, as a mount sends it, is not retried in
// the next session.
func TestLateTruncationOfAFormerHolder(t *testing.T) {
	patient := func(c *client.Config) { c.OpTimeout = 10 * time.Minute }
	inMemory(t, Config{Chunkservers: 3, Client: patient}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer b.Close()
		f := chunked(ctx, t, a, "/f", []byte("of a"))
		_, err := f.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		cl.Net.Cut(MasterHost, ClientHost(0))
		time.AfterFunc(time.Minute, func() { cl.Net.Heal(MasterHost, ClientHost(0)) })
		wantErr(t, "the cut", f.LowLevel().UnderLocks(ctx, func(ctx context.Context) error {
			_ = f.Sync(ctx) // a call that finds out about the session
			_, err := a.Inodes().Truncate(ctx, client.Caller{}, f.Inode(), 0, true)
			return err
		}), client.ErrLocksLost)
		time.Sleep(2 * time.Minute)
		if got, err := b.ReadFile(ctx, "/f"); err != nil || string(got) != "of a" {
			t.Errorf("%q, %v", got, err)
		}
		_ = a.Close() // its session has ended
	})
}

// TestLateChangeOfAFormerHolder: a program is killed while it changes the length of a file that it
// has locked. Nothing changes once another client holds the lock.
func TestLateChangeOfAFormerHolder(t *testing.T) {
	changes := map[string]struct {
		from string // the host whose traffic is delayed
		do   func(ctx context.Context, f *client.File) error
	}{
		// The master still asks chunkservers how long the file is.
		"truncate": {MasterHost, func(ctx context.Context, f *client.File) error { return f.Truncate(ctx, 10) }},
		"append": {ClientHost(0), func(ctx context.Context, f *client.File) error {
			_, err := f.Append(ctx, []byte(lateText))
			return err
		}},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				fa := chunked(ctx, t, a, "/f", make([]byte, 100_000))
				fb := reopened(ctx, t, b, "/f")
				_, err := fa.Lock(ctx, client.ExclusiveLock)
				check(t, err)
				_, err = fa.Append(ctx, []byte("A, in time"))
				check(t, err)
				for i := range 3 {
					cl.Net.SetDelay(change.from, ChunkserverHost(i), 500*time.Millisecond)
				}
				short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
				defer cancel()
				if change.do(short, fa) == nil {
					t.Error("the script is wrong: it was over at once")
				}
				check(t, fa.Unlock(ctx))
				_, err = fb.Lock(ctx, client.ExclusiveLock)
				check(t, err)
				before, err := fb.Stat()
				check(t, err)
				time.Sleep(10 * time.Second)
				after, err := fb.Stat()
				check(t, err)
				if before.Size() != after.Size() {
					t.Errorf("who has the lock finds %d bytes, and %d a moment later", before.Size(), after.Size())
				}
				check(t, errors.Join(fb.Close(), b.Close()))
				_ = fa.Close()
				check(t, a.Close())
			})
		})
	}
}
