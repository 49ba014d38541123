package chunkconfigs

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestReconfigure(t *testing.T) {
	run(t, func(r *rig) {
		r.do(leased, before("Reconfigure", func(r *rig) { r.want("exclusions before the commit", r.exclusions(), 1) }))
		r.SetReplicas(r.id, 1, 2, 3, 4)
		ctx, cancel := context.WithCancel(r.ctx)
		cancel() // the soft state must follow the commit even if the caller has given up
		now, err := r.co.Reconfigure(ctx, r.id, r.record(), servers{4, 3, 2}, "test")
		r.Must(err)
		r.want("replicas", now.Replicas, servers{3, 2, 4}) // server 4 is still joining
		r.want("leased", r.Fleet.Leases.BeingWritten(r.id), false)
		r.want("exclusions", r.exclusions(), 0)
		r.want("fenced", r.Server(1).Fenced(r.id), now.Version-1)
		r.want("holders", r.Holders(r.id), servers{1, 2, 3})
		r.want("barriers", len(r.Seen("Barrier")), 0)
		r.wantTold("Dropped", servers{1})
		r.wantTold("Changed", r.id)
		r.wantTold("RecordStray", repairplan.Stray{Server: 1, Version: now.Version - 1})
	})
}

func TestOnlyAnAcceptedLossRemovesANeededReplica(t *testing.T) {
	run(t, func(r *rig) {
		r.needed = 1
		for _, replicas := range []servers{{2, 3}, {2, 3, 4}} {
			_, err := r.co.Reconfigure(r.ctx, r.id, r.record(), replicas, "test")
			r.want("refused", errors.Is(err, dfserr.ErrNoReplica), true)
		}
		r.want("replicas", r.record().Replicas, servers{1, 2, 3})
		r.want("exclusions", r.exclusions(), 0)
		r.Must(errorOf(r.co.ReconfigureLosing(r.ctx, r.id, r.record(), servers{2}, "test", &Loss{})))
		r.Must(errorOf(r.co.Reconfigure(r.ctx, r.id, r.record(), servers{2, 3}, "no replica leaves")))
	})
}

func TestRevertCostsLaterSnapshotsTheirState(t *testing.T) {
	run(t, func(r *rig) {
		version, pin := uint64(r.record().Version), r.Pin(r.id)
		now, err := r.co.ReconfigureLosing(r.ctx, r.id, r.record(), servers{3}, "test", &Loss{RevertedTo: &version})
		r.Must(err)
		r.want("lost", now.LostAfter < pin && pin < now.LostBefore, true)
	})
}

func TestDroppedPrimaryMayHaveLeftUnsyncedData(t *testing.T) {
	run(t, func(r *rig) {
		r.do(newTerm(2, 3, 4))
		r.Must(r.reconfigure(2, 3))
		r.want("unsynced", r.co.Unsynced(r.record().Inode), []dfs.ChunkID{r.id})
	})
}

func TestRefusedReconfiguration(t *testing.T) {
	each(t, map[string]outcome{
		"renewed": {renewed, dfserr.ErrStaleVersion},
		"deleted": {deleted, dfserr.ErrNotExist},
	}, func(r *rig, tc outcome) {
		r.do(before("Reconfigure", tc.prepare), fail("Barrier", errInjected))
		r.wantErr(r.reconfigure(1, 2), tc.err)
		r.want("exclusions", r.exclusions(), 0)
		r.wantTold("Dropped")
		if !records.IsGone(tc.err) {
			r.want("fenced", r.called("Fence"), servers{})
			r.wantTold("RecordStray")
			return
		}
		index, err := r.Records.Index()
		r.Must(err)
		r.want("fenced", r.Server(3).Fenced(r.id), index)
	})
}

// commitLate lets a proposal time out. The command is then applied just before the next barrier.
func (r *rig) commitLate(method string) {
	r.Hook(method, func(_ context.Context, call *replicatest.Call) error {
		r.do(before("Barrier", func(r *rig) { r.Must(call.Run()) }))
		return context.DeadlineExceeded
	})
}

func TestReconfigurationCommitsAfterItsTimeout(t *testing.T) {
	run(t, func(r *rig) {
		r.commitLate("Reconfigure")
		r.wantErr(r.reconfigure(1, 2), context.DeadlineExceeded)
		r.want("exclusions", r.exclusions(), 0)
		r.want("fenced", r.called("Fence"), servers{3})
	})
}

func TestOnlyDecidedExclusionsEndWithTheServingLease(t *testing.T) {
	run(t, func(r *rig) {
		r.do(stop(2, 3))
		r.Must(r.reconfigure(1, 2))
		r.want("after a commit", r.exclusions(), 0)
		r.Hook("Reconfigure", replicatest.LoseReply(errInjected))
		r.do(fail("Barrier", errInjected))
		r.wantErr(r.reconfigure(1), errInjected)
		r.want("while the outcome is unknown", r.exclusions(), 1)
		r.Hook("Barrier", nil)
		r.co.RetryExclusions()
		r.want("after a barrier", r.exclusions(), 0)
	})
}

