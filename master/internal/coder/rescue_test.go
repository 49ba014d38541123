package coder

import (
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/internal/replicatest"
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
	run(t, "works on a server that cannot renew its replica", func(w *world) {
		w.makeCodedWithStray()
		w.Hook("RenewReplica", replicatest.Fail(dfserr.ErrUnsupported))
		w.Must(w.rescue())
		w.expectReplicated(1)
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
