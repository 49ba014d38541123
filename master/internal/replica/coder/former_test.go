package coder

import (
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// withhold takes all servers from the stripe's record, as a restore does, and leaves their strays.
func (w *world) withhold() {
	for i, server := range fragmentServers {
		w.Apply(&dfsv1.Command{Op: &dfsv1.Command_FinishRebuild{FinishRebuild: &dfsv1.FinishRebuildCommand{
			Stripe: uint64(w.stripe), ExpectVersion: uint64(w.Record(w.stripe).Version), Index: uint32(i), Server: uint64(dfs.NoServer(i)),
		}}})
		w.reportStray(w.stripe, server)
	}
}

func TestDecodeMarksFragments(t *testing.T) {
	spare := len(fragmentServers) - chunks.MarksForDecode(testGoal.Code)
	hook := func(w *world, h replicatest.Hook, n int) {
		w.each(func(s *replicatest.Server) { s.Hook("RenewReplica", h) }, fragmentServers[:n]...)
	}
	runCoded(t, "or does not commit", func(w *world) {
		hook(w, replicatest.Fail(dfserr.ErrDiskFailed), spare+1)
		w.expect(w.decode(), dfserr.ErrBusy)
		w.expectCoded(fragmentServers...)
	})
	runCoded(t, "and waits for no more than it needs", func(w *world) {
		hook(w, replicatest.Until(make(chan struct{})), spare)
		w.giveUpAfter(stragglerWait)
		w.Must(w.decode())
	})
}

func TestWithheldStripe(t *testing.T) {
	relist := func(w *world) error {
		return w.coder.Rebuild(w.ctx, w.stripe, w.Record(w.stripe).Version, 0, fragmentServers[0], 0)
	}
	runCoded(t, "returns with enough fragments", func(w *world) {
		w.withhold()
		w.Must(relist(w))
		w.check(slices.Contains(w.Record(w.stripe).Replicas, fragmentServers[0]), "the fragment is not listed")
	})
	runCoded(t, "stays without them", func(w *world) {
		w.withhold()
		w.stop(fragmentServers[len(fragmentServers)-chunks.MarksForDecode(testGoal.Code):]...)
		w.expect(relist(w), dfserr.ErrNoReplica)
	})
	run(t, "is not replaced by a replica from before the encode", func(w *world) {
		w.makeCodedWithStray()
		w.withhold()
		w.expect(w.rescue(), dfserr.ErrNoReplica)
	})
}
