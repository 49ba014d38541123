package chunkio_test

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A read that was split into halves waited for the turns that it held itself.
func TestDeclinedReadOfDamagedChunk(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		b.fill(t, dfs.MiB)
		for _, s := range b.Servers {
			s.Busy = func() bool { return true }
			s.OnRead = func(context.Context, *dfsv1.ReadRequest) error {
				return dfserr.Errorf(dfserr.ErrStateLost, "as of then")
			}
		}
		b.Servers[0].Corrupt()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if _, err := b.x.Read(ctx, b.loc(), 0, dfs.MiB); !errors.Is(err, dfserr.ErrCorrupt) && !errors.Is(err, dfserr.ErrStateLost) {
			t.Errorf("got %v, want one of the replicas' errors", err)
		}
	})
}

// A replica declined after the read's hedge had gone to one that hangs, and the read waited for
// that.
func TestDeclineAfterHedge(t *testing.T) {
	run(t, chunkio.Config{HedgeAfter: 50 * time.Millisecond}, func(t *testing.T, b *bench) {
		want := b.fill(t, dfs.MiB)
		var asked, hung atomic.Bool
		hedged, declined := make(chan struct{}), make(chan time.Time, 1)
		for _, s := range b.Servers {
			s.Busy = func() bool {
				if asked.Swap(true) {
					return false
				}
				<-hedged
				declined <- time.Now()
				return true
			}
			s.OnRead = func(ctx context.Context, _ *dfsv1.ReadRequest) error {
				if !hung.Swap(true) {
					close(hedged)
					<-ctx.Done()
				}
				return ctx.Err()
			}
		}
		got := b.read(t, 0, dfs.MiB)
		if waited := time.Since(<-declined); waited > 0 || !bytes.Equal(got, want) {
			t.Errorf("the read ended %v after the replica declined; right bytes: %v", waited, bytes.Equal(got, want))
		}
	})
}
