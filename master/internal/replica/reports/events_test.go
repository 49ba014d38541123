package reports

import (
	"testing"

	"dfs/internal/bubble"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// A process may repeat that its machine has rebooted. A second record of that would excuse the loss
// of what was written in between.
func TestPowerFailureIsRecordedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := replicatest.New(t)
		c.AddServers(1)
		known := func() *dfsv1.ServerRecord {
			v, err := c.Meta.View()
			c.Must(err)
			defer v.Close()
			record, err := v.Server(1)
			c.Must(err)
			return record
		}
		register := func(members ...*dfsv1.ServerAddr) uint64 {
			rc := &Receiver{Env: c.Env}
			c.Must(rc.recordReturn(t.Context(), known(), &dfsv1.HeartbeatRequest{Server: 1, Members: members}))
			return known().GetPowerFailedAt()
		}
		if first, again := register(), register(&dfsv1.ServerAddr{}); first == 0 || again != first {
			t.Errorf("the power failure has index %d, and %d after the process has registered again", first, again)
		}
	})
}
