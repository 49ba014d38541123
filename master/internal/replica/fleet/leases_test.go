package fleet

import (
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/master/internal/replica/cluster"
	"dfs/master/settings"
)

// The handler of a replaced stream may process its last heartbeat after any number of heartbeats of
// the new stream.
func TestLateReleaseKeepsNewerLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const server, chunk, inode = 1, 7, 5
		f := New(Config{Settings: settings.Default()}, time.Now())
		step := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		replaced, current := &Registration{}, &Registration{}
		for _, reg := range []*Registration{replaced, current} {
			step(f.Register(cluster.Hello{Server: server, Incarnation: 1, Addr: "one"}, cluster.Beat{}, reg))
		}
		_, _, err := f.Leases.Grant(chunk, inode, 1, server)
		step(err)
		step(f.Beat(server, current, cluster.Beat{}))
		step(f.Beat(server, current, cluster.Beat{}))
		if f.Leases.Renew(server, replaced, nil, []uint64{chunk}); len(f.Leases.UnsyncedOf(inode)) == 0 {
			t.Error("a release on the replaced stream has ended the lease")
		}
		if f.Leases.Renew(server, current, nil, []uint64{chunk}); len(f.Leases.UnsyncedOf(inode)) > 0 {
			t.Error("a release on the current stream was ignored")
		}
	})
}
