package coder

import (
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestRebuild(t *testing.T) {
	runCoded(t, "moves a fragment", func(w *world) {
		w.Must(w.rebuild())
		w.expectCoded(4, 6, 7, 8, spareServer)
		w.expectServers("the stored fragments", w.Holders(w.stripe), 4, 6, 7, 8, spareServer)
		sources := serversOf(w.Seen("BuildFragment")[0].Request.(*dfsv1.BuildFragmentRequest).GetFragments())
		w.check(slices.Equal(sources, fragmentServers), "the sources are %d", sources)
		w.check(w.coder.Rebuilds.Load() == 1, "%d rebuilds are counted", w.coder.Rebuilds.Load())
	})
	runCoded(t, "restores a fragment in place", func(w *world) {
		w.Server(5).Put(w.stripe, nil)
		w.Must(w.coder.Rebuild(w.ctx, w.stripe, w.Record(w.stripe).Version, 1, 5, dfs.ShareRepair))
		w.expectCoded(fragmentServers...)
		w.expectCalls("Fence", 0)
	})
	runCoded(t, "works for a chunk that only a snapshot has", func(w *world) {
		w.leaveToSnapshot()
		w.Must(w.rebuild())
	})
	runCoded(t, "locks the chunk before its stripe", func(w *world) {
		unlock, _ := w.Locks.TryLock(w.id)
		result := w.start(w.rebuild)
		w.check(!w.locked(w.stripe), "the rebuild holds the stripe's lock while it waits for the chunk's")
		unlock()
		w.Must(<-result)
	})
}

func TestRebuildRefusals(t *testing.T) {
	runCoded(t, "an outdated order", func(w *world) {
		w.expect(w.coder.Rebuild(w.ctx, w.stripe, w.Record(w.stripe).Version-1, 1, spareServer, dfs.ShareRepair), dfserr.ErrStaleVersion)
		w.expectCalls("Renew", 0)
	})
	runCoded(t, "a decoded chunk", func(w *world) {
		w.Must(w.decode())
		w.expect(w.rebuild(), dfserr.ErrNotExist)
	})
	runCoded(t, "a failed target", func(w *world) {
		w.Hook("BuildFragment", replicatest.Fail(dfserr.ErrNoSpace))
		w.expect(w.rebuild(), dfserr.ErrNoSpace)
		w.expectCoded(fragmentServers...)
	})
	runCoded(t, "a lost reply", func(w *world) {
		w.Hook("FinishRebuild", replicatest.LoseReply(dfserr.ErrUnavailable))
		w.expect(w.rebuild(), dfserr.ErrUnavailable)
		w.check(w.Server(5).Replica(w.stripe) != nil, "a rebuild that has failed deletes the former copy")
	})
	runCoded(t, "an unknown outcome", func(w *world) {
		w.Hook("FinishRebuild", replicatest.LoseReply(dfserr.ErrUnavailable))
		w.Hook("Stat", replicatest.Fail(dfserr.ErrNotExist))
		w.expect(w.rebuild(), dfserr.ErrUnavailable)
		w.check(w.Server(5).Replica(w.stripe) != nil, "the former copy is deleted, although the new one is not confirmed")
	})
}
