package testcluster

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// slowPrepares returns a configuration in which Prepare and copies to one address take a while. A
// slow disk would hold a mutex that other calls need, which stops virtual time.
func slowPrepares(addr *atomic.Value, takes time.Duration) Config {
	return Config{Chunkservers: 3, Faults: func(_ context.Context, to, method string) rpc.Fault {
		if (strings.HasSuffix(method, "/Prepare") || strings.HasSuffix(method, "/CopyReplica")) && to == addr.Load() {
			return rpc.Fault{Delay: takes}
		}
		return rpc.Fault{}
	}}
}

// After a crash, reads dropped the replicas that took more than 5 s to recover their logs. For a
// file that is open for appends, the leader asks the primary meanwhile, and must not drop that
// instead.
func TestSlowPrepareAfterCrash(t *testing.T) {
	suite.Long(t)
	for name, takes := range map[string]time.Duration{"busy": 25 * time.Second, "hung": time.Hour} {
		t.Run(name, func(t *testing.T) {
			var slow atomic.Value
			forWeeks(t, slowPrepares(&slow, takes), func(ctx context.Context, t *testing.T, cl *Cluster) {
				c, want := cl.dial(ctx, t), pattern(200_000, 1)
				f, err := c.OpenFile(ctx, "/f", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
				check(t, err)
				defer f.Close()
				_, err = f.Write(want)
				check(t, errors.Join(err, f.Sync(ctx)))
				old, err := c.Admin().Chunks(ctx, "/f")
				check(t, err)
				cl.kills(ctx, t, 0, 1, 2)
				slow.Store(old[0].Replicas[2].Addr)
				cl.starts(ctx, t, 0, 1, 2)
				time.Sleep(2 * time.Second)
				began := time.Now()
				wantContent(ctx, t, cl.dial(ctx, t), "/f", want)
				took := time.Since(began)
				slow.Store("")
				k, err := c.Admin().Chunks(ctx, "/f")
				check(t, err)
				if dropped := k[0].Version != old[0].Version; dropped != (name == "hung") || took > 35*time.Second ||
					k[0].Replicas[0].Server != old[0].Replicas[0].Server {
					t.Errorf("the read took %v, and the chunk went from %+v to %+v", took, old[0], k[0])
				}
			})
		})
	}
}
