package repairer

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/repairplan"
)

func TestSalvageKeepsAFormerReplica(t *testing.T) {
	with(t, "corrupt+rotten stray+corrupt+rotten", func(f *fixture) {
		c := repairplan.Command{Kind: repairplan.Copy, Chunk: f.id, Version: f.record().Version, Source: 1, Target: 2, Salvage: true}
		f.r.beginLocked(c)
		expect(f, "the members", f.outcome(f.r.orderCopy(f.ctx, c) != nil), "1 2")
		expect(f, "copies", f.calls("CopyReplica"), 0)
		expect(f, "the defects of the target", f.defectsOf(2), DefectCorrupt)
	})
}

// The absent disk may have the last intact copy of a block, which the new replica would supersede.
func TestSalvageWaitsForTheDiskOfItsTarget(t *testing.T) {
	table(t, map[string]int{"corrupt+rotten other": 1, "corrupt+rotten other+lacksDisk": 0}, func(f *fixture) int {
		c := repairplan.Command{Kind: repairplan.Copy, Chunk: f.id, Version: f.record().Version, Source: 1, Target: 2, Salvage: true}
		f.r.beginLocked(c)
		err := f.r.orderCopy(f.ctx, c)
		expect(f, "it fails", err != nil, f.calls("CopyReplica") == 0)
		return f.calls("CopyReplica")
	})
}

func TestCorruptReplicaStaysUntilAnotherHasItsBlocks(t *testing.T) {
	with(t, "corrupt+rotten corrupt+rotten", func(f *fixture) {
		c := repairplan.Command{Kind: repairplan.Reconfigure, Chunk: f.id, Version: f.record().Version, Replicas: []dfs.ServerID{1}, Salvage: true}
		expect(f, "the members", f.outcome(f.r.trim(f.ctx, c) != nil), "1 2, failed")
	})
}

func TestStrayThatCannotCatchUpDoesNotPreventASalvage(t *testing.T) {
	with(t, "corrupt+rotten stray", func(f *fixture) {
		f.Must(f.r.trim(f.ctx, f.command()))
		left, err := f.r.releaseChunk(f.ctx, f.id, 2, Begin, "it cannot catch up")
		f.Must(err)
		expect(f, "the stray has left", left, true)
		f.Sleep(0)
		expect(f, "it is a stray again", f.r.isStray(f.id, 2), true)
		expect(f, "a salvage follows", f.command().Salvage, true)
	})
}
