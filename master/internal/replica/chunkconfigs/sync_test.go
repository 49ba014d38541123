package chunkconfigs

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// A primary spares its slowest replica for the writes that the record requires. The record will
// ignore the count of an earlier version, so no one would notice that this replica is short.
func TestSyncRequiresOnlyACountOfThePresentVersion(t *testing.T) {
	const seq = 1000
	type test struct {
		then     step
		required bool
	}
	each(t, map[string]test{"the same version": {nil, true}, "a new version": {renewed, false}}, func(r *rig, c test) {
		count := &dfsv1.HoleCount{Chunk: uint64(r.id), Version: uint64(r.record().Version), Seq: seq}
		r.do(c.then)
		r.Must(r.co.Sync(r.ctx, r.id, count))
		request := r.Seen("Sync")[0].Request.(*dfsv1.SyncRequest)
		r.want("the mutation that the log must have", request.GetAckedSeq(), seq)
		r.want("the mutation counts as required", request.GetRequiredSeq() == seq, c.required)
	})
}
