package testcluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// TestWriteNow: a write is accepted at once if it need not wait. Otherwise it has no effect.
func TestWriteNow(t *testing.T) {
	withCaches(t, func(w *cached) {
		f := w.openDelegated()
		now := func(what string, value byte, off int64, want bool) {
			t.Helper()
			begun := time.Now()
			if got, outcome := f.LowLevel().TryWriteBackAt(bytes.Repeat([]byte{value}, 1000), off); got != want || outcome != nil {
				t.Errorf("%s: taken %v, to be waited for %v", what, got, outcome != nil)
			}
			if took := time.Since(begun); took > 0 {
				t.Errorf("%s: it took %v", what, took)
			}
		}
		w.withholdAcks()
		now("one that nothing keeps", '1', 0, true)
		now("one over another on its way", '2', 500, false)
		now("one beside it", '3', 1000, true)
		now("one that makes the file longer", '4', 100_000, true)
		w.healIn(time.Second)
		w.wantBytes(w.b, '1', 0, 1000)
		w.wantBytes(w.b, '3', 1000, 1000)
		w.wantBytes(w.b, '4', 100_000, 1000)

		w.must(f.LowLevel().Flush(w.ctx))
		now("one while another has looked at the file", '5', 0, false)
		w.wantBytes(w.b, '1', 0, 1000)
		w.must(f.Close())
		now("one to a closed file", '6', 0, false)

		var err error
		f, _, err = w.a.OpenFile(w.ctx, nobody, w.file, true, false)
		w.must(err)
		now("one through a handle for reading", '7', 0, false)
		w.must(f.Close())
	})
}

// suspends is a machine that, once armed, is suspended for a minute after a write has been sent,
// just before the client decides whether it may return without waiting.
type suspends struct{ armed, done atomic.Bool }

func (s *suspends) suspended() time.Duration {
	if s.armed.Load() && !s.done.Load() {
		pcs := make([]uintptr, 32)
		frames := runtime.CallersFrames(pcs[:runtime.Callers(1, pcs)])
		for more := true; more; {
			var f runtime.Frame
			f, more = frames.Next()
			if strings.HasSuffix(f.Function, "(*Write).Accept") {
				s.done.Store(true)
			}
		}
	}
	if s.done.Load() {
		return time.Minute
	}
	return 0
}

// TestWriteNowInDoubt: if a write was sent but may not complete in the background, the client waits
// for it. It does not repeat it over what another client has written in between.
func TestWriteNowInDoubt(t *testing.T) {
	var s suspends
	clients := 0
	cfg := Config{Client: func(c *client.Config) {
		c.CacheNames, c.OpTimeout = true, 5*time.Minute
		if clients++; clients == 1 {
			c.Suspended = s.suspended
		}
	}}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		a, err := cl.Client(ctx, "a")
		must(err)
		defer a.Close()
		b, err := cl.Client(ctx, "b")
		must(err)
		defer b.Close()
		made, err := a.Inodes().Make(ctx, nobody, dfs.RootInode, []byte("f"), client.NewNode{Mode: 0o100644})
		must(err)
		f, _, err := a.Inodes().OpenFile(ctx, nobody, made.Inode, false, true)
		must(err)
		_, err = f.LowLevel().WriteBackAt(bytes.Repeat([]byte{'0'}, 100_000), 0)
		must(err)
		must(f.LowLevel().Flush(ctx))

		wrote, theirs := bytes.Repeat([]byte{'1'}, 1000), bytes.Repeat([]byte{'2'}, 1000)
		s.armed.Store(true)
		taken, outcome := f.LowLevel().TryWriteBackAt(wrote, 0)
		if !taken || outcome == nil || !s.done.Load() {
			t.Fatalf("taken %v, to be waited for %v, sent %v", taken, outcome != nil, s.done.Load())
		}
		outcomeErr := outcome(ctx)
		g, _, err := b.Inodes().OpenFile(ctx, nobody, made.Inode, true, true)
		must(err)
		got := make([]byte, 1000)
		if _, err := g.ReadAt(got, 0); err != nil && err != io.EOF {
			t.Fatal(err)
		}
		if there := bytes.Equal(got, wrote); !there && outcomeErr == nil {
			t.Errorf("the write has succeeded, and another client reads %q", got[0])
		}
		_, err = g.WriteAt(theirs, 0)
		must(err)
		must(g.Close())
		_ = f.Close()
		g, _, err = b.Inodes().OpenFile(ctx, nobody, made.Inode, true, false)
		must(err)
		if _, err := g.ReadAt(got, 0); err != nil && err != io.EOF {
			t.Fatal(err)
		}
		if !bytes.Equal(got, theirs) {
			t.Errorf("at the end there is %q, after another had written %q", got[0], theirs[0])
		}
		must(g.Close())
	})
}

// A read at the end found the length of a write that was still on its way, and took it for a hole.
func TestReadDuringAWriteBack(t *testing.T) {
	for range 6 { // The reader must choose a replica that the write has not reached.
		readDuringAWriteBack(t)
	}
}

func readDuringAWriteBack(t *testing.T) {
	cfg := Config{Client: func(c *client.Config) { c.CacheNames = true }}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const first = 20_000
		c, data := cl.dial(ctx, t), pattern(300_000, 1)
		made, err := c.Inodes().Make(ctx, nobody, dfs.RootInode, []byte("f"), client.NewNode{Mode: 0o100644})
		check(t, err)
		f, _, err := c.Inodes().OpenFile(ctx, nobody, made.Inode, true, true)
		check(t, err)
		defer f.Close()
		check(t, errors.Join(second(f.LowLevel().WriteBackAt(data[:first], 0)), f.LowLevel().Flush(ctx), second(c.Inodes().GetAttr(ctx, made.Inode))))
		for i := range 3 {
			cl.Net.SetRate(ChunkserverHost(i), dfs.MiB)
		}
		wrote, got := make(chan error), make([]byte, len(data))
		time.AfterFunc(time.Millisecond, func() { wrote <- second(f.LowLevel().WriteBackAt(data[first:], first)) })
		if n, err := f.ReadAt(got, 0); n < first || !bytes.Equal(got[:n], data[:n]) {
			t.Errorf("the read returns %d wrong bytes (%v)", n, err)
		}
		check(t, <-wrote)
	})
}
