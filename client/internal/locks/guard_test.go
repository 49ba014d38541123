package locks

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/internal/fake"
	"dfs/client/internal/masters"
	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// holder is a masters.Holder whose only session state is locks.
type holder struct {
	masters.Holder
	table *Table
}

func (holder) Began(boottime.Instant) {}
func (h holder) Lost()                { h.table.Lose() }

// A write under a lock may begin at the very moment at which the session is found to be lost. It is
// refused, or guarded by the session that has the lock.
func TestWriteWhileLocksAreLost(t *testing.T) {
	b := fake.Start(t, 0) // on several processors, and so not in a bubble
	conn := masters.New(masters.Config{
		Addrs: []string{fake.MasterAddr}, Pool: rpc.NewPool(b.Net.Host("client"), rpc.PoolOptions{}), Boot: boottime.New(nil), Logger: hclog.NewNullLogger(),
		OpTimeout: time.Minute, CallTimeout: 10 * time.Second,
	})
	table := New(conn, async.NewGroup(time.Minute), hclog.NewNullLogger(), time.Minute)
	conn.Attach(holder{table: table}, nil)
	defer conn.Close()
	for i := range 500 {
		h := table.Open(1, &Abandoned{})
		s, err := conn.OpenSession(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		table.record(s, owner{inode: 1}, 1)
		begun := make(chan struct{})
		begin := sync.OnceFunc(func() { close(begun) })
		var wg sync.WaitGroup
		wg.Go(func() {
			defer begin()
			for {
				err := h.Change(t.Context(), func(ctx context.Context) error {
					begin()
					if g := Guard(ctx); g != s {
						t.Errorf("after %d losses a write goes on with guard %v", i, g)
						return dfserr.ErrLocksLost
					}
					return nil
				})
				if err != nil {
					if !errors.Is(err, dfserr.ErrLocksLost) {
						t.Errorf("after %d losses a write goes on: %v", i, err)
					}
					return
				}
			}
		})
		<-begun
		conn.Lose(s)
		wg.Wait()
		if _, err := s.MaySend(); !errors.Is(err, dfserr.ErrLocksLost) || s.Life().Err() == nil {
			t.Fatalf("after %d losses a write goes on: %v", i, err)
		}
	}
}
