package testcluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// suspendable runs every client on a machine whose total suspended time, in nanoseconds, is read
// from suspended.
func suspendable(suspended *atomic.Int64) Config {
	return Config{Chunkservers: 3, Client: func(c *client.Config) {
		c.Suspended = func() time.Duration { return time.Duration(suspended.Load()) }
	}}
}

// TestSuspendedWithLocks suspends a client's machine for longer than its session is sure to live.
// Although the client's timers saw no time pass, it must not write until the master confirms its
// locks.
func TestSuspendedWithLocks(t *testing.T) {
	var suspended atomic.Int64
	inMemory(t, suspendable(&suspended), func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, err := cl.Client(ctx, "a")
		check(t, err)
		defer c.Close()
		f := chunked(ctx, t, c, "/f", make([]byte, 100_000))
		_, err = f.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		cl.Net.Cut(MasterHost, ClientHost(0)) // chunkservers can still be reached
		suspended.Store(int64(time.Minute))
		wrote := make(chan error, 1)
		go func() {
			_, err := f.WriteAt([]byte("new"), 0)
			wrote <- err
		}()
		time.Sleep(5 * time.Second)
		select {
		case err := <-wrote:
			t.Errorf("a write whose locks are in doubt has ended: %v", err)
			wrote <- err
		default:
		}
		cl.Net.Heal(MasterHost, ClientHost(0))
		check(t, <-wrote) // the master was suspended, too, and the session is still there
		check(t, f.Close())
	})
}

// TestSuspendedWhileWriting suspends the machine during a long write under a lock. The client holds
// back the unsent part while no master confirms the session, and the write times out.
func TestSuspendedWhileWriting(t *testing.T) {
	const size = 12 * dfs.MiB // more than may be in flight
	var suspended atomic.Int64
	inMemory(t, suspendable(&suspended), func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, err := cl.Client(ctx, "a")
		check(t, err)
		defer c.Close()
		f, err := c.OpenFile(ctx, "/f", os.O_RDWR|os.O_CREATE, 0o644)
		check(t, err)
		_, err = f.WriteAt(make([]byte, size), 0)
		check(t, err)
		_, err = f.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		for i := range 3 {
			cl.Net.Pause(ChunkserverHost(i))
		}
		wrote := make(chan error, 1)
		go func() {
			_, err := f.WriteAt(bytes.Repeat([]byte("new"), size/3), 0)
			wrote <- err
		}()
		time.Sleep(50 * time.Millisecond)
		cl.Net.Cut(MasterHost, ClientHost(0))
		suspended.Store(int64(time.Minute))
		for i := range 3 {
			cl.Net.Resume(ChunkserverHost(i))
		}
		wantErr(t, "the write", <-wrote, dfserr.ErrUnavailable)
		cl.Net.Heal(MasterHost, ClientHost(0))
		last := make([]byte, 1)
		_, err = f.ReadAt(last, size-1)
		check(t, err)
		if last[0] != 0 {
			t.Error("the end of the write was sent after the machine had woken up")
		}
		if err := f.Close(); !errors.Is(err, dfserr.ErrUnavailable) { // the write error it has had
			t.Error(err)
		}
	})
}
