package reports

import (
	"errors"
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestWhichListingsPostponeRepair(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := replicatest.New(t)
		c.AddServers(1)
		c.Server(1).Stop()
		c.Sleep(2 * c.Settings().DeadAfter)
		rc, own := &Receiver{Env: c.Env, repairs: repairer.New(c.Env)}, uint64(c.ClusterID)
		expect := func(when string, clusterID uint64, want error, dead bool) {
			t.Helper()
			err := rc.ReportListing(t.Context(), &dfsv1.ReportListingRequest{Server: 1, ClusterId: clusterID})
			if state := c.Fleet.States()[1].State; !errors.Is(err, want) || (state == cluster.Dead) != dead {
				t.Fatalf("%s: the call returns %v, and the server is %v", when, err, state)
			}
		}
		expect("from another cluster", own+1, dfserr.ErrWrongCluster, true)
		c.Fleet.BeginForget(1)
		expect("while the server is being forgotten", own, nil, true)
		c.Fleet.EndForget(1, false)
		expect("after that has failed", own, nil, false)
	})
}
