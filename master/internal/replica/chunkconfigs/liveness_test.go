package chunkconfigs

import (
	"context"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
)

func TestLivenessCheck(t *testing.T) {
	type test struct {
		prepare step
		want    checkOutcome
		within  time.Duration
	}
	silent := func(r *rig) { r.silence(2, true) }
	deaf := fail("Ping", dfserr.ErrUnavailable)
	deafOnce := func(r *rig) { r.Hook("Ping", replicatest.Once(replicatest.Fail(dfserr.ErrUnavailable))) }
	returns := func(r *rig) { time.AfterFunc(100*time.Millisecond, func() { r.silence(2, false) }) }
	each(t, map[string]test{
		"it answers":                 {all(silent, sleep(time.Second-offbeat-1)), responsive, 0},
		"it answers after a silence": {all(silent, sleep(time.Second-offbeat)), resumed, 0},
		"it answers the second ping": {all(silent, deafOnce), responsive, pingRetryDelay},
		"it sends heartbeats":        {deaf, responsive, time.Second},
		"its heartbeats return":      {all(silent, deaf, sleep(time.Second), returns), resumed, time.Second},
		"it stays silent":            {all(silent, deaf), stopped, dfs.ServingLease * 9 / 8},
	}, func(r *rig, tc test) {
		r.do(tc.prepare)
		begun := time.Now()
		r.want("outcome", r.co.checkLiveness(r.ctx, 2), tc.want)
		r.want("in time", time.Since(begun) <= tc.within, true)
		r.want("its serving lease has expired", r.Fleet.ServingLeaseExpired(2), tc.want == stopped)
		pings := r.called("Ping")
		r.Sleep(time.Second)
		r.want("pings after the check", len(r.called("Ping"))-len(pings), 0)
	})
}

func TestLivenessCheckIsSharedWhileItRuns(t *testing.T) {
	run(t, func(r *rig) {
		release := r.hold("Ping")
		ctx, cancel := context.WithTimeout(r.ctx, time.Millisecond)
		defer cancel()
		for range 3 {
			r.want("for a caller that gives up", r.co.checkLiveness(ctx, 2), responsive)
		}
		r.want("pings", r.called("Ping"), servers{2})
		r.want("for a check that is canceled", r.co.runLivenessCheck(ctx, 2), responsive)
		release()
		r.do(sleep(0), stop(2))
		r.want("a later check", r.co.checkLiveness(r.ctx, 2), stopped)
	})
}
