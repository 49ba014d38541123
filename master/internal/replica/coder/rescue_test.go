package coder

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestRescue(t *testing.T) {
	run(t, "continues with an equal replica", func(w *world) {
		w.Server(1).Hook("Delete", replicatest.Fail(dfserr.ErrBusy))
		w.Must(w.encode())
		w.stripe = w.Record(w.id).Coded.ID
		w.repairs.changed.Clear()
		w.stop(4, 5, 6)
		w.Must(w.rescue())
		w.expectReplicated(1)
		w.expectChanged(w.id, w.stripe)
		w.check(w.Record(w.id).Class == testGoal.Class, "the class is %q", w.Record(w.id).Class)
	})
	run(t, "works for a chunk that only a snapshot has", func(w *world) {
		w.makeCodedWithStray()
		w.leaveToSnapshot()
		w.Must(w.rescue())
		w.expectReplicated(1)
	})
	run(t, "precedes an accepted loss, also after a passing error", func(w *world) {
		w.makeCodedWithStray()
		w.repairs.RecordStray(w.id, repairplan.Stray{Server: 1})
		w.Hook("Verify", replicatest.Once(replicatest.Fail(dfserr.ErrBusy)))
		w.expect(w.coder.Salvage(w.ctx, w.id, true), dfserr.ErrBusy)
		w.Must(w.coder.Salvage(w.ctx, w.id, true))
		w.expectReplicated(1)
	})
	run(t, "delays an accepted loss until the replica's server is dead", func(w *world) {
		w.makeCodedWithStray()
		w.repairs.RecordStray(w.id, repairplan.Stray{Server: 1})
		w.Server(1).Stop()
		w.check(w.coder.Salvage(w.ctx, w.id, true) != nil, "the salvage has not waited")
		w.expectCoded(fragmentServers...)
		w.Sleep(2 * w.coder.Settings().DeadAfter)
		w.Must(w.coder.Salvage(w.ctx, w.id, true))
	})
	run(t, "keeps the stripe if a deletion comes first", func(w *world) {
		w.makeCodedWithStray()
		w.Hook("Verify", replicatest.After(func() { w.Server(1).Put(w.id, nil) }))
		w.expect(w.rescue(), dfserr.ErrNotExist)
		w.expectCoded(fragmentServers...)
	})
	run(t, "leaves a replicated chunk alone", func(w *world) {
		w.Must(w.rescue())
		w.expectReplicated(replicaServers...)
	})
}

func TestRescueNeedsAnEqualReplica(t *testing.T) {
	for name, change := range map[string]func(*dfsv1.ReplicaState){
		"an earlier version":  func(r *dfsv1.ReplicaState) { r.LastVersion-- },
		"a later version":     func(r *dfsv1.ReplicaState) { r.LastVersion++ },
		"an earlier mutation": func(r *dfsv1.ReplicaState) { r.Seq-- },
		"a later mutation":    func(r *dfsv1.ReplicaState) { r.Seq++ },
		"shorter":             func(r *dfsv1.ReplicaState) { r.Length-- },
		"longer":              func(r *dfsv1.ReplicaState) { r.Length++ },
		"being copied":        func(r *dfsv1.ReplicaState) { r.State = "copying" },
		"discarded":           func(r *dfsv1.ReplicaState) { r.Discarded = true },
		"on a failed disk":    func(r *dfsv1.ReplicaState) { r.DiskFailed = true },
	} {
		run(t, name, func(w *world) {
			w.makeCodedWithStray()
			w.Server(1).Edit(w.id, change)
			w.expect(w.rescue(), dfserr.ErrNoReplica)
			w.expectCoded(fragmentServers...)
			w.expectCalls("Verify", 0)
		})
	}
	run(t, "not verified", func(w *world) {
		w.makeCodedWithStray()
		w.Hook("Verify", replicatest.Fail(dfserr.ErrBusy))
		w.expect(w.rescue(), dfserr.ErrBusy)
		w.Hook("Verify", replicatest.Before(func() { w.Server(1).Edit(w.id, func(r *dfsv1.ReplicaState) { r.State = "corrupt" }) }))
		w.expect(w.rescue(), dfserr.ErrNoReplica)
		w.expectCoded(fragmentServers...)
	})
}

// After a restore, servers return with replicas that were written after the encode.
func TestRescueWithANewerReplica(t *testing.T) {
	edit := func(change func(*dfsv1.ReplicaState)) func(*world) {
		return func(w *world) { w.Server(1).Edit(w.id, change) }
	}
	for name, doubt := range map[string]func(*world){
		"no doubt":            nil,
		"a server is absent":  func(w *world) { w.kill(spareServer) },
		"another is newer":    func(w *world) { w.Server(2).Edit(w.id, func(r *dfsv1.ReplicaState) { r.Seq++ }) },
		"another is silent":   func(w *world) { w.Server(2).Hook("Stat", replicatest.Fail(dfserr.ErrBusy)) },
		"only another is new": edit(func(r *dfsv1.ReplicaState) { r.LastVersion = r.GetVersion() }),
		"a stale disk":        edit(func(r *dfsv1.ReplicaState) { r.Old = true }),
		"appended":            edit(func(r *dfsv1.ReplicaState) { r.Length++ }),
		"truncated":           edit(func(r *dfsv1.ReplicaState) { r.CutVersion = r.GetLastVersion() }),
		"pinned":              edit(func(r *dfsv1.ReplicaState) { r.Pins = []uint64{1} }),
	} {
		run(t, name, func(w *world) {
			w.makeCodedWithStray()
			w.Renew(w.id)
			w.Server(1).Edit(w.id, func(r *dfsv1.ReplicaState) { r.LastVersion = uint64(w.Record(w.id).Version) })
			w.Server(2).Put(w.id, w.Server(1).Replica(w.id))
			w.repairs.RecordStray(w.id, repairplan.Stray{Server: 2})
			if doubt == nil {
				w.Must(w.rescue())
			} else {
				doubt(w)
				w.check(w.rescue() != nil, "the replica has replaced the stripe")
				w.Must(w.coder.Revert(w.ctx, w.id, 1))
			}
			w.expectServers("the members", w.members(), 1)
		})
	}
}

func TestRevertNeedsTheStripesMutations(t *testing.T) {
	run(t, "one is missing", func(w *world) {
		w.makeCodedWithStray()
		w.Server(1).Edit(w.id, func(r *dfsv1.ReplicaState) { r.Seq-- })
		w.expect(w.coder.Revert(w.ctx, w.id, 1), dfserr.ErrNoReplica)
	})
}

// A chunk gets its pin together with a new date, by which diffs and mirrors notice other bytes.
func TestRevertToOtherBytesCountsAsAWrite(t *testing.T) {
	for name, further := range map[string]int{"the same mutations": 0, "a further one": 1} {
		run(t, name, func(w *world) {
			w.makeCodedWithStray()
			w.Snapshot(dfs.RootInode)
			w.Server(1).Edit(w.id, func(r *dfsv1.ReplicaState) { r.Seq += uint64(further) })
			w.Must(w.coder.Revert(w.ctx, w.id, 1))
			w.check(len(w.Record(w.id).Pins) == further, "the pins are %v", w.Record(w.id).Pins)
		})
	}
}
