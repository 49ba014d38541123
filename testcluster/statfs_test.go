package testcluster

import (
	"context"
	"testing"
	"time"
)

// A new leader reports the space of all chunkservers, also of one that reaches it late. It does not
// wait for ever for a dead one, and lets clients connect meanwhile.
func TestStatFSAfterAChangeOfLeader(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		before, err := c.StatFS(ctx)
		check(t, err)
		changeLeader := func() {
			old := cl.leader()
			check(t, cl.KillLeader(ctx))
			_, err := c.Stat(ctx, "/")
			check(t, err)
			check(t, cl.startMaster(ctx, old))
		}

		check(t, cl.PauseChunkserver(ctx, 0))
		changeLeader()
		time.AfterFunc(time.Second, func() { _ = cl.ResumeChunkserver(ctx, 0) })
		if got, err := c.StatFS(ctx); err != nil || got.Capacity != before.Capacity {
			t.Errorf("the capacity is %d, and was %d: %v", got.Capacity, before.Capacity, err)
		}

		time.Sleep(time.Minute)
		check(t, cl.KillChunkserver(ctx, 0))
		changeLeader()
		began := time.Now()
		if cl.dial(ctx, t); time.Since(began) > 2*time.Second {
			t.Errorf("connecting took %v", time.Since(began))
		}
		if got, err := c.StatFS(ctx); err != nil || got.Capacity != before.Capacity/3*2 || time.Since(began) > 10*time.Second {
			t.Errorf("with two chunkservers of three the capacity is %d of %d, after %v: %v", got.Capacity, before.Capacity, time.Since(began), err)
		}
	})
}
