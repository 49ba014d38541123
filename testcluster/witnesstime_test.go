package testcluster

import (
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/rpc"
)

// TestSetTimeOutlivesASyncOfTheSeed: a new leader had replaced the chunk of a closed file by a
// seed. The writer's syncfs then located that chunk for writing, which opened the tail again, and
// the next client to look at the file gave it the present time in place of the one that cp -p had
// set.
func TestSetTimeOutlivesASyncOfTheSeed(t *testing.T) {
	withWitnesses(t, func(w *witnessCluster) {
		w.links(func(cs string) { w.cl.Net.SetDelay(cs, w.hostA, 20*time.Millisecond) })
		f, at := w.written("f", 20_000), time.Unix(1234, 5)
		if _, ok := f.LowLevel().TrySetAttr(w.ctx, nobody, client.AttrChange{Mtime: &at}, func(time.Time) {}); !ok {
			t.Fatal("the time is not set by write-back")
		}
		w.must(f.LowLevel().CloseAsync(w.ctx, func() time.Time { return at }, func() {}))
		time.Sleep(110 * time.Millisecond) // of virtual time, in which the creation is committed
		w.fault.Store(&fault{"ChangeNames", rpc.Fault{DropRequest: true}})
		time.Sleep(50 * time.Millisecond) // The replicas acknowledge the bytes, but the length is not recorded.
		for _, i := range []int{1, 2} {
			follower := masterHost((w.cl.leader() + i) % 3)
			w.links(func(cs string) { w.cl.Net.SetDelay(follower, cs, 700*time.Millisecond) }) // so that the seed is stored late
		}
		w.cl.killMaster(w.cl.leader())
		w.must(second(w.clientB.Stat(w.ctx, "/")))
		w.fault.Store(nil)
		w.must(w.a.SyncFS(w.ctx))
		w.wantWhole("f", 20_000)
		if a, err := w.b.GetAttr(w.ctx, f.Inode()); err != nil || !a.Mtime.Equal(at) {
			t.Errorf("the file is of %v: %v", a.Mtime, err)
		}
	})
}
