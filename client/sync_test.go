package client_test

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/client/internal/fake"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// syncCalls are the two ways to sync a file.
var syncCalls = map[string]func(*client.File, context.Context) error{
	"all": (*client.File).Sync,
	"own": func(f *client.File, ctx context.Context) error { return f.LowLevel().SyncOwnWrites(ctx) },
}

// A Sync returns only when everything acknowledged before it is synced, even while another Sync is
// in progress through any File.
func TestSyncDuringSync(t *testing.T) {
	for name, sync := range syncCalls {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
				const takes = time.Second
				f := create(t, c, "/f")
				other := must[*client.File](t)(c.OpenFile(t.Context(), "/f", os.O_RDWR, 0))
				reader := must[*client.File](t)(c.Open(t.Context(), "/f"))
				must[int](t)(f.Write(make([]byte, 5000)))
				for _, s := range b.Servers {
					s.OnSync = func(*dfsv1.SyncRequest) error { time.Sleep(takes); return nil }
				}
				begun := time.Now()
				first := make(chan error)
				go func() { first <- sync(f, t.Context()) }()
				time.Sleep(takes / 2)
				must[int](t)(other.WriteAt([]byte("x"), 0)) // the first one may have missed it
				later := make(chan error)
				for _, h := range []*client.File{f, other, reader} {
					go func() { later <- sync(h, t.Context()) }()
				}
				check(t, <-first)
				for range 3 {
					check(t, <-later)
					if took := time.Since(begun); took != 2*takes {
						t.Errorf("a sync that was called during another has ended after %v, want %v", took, 2*takes)
					}
				}
				for _, h := range []*client.File{f, other, reader} {
					check(t, h.Close())
				}
			})
		})
	}
}

// What a File has written and not synced before it was closed is synced through another.
func TestSyncAfterAClose(t *testing.T) {
	run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
		f, other := create(t, c, "/f"), must[*client.File](t)(c.OpenFile(t.Context(), "/f", os.O_RDWR, 0))
		must[int](t)(f.Write(make([]byte, 5000)))
		check(t, f.Close())
		check(t, other.LowLevel().SyncOwnWrites(t.Context()))
		n := int64(0)
		for _, s := range b.Servers {
			n += s.Syncs.Load()
		}
		if n != 1 {
			t.Errorf("%d chunks were synced, want 1", n)
		}
		check(t, other.Close())
	})
}

// A caller that abandons a Sync does not disturb other callers.
func TestSyncInterrupted(t *testing.T) {
	run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
		f := create(t, c, "/f")
		must[int](t)(f.Write(make([]byte, 5000)))
		for _, s := range b.Servers {
			s.OnSync = func(*dfsv1.SyncRequest) error { time.Sleep(time.Second); return nil }
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		if err := f.Sync(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the interrupted Sync: %v", err)
		}
		check(t, f.Sync(t.Context()))
		check(t, f.Close())
	})
}

// A failed sync is a sticky error on every File that was open, including read-only ones.
func TestSyncErrorIsReported(t *testing.T) {
	run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
		f := create(t, c, "/f")
		must[int](t)(f.Write(make([]byte, 5000)))
		other := must[*client.File](t)(c.OpenFile(t.Context(), "/f", os.O_RDWR, 0))
		reader := must[*client.File](t)(c.Open(t.Context(), "/f"))
		fail := func(err error) {
			for _, s := range b.Servers {
				s.OnSync = func(*dfsv1.SyncRequest) error { return err }
			}
		}
		fail(dfserr.ErrInvalid)
		if err := f.Sync(t.Context()); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("the failed Sync: %v", err)
		}
		fail(nil)
		for name, h := range map[string]*client.File{"the one that synced": f, "another": other, "one for reading": reader} {
			for range 2 {
				if err := h.Sync(t.Context()); !errors.Is(err, dfserr.ErrInvalid) {
					t.Errorf("Sync of %s: %v", name, err)
				}
			}
			if err := h.Close(); !errors.Is(err, dfserr.ErrInvalid) {
				t.Errorf("Close of %s: %v", name, err)
			}
		}
		f = must[*client.File](t)(c.OpenFile(t.Context(), "/f", os.O_RDWR, 0))
		check(t, f.Sync(t.Context()))
		check(t, f.Close())
	})
}