func TestFenceIsRepeatedUntilConfirmed(t *testing.T) {
	each(t, map[string]replicatest.Hook{"failed": replicatest.Fail(dfserr.ErrBusy), "unconfirmed": unconfirmed}, func(r *rig, h replicatest.Hook) {
		r.Hook("Fence", replicatest.Once(h))
		r.Must(r.reconfigure(1, 2))
		r.want("after the first attempt", r.exclusions(), 1)
		r.want("strays", len(r.told("RecordStray")), 1)
		unlock := r.lock()
		r.co.RetryExclusions()
		r.want("while the chunk is locked", r.exclusions(), 1)
		unlock()
		r.do(deleted)
		for n := range int64(2) {
			r.atView(n+1, func() error { return errInjected })
			r.co.RetryExclusions()
			r.want("fences while the state is unreadable", r.called("Fence"), servers{3})
		}
		r.co.RetryExclusions()
		r.want("at last", r.exclusions(), 0)
	})
}

func TestLateConfirmationLeavesALaterExclusion(t *testing.T) {
	run(t, func(r *rig) {
		r.do(before("Fence", func(r *rig) { r.Fleet.Exclusions.Add(r.id, servers{3}) }))
		r.Must(r.reconfigure(1, 2))
		r.want("exclusions", r.exclusions(), 1)
	})
}

func TestAbsentServerReportsItsStrays(t *testing.T) {
	each(t, map[string]bool{"it answers": true, "it does not answer": false}, func(r *rig, answers bool) {
		if !answers {
			r.do(fail("Fence", dfserr.ErrUnavailable))
		}
		r.silence(3, true)
		r.Sleep(r.ServingLease)
		r.ForgetCalls()
		r.Must(r.reconfigure(1, 2))
		r.want("a stray is recorded", len(r.told("RecordStray")) > 0, answers)
		r.silence(3, false)
		r.want("a report is requested", len(r.called("Report")) > 0, !answers)
	})
}

func shortened(r *rig) { r.Truncate(r.id, 100) }

func TestActivationIsCommittedOnce(t *testing.T) {
	type test struct {
		prepare step
		length  int64
	}
	each(t, map[string]test{
		"unborn":    {func(r *rig) { r.id = r.AddFile(replicatest.File{Servers: servers{1, 2}, Unborn: true})[0] }, 0},
		"seeded":    {seeded, dfs.InlineMax},
		"truncated": {shortened, 100},
		"joining":   {func(r *rig) { r.SetReplicas(r.id, 1, 4) }, replicatest.Length},
	}, func(r *rig, tc test) {
		r.do(tc.prepare)
		r.Hook("CutDone", replicatest.Once(replicatest.Fail(errInjected)))
		r.wantErr(r.activate(), errInjected)
		now, length, err := r.co.Activate(r.ctx, r.id)
		r.Must(err)
		r.want("length", length, tc.length)
		if !now.Born || len(now.Seed) > 0 || now.TruncateVersion != 0 || now.NeedsActivation {
			r.t.Error("the record does not show the activation")
		}
		r.do(fail("CutDone", errInjected))
		r.Must(r.activate())
	})
}

func TestOnlyAnActivationClearsSuspects(t *testing.T) {
	run(t, func(r *rig) {
		suspects := []fleet.Process{r.Server(2).Process()}
		r.suspects = suspects
		r.do(fail("Activate", dfserr.ErrBusy))
		r.wantErr(r.activate(), dfserr.ErrBusy)
		r.do(before("Activate", func(r *rig) { r.suspects = []fleet.Process{r.Server(3).Process()} }))
		r.Must(r.activate())
		r.want("compared", r.Seen("Activate")[1].Request.(*dfsv1.ActivateRequest).GetRestarted(), []uint64{2})
		r.wantTold("ClearCompared", suspects)
	})
}

func TestFailedActivations(t *testing.T) {
	failOnce := func(s step, err error) step {
		return func(r *rig) {
			r.Server(1).Hook("Activate", replicatest.Once(func(context.Context, *replicatest.Call) error {
				r.do(s)
				return err
			}))
		}
	}
	each(t, map[string]outcome{
		"stripe":             {asStripe, dfserr.ErrInvalid},
		"renewed meanwhile":  {failOnce(renewed, dfserr.ErrStaleVersion), nil},
		"responsive primary": {failOnce(nil, dfserr.ErrUnavailable), dfserr.ErrUnavailable},
		"stopped primary":    {stop(1), nil},
	}, func(r *rig, tc outcome) {
		r.do(tc.prepare)
		r.wantErr(r.activate(), tc.err)
	})
}

func TestOnlyAnUnreachablePrimaryIsReplaced(t *testing.T) {
	run(t, func(r *rig) {
		r.do(stop(1))
		for cause, want := range map[error]bool{
			dfserr.ErrUnavailable: true, dfserr.ErrRefused: true, context.DeadlineExceeded: true, dfserr.ErrBusy: false,
		} {
			r.newChunk()
			_, changed := r.co.recoverFrom(r.ctx, r.id, r.record(), cause)
			r.want(fmt.Sprint("replaced after ", cause), changed, want)
		}
	})
}
