package chunkconfigs

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestLength(t *testing.T) {
	type test struct {
		prepare step
		length  int64
		err     error
	}
	says := func(n int64) step { return func(r *rig) { r.Server(1).Put(r.id, replicatest.Valid(1, n)) } }
	each(t, map[string]test{
		"empty":           {says(0), 0, nil},
		"longest":         {says(dfs.MaxChunkSize), dfs.MaxChunkSize, nil},
		"negative":        {says(-1), 0, dfserr.ErrBusy},
		"too long":        {says(dfs.MaxChunkSize + 1), 0, dfserr.ErrBusy},
		"ownerless":       {ownerless, 0, dfserr.ErrNotExist},
		"coded":           {coded, replicatest.Length, nil},
		"lost by all":     {lostByAll, 0, ErrLost},
		"stopped primary": {stop(1), replicatest.Length, nil},
		"one call hangs":  {func(r *rig) { r.Hook("Stat", replicatest.Once(replicatest.Until(nil))) }, replicatest.Length, nil},
		"the primary waits for its lease": {func(r *rig) {
			r.Hook("Stat", replicatest.Delay(chunkcalls.StatTimeout+r.ServingLease))
		}, replicatest.Length, nil},
	}, func(r *rig, tc test) {
		r.do(tc.prepare)
		length, err := r.co.Length(r.ctx, r.id, false)
		r.wantErr(err, tc.err)
		r.want("length", length, tc.length)
	})
}

func TestLengthRequests(t *testing.T) {
	run(t, func(r *rig) {
		for _, hold := range []bool{false, true} {
			r.Must(errorOf(r.co.Length(r.ctx, r.id, hold)))
			r.wantStat(&dfsv1.ChunkStatRequest{HoldAppends: hold})
		}
		r.Must(errorOf(r.co.LengthAsOf(r.ctx, r.id, 77)))
		r.wantStat(&dfsv1.ChunkStatRequest{AsOf: 77})
	})
}

func TestLengthInASnapshot(t *testing.T) {
	overwritten := func(r *rig) {
		r.do(renewed)
		r.Server(1).Put(r.id, replicatest.Valid(r.record().Version, replicatest.Length))
	}
	each(t, map[string]outcome{
		"ownerless":              {ownerless, nil},
		"coded":                  {coded, nil},
		"coded with later bytes": {all(overwritten, coded), dfserr.ErrStateLost},
		"lost by all":            {lostByAll, dfserr.ErrStateLost},
		"lost by the primary":    {fail("Stat", dfserr.ErrStateLost), dfserr.ErrStateLost},
	}, func(r *rig, tc outcome) {
		snapshot := r.record().Birth + 1
		r.do(tc.prepare)
		length, err := r.co.LengthAsOf(r.ctx, r.id, snapshot)
		if r.wantErr(err, tc.err); err == nil {
			r.want("length", length, replicatest.Length)
		}
	})
}

func TestLengthGivesUpBeforeItsCaller(t *testing.T) {
	run(t, func(r *rig) {
		r.do(fail("Stat", dfserr.ErrBusy))
		for deadline, want := range map[time.Duration]time.Duration{10 * time.Second: 9 * time.Second, time.Minute: lengthTimeout} {
			r.ForgetCalls()
			begun := time.Now()
			r.wantErr(r.within(deadline, func() error { return errorOf(r.co.Length(r.ctx, r.id, false)) }), dfserr.ErrBusy)
			r.want("time", time.Since(begun), want)
			if calls, least := len(r.Seen("Stat")), int(want/lengthRetryMax); calls < least || calls > 2*least {
				r.t.Errorf("%d calls in %v", calls, want)
			}
		}
	})
}
