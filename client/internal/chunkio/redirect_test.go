package chunkio_test

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/internal/async"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each mutation takes longer than OpTimeout to reach a primary that has been replaced.
func TestWriterLeavesSlowFormerPrimary(t *testing.T) {
	const arrival = 10 * time.Second
	run(t, chunkio.Config{OpTimeout: arrival / 2}, func(t *testing.T, b *bench) {
		w, old, began := b.x.NewWriter(b.loc()), b.Primary(b.chunk), time.Now()
		old.OnWrite = func(ctx context.Context, h *dfsv1.WriteHeader) error {
			_ = async.Sleep(ctx, time.Duration(1+h.GetOffset()>>16)*arrival)
			return dfserr.ErrNotPrimary
		}
		b.Reconfigure(b.chunk, b.Servers[(slices.Index(b.Servers, old)+1)%3])
		data := random(4 << 16)
		var pending []*chunkio.Pending
		for off := 0; off < len(data); off += 1 << 16 {
			p, err := w.Start(t.Context(), write(int64(off), data[off:off+1<<16]))
			if err != nil {
				t.Fatal(err)
			}
			pending = append(pending, p)
		}
		for _, p := range pending {
			if _, err := p.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took >= 2*arrival || !bytes.Equal(b.Bytes(b.chunk), data) {
			t.Errorf("the writes took %v, or left wrong bytes", took)
		}
	})
}

func TestEndlessRedirectsEndAWrite(t *testing.T) {
	run(t, chunkio.Config{OpTimeout: time.Minute}, func(t *testing.T, b *bench) {
		b.Primary(b.chunk).OnWrite = func(context.Context, *dfsv1.WriteHeader) error { return dfserr.ErrNotPrimary }
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		p, err := b.x.NewWriter(b.loc()).Start(ctx, write(0, random(10)))
		if err == nil {
			_, err = p.Wait(ctx)
		}
		if err == nil || ctx.Err() != nil {
			t.Errorf("the write has ended with %v", err)
		}
	})
}

// The former primary refuses the second mutation while the new one works on it.
func TestRedirectResendsOnce(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		w, old := b.x.NewWriter(b.loc()), b.Primary(b.chunk)
		next := b.Servers[(slices.Index(b.Servers, old)+1)%3]
		old.OnWrite = func(ctx context.Context, h *dfsv1.WriteHeader) error {
			_ = async.Sleep(ctx, time.Duration(1+h.GetOffset()>>16)*200*time.Millisecond)
			return dfserr.ErrNotPrimary
		}
		var attempts atomic.Int32
		next.OnWrite = func(ctx context.Context, _ *dfsv1.WriteHeader) error {
			attempts.Add(1)
			return async.Sleep(ctx, time.Second)
		}
		b.Reconfigure(b.chunk, next)
		for i := range int64(2) {
			if _, err := w.Start(t.Context(), write(i<<16, random(1<<16))); err != nil {
				t.Fatal(err)
			}
		}
		if time.Sleep(5 * time.Second); attempts.Load() != 2 {
			t.Errorf("the new primary has got %d attempts for two mutations", attempts.Load())
		}
	})
}

// A write failed without a retry if its primary died after the first attempt had used up OpTimeout.
func TestWriterOutlivesSlowPrimary(t *testing.T) {
	const timeout = 5 * time.Second
	run(t, chunkio.Config{OpTimeout: timeout}, func(t *testing.T, b *bench) {
		w, old, data := b.x.NewWriter(b.loc()), b.Primary(b.chunk), random(1000)
		old.OnWrite = func(ctx context.Context, _ *dfsv1.WriteHeader) error { return async.Sleep(ctx, time.Hour) }
		p, err := w.Start(t.Context(), write(0, data))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * timeout)
		b.Net.Kill(old.Host)
		if _, err := p.Wait(t.Context()); err != nil || !bytes.Equal(b.Bytes(b.chunk), data) {
			t.Errorf("the write has failed, or left wrong bytes: %v", err)
		}
	})
}

func TestWriterLearnsOfNewPrimaryWhileItWaits(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		w, old, data := b.x.NewWriter(b.loc()), b.Primary(b.chunk), random(1000)
		old.OnWrite = func(ctx context.Context, _ *dfsv1.WriteHeader) error { return async.Sleep(ctx, time.Hour) }
		time.AfterFunc(12*time.Second, func() { b.Reconfigure(b.chunk, b.Servers[(slices.Index(b.Servers, old)+1)%3]) })
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if _, err := w.Do(ctx, write(0, data)); err != nil || !bytes.Equal(b.Bytes(b.chunk), data) {
			t.Errorf("the write has failed, or left wrong bytes: %v", err)
		}
	})
}

func TestSlowSyncEndsOnlyForANewPrimary(t *testing.T) {
	const takes = 12 * time.Second
	for _, replaced := range []bool{false, true} {
		run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
			b.fill(t, 100)
			old, began := b.Primary(b.chunk), time.Now()
			old.OnSync = func(*dfsv1.SyncRequest) error { return async.Sleep(t.Context(), takes) }
			if replaced {
				time.AfterFunc(time.Second, func() { b.Reconfigure(b.chunk, b.Servers[(slices.Index(b.Servers, old)+1)%3]) })
			}
			err := b.x.Sync(t.Context(), b.loc())
			if took := time.Since(began); err != nil || took < takes != replaced || (b.Primary(b.chunk) != old) != replaced {
				t.Errorf("replaced: %v; the sync has taken %v: %v", replaced, took, err)
			}
		})
	}
}
