package chunkconfigs

import (
	"fmt"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/replicatest"
)

// An activation that cannot read the chunk's record returns an empty one. That it lists no replica
// does not mean that all replicas are fenced.
func TestUnreadRecordIsNotFenced(t *testing.T) {
	if new(Coordinator).oldVersionsFenced(t.Context(), 1, &chunks.Record{}) {
		t.Error("a chunk counts as fenced although its replicas are unknown")
	}
}

func (r *rig) retire() error          { return r.co.Retire(r.ctx, r.id) }
func (r *rig) applyTruncation() error { return r.co.ApplyTruncation(r.ctx, r.id) }

func (r *rig) fence() error {
	_, _, err := r.co.Fence(r.ctx, r.id)
	return err
}

func TestFenceActivatesANewVersion(t *testing.T) {
	type test struct {
		prepare  step
		replicas servers
	}
	each(t, map[string]test{
		"healthy":                     {nil, servers{1, 2, 3}},
		"stopped primary":             {stop(1), servers{2, 3, 1}},
		"truncated during the commit": {before("Reconfigure", shortened), servers{1, 2, 3}},
		"renewed before the lock": {all(fail("Reconfigure", errInjected), func(r *rig) {
			r.atView(2, func() error {
				r.do(renewed)
				return nil
			})
		}), servers{1, 2, 3}},
	}, func(r *rig, tc test) {
		for _, call := range []func() error{r.fence, r.retire} {
			r.newChunk()
			old := r.record().Version
			r.do(tc.prepare)
			r.Must(call())
			r.want("replicas", r.record().Replicas, tc.replicas)
			r.want("a replica has a new version", r.Server(2).Replica(r.id).GetVersion() > uint64(old), true)
		}
	})
}

func TestFenceRefusals(t *testing.T) {
	type test struct {
		prepare       step
		fence, retire error
	}
	each(t, map[string]test{
		"deleted":           {deleted, dfserr.ErrNotExist, dfserr.ErrNotExist},
		"ownerless":         {ownerless, dfserr.ErrNotExist, nil},
		"deleted meanwhile": {before("CutDone", all(deleted, fail("Fence", dfserr.ErrBusy))), dfserr.ErrNotExist, nil},
		"no commit":         {fail("Reconfigure", errInjected), errInjected, errInjected},
	}, func(r *rig, tc test) {
		r.do(tc.prepare)
		r.wantErr(r.fence(), tc.fence)
		r.newChunk()
		r.do(tc.prepare)
		r.wantErr(r.retire(), tc.retire)
	})
}

func TestRetireWithoutAnActivation(t *testing.T) {
	each(t, map[string]outcome{
		"all confirm":              {nil, nil},
		"one has no serving lease": {stop(3), nil},
		"one fails":                {func(r *rig) { r.Server(3).Hook("Fence", replicatest.Fail(dfserr.ErrBusy)) }, dfserr.ErrNoSpace},
		"one does not confirm":     {func(r *rig) { r.Server(3).Hook("Fence", unconfirmed) }, dfserr.ErrNoSpace},
		"one confirms later":       {func(r *rig) { r.Server(3).Hook("Fence", replicatest.Once(unconfirmed)) }, nil},
		"one has only lost its stream": {func(r *rig) {
			r.Server(3).Disconnect()
			r.Server(3).Hook("Fence", unconfirmed)
		}, dfserr.ErrNoSpace},
	}, func(r *rig, tc outcome) {
		r.do(fail("Activate", dfserr.ErrNoSpace), tc.prepare)
		r.wantErr(r.within(time.Second, r.retire), tc.err)
		r.want("fenced", r.Server(2).Fenced(r.id), r.record().Version-1)
	})
}

func TestApplyTruncation(t *testing.T) {
	run(t, func(r *rig) {
		r.do(leased, fail("Activate", dfserr.ErrBusy))
		r.Must(r.applyTruncation())
		r.want("leased without a truncation", r.Fleet.Leases.BeingWritten(r.id), true)
		r.do(shortened)
		r.wantErr(r.applyTruncation(), dfserr.ErrBusy)
		r.want("leased", r.Fleet.Leases.BeingWritten(r.id), false)
		r.Hook("Activate", nil)
		r.Must(r.applyTruncation())
		r.want("length", r.Server(1).Replica(r.id).GetLength(), 100)
	})
}

// drop empties the chunk's file, and returns the call that completes the truncation.
func (r *rig) drop(inherited bool) func() error {
	index := r.Truncate(r.id, 0)
	return func() error { return r.co.FenceDropped(r.ctx, index, inherited) }
}

func TestTruncationFencesItsOwnChunks(t *testing.T) {
	each(t, map[string]step{"replicated": leased, "coded": coded}, func(r *rig, prepare step) {
		r.do(prepare)
		rec, later := r.record(), r.AddChunk(1, 2, 3)
		index := r.Truncate(r.id, 0)
		r.Truncate(later, 0)
		r.Must(r.waitsFor(r.hold("Fence"), func() error { return r.co.FenceDropped(r.ctx, index, false) }))
		for _, s := range rec.Members() {
			r.want("fenced", r.Server(s).Fenced(r.id), index)
		}
		for _, other := range r.Garbage() {
			r.want(fmt.Sprint(other, " is fenced"), r.Server(1).Fenced(other) != 0, other == r.id)
		}
		r.want("in use", r.Fleet.Leases.InUse(r.id), false)
	})
}

func TestTruncationOutwaitsAServerThatDoesNotFence(t *testing.T) {
	each(t, map[string]replicatest.Hook{"failed": replicatest.Fail(dfserr.ErrBusy), "unconfirmed": unconfirmed}, func(r *rig, h replicatest.Hook) {
		r.Server(3).Hook("Fence", h)
		complete := r.drop(false)
		r.wantErr(r.within(time.Second, complete), dfserr.ErrBusy)
		r.Must(complete())
		r.want("its serving lease has expired", r.Fleet.ServingLeaseExpired(3), true)
		r.Sleep(r.ServingLease)
		r.want("exclusions", r.exclusions(), 0)
	})
}

func TestInheritedTruncationWaitsForFormerLeases(t *testing.T) {
	run(t, func(r *rig) {
		r.do(newTerm(1, 2, 3))
		r.Must(r.within(time.Millisecond, r.drop(false)))
		r.newChunk()
		r.Must(r.waitsFor(r.Server(4).Register, r.drop(true)))
	})
}

func TestTruncationFencesWhatItLeavesToSnapshots(t *testing.T) {
	run(t, func(r *rig) {
		r.do(inSnapshot, fail("Activate", dfserr.ErrNoSpace), fail("Fence", dfserr.ErrNoSpace))
		complete := r.drop(false)
		r.wantErr(r.within(time.Second, complete), dfserr.ErrBusy)
		r.Must(r.waitsFor(r.hold("Activate"), complete))
	})
}

func TestFencesAreBatched(t *testing.T) {
	run(t, func(r *rig) {
		var items []chunkcalls.Item
		for id := range dfs.ChunkID(fenceBatch + 1) {
			items = append(items, chunkcalls.Item{Chunk: id + 1, Version: 1})
			r.Fleet.Exclusions.Add(id+1, servers{4})
		}
		r.co.fenceAt(r.ctx, 4, items)
		r.want("calls", r.called("Fence"), servers{4, 4})
		r.want("exclusions", r.exclusions(), 0)
	})
}
