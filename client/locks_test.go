package client

import (
	"errors"
	"sync"
	"testing"

	"dfs/client/internal/fake"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A write under a lock may begin at the very moment at which the session is found to be lost. It is
// refused, or guarded by the session that has the lock.
func TestWriteWhileLocksAreLost(t *testing.T) {
	b := fake.Start(t, 0) // on several processors, and so not in a bubble
	c, err := Dial(t.Context(), Config{Masters: []string{fake.MasterAddr}, Network: b.Net.Host("client")})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }() // which tells of nothing that matters here
	f := &file{openInode: newOpenInode(1, dfs.DefaultChunkSize), c: c}
	for i := range 500 {
		f.begun = c.locks.begun()
		s, err := c.masters.OpenSession(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		c.locks.note(s, lockKey{inode: 1}, 1)
		last, begun := underLocks{}, make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			for {
				u, err := f.underLocks(t.Context())
				if err != nil && errors.Is(err, dfserr.ErrLocksLost) {
					return
				}
				if err != nil || u.alive == nil {
					t.Errorf("after %d losses a write goes on with guard %v, error %v", i, u.alive, err)
					return
				}
				if last.alive == nil {
					close(begun)
				} else {
					_ = last.end(nil)
				}
				last = u
			}
		})
		<-begun
		c.masters.Lose(s)
		wg.Wait()
		if last.ctx.Err() == nil {
			t.Fatalf("after %d losses a write goes on", i)
		}
		_ = last.end(nil)
	}
}
