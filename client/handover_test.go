package client_test

import (
	"errors"
	"testing"

	"dfs/client"
	"dfs/client/internal/fake"
	"dfs/internal/statefile"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// The fake master passes nothing to an heir. After a crash a file with a lock then fails, and the
// others are fenced and continue.
func TestHandoverWithoutLegacy(t *testing.T) {
	suite.Need(t, suite.Native)
	run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
		ctx, state := t.Context(), must[*client.StateFile](t)(statefile.Create())
		before := b.TotalCalls()
		check(t, errOf(c.Inodes().Inherit(ctx, client.Inheritance{State: state})))
		if n := b.TotalCalls() - before; n != 0 {
			t.Errorf("Inherit made %d calls for a new state file", n)
		}
		locked, plain := create(t, c, "/locked"), create(t, c, "/plain")
		locked.LowLevel().Save(1, client.Caller{})
		plain.LowLevel().Save(2, client.Caller{})
		check(t, c.Inodes().PrepareHandover(ctx))
		check(t, errOf(locked.Lock(ctx, client.ExclusiveLock)))

		fenced := map[uint64]bool{}
		b.Before = func(_ string, req any) error {
			if r, ok := req.(*dfsv1.LockRequest); ok {
				fenced[r.GetInode()] = r.GetFence()
			}
			return nil
		}
		left := must[*client.StateFile](t)(statefile.FromBytes(state.Bytes()))
		files, err := dial(t, b, "heir").Inodes().Inherit(ctx, client.Inheritance{State: left})
		check(t, err)
		if _, err := files[1].File.WriteAt([]byte("x"), 0); !errors.Is(err, client.ErrLocksLost) || !errors.Is(files[1].Err, client.ErrLocksLost) {
			t.Errorf("the locked file: %v, and a write: %v", files[1].Err, err)
		}
		check(t, errOf(files[2].File.WriteAt([]byte("x"), 0)))
		if !fenced[uint64(plain.Inode())] {
			t.Error("the file without a lock was not fenced")
		}
	})
}
