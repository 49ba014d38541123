package repairer

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/replicatest"
)

func TestLoopsRestoreTheReplication(t *testing.T) {
	table(t, map[string]string{
		"whole whole dead":               "1 2 4",
		"whole whole whole half":         "1 2 3",
		"whole whole whole stray":        "1 2 3",
		"whole whole missing other+full": "1 2 3",
		"corrupt corrupt corrupt":        "1 2 3",
	}, func(f *fixture) string {
		f.scan()
		f.start(copyPollInterval + 3*time.Second)
		expect(f, "problems", problems(f.r.Status()), "")
		expect(f, "replicas on live servers", len(slices.DeleteFunc(f.Holders(f.id), f.Fleet.Dead)), 3)
		return f.members()
	})
}

func TestNothingIsRepairedInSafeMode(t *testing.T) {
	with(t, "large: whole whole other other other other", func(f *fixture) {
		f.newLeader(1, 2, 3)
		f.change("whole draining stray+oldSeq")
		f.applyToChunk("dirty")
		f.updatePlacer()
		f.start(noPrimaryTimeout + time.Second)
		expect(f, "tasks", f.queued(), 0)
		f.scan() // executeLoop must refuse by itself too
		f.Sleep(repairTick)
		expect(f, "orders in safe mode", len(f.Seen("CopyReplica", "Activate", "ReleasePins")), 0)
		f.Server(4).Register()
		f.Sleep(repairTick)
		expect(f, "orders after safe mode", len(f.Seen("CopyReplica", "Activate")), 2)
	})
}

func TestObsoleteTaskIsForgotten(t *testing.T) {
	with(t, "whole whole dead", func(f *fixture) {
		f.r.Observe(f.id)
		f.Server(3).Start()
		f.scan()
		expect(f, "tasks for a healthy chunk", f.queued(), 0)
		f.r.RecordCorrupt(f.id, 1)
		f.BeginStripe(f.id, 2, 1, 2, 3)
		f.Server(3).Drain()
		f.r.Observe(f.record().Encoding)
		expect(f, "tasks for a chunk and its incomplete stripe", f.queued(), 1)
		f.Truncate(f.id, 0)
		f.r.Observe(f.id)
		expect(f, "tasks for a deleted chunk", f.queued(), 0)
	})
}

func TestLoweredChunkIsObservedAfterItsCommand(t *testing.T) {
	with(t, "single: whole whole", func(f *fixture) {
		index, err := f.Records.Index()
		f.Must(err)
		f.r.ChunksLowered(index+1, []dfs.ChunkID{f.id})
		f.Sleep(time.Second)
		expect(f, "tasks before the command", f.queued(), 0)
		f.Must(f.Records.Barrier(f.ctx))
		f.Sleep(time.Second)
		expect(f, "tasks after the command", f.queued(), 1)
	})
}

func TestCopiesStartAsSoonAsTheLimitsAllow(t *testing.T) {
	with(t, "whole whole whole", func(f *fixture) {
		expectOrders := func(when string, want int) {
			f.Sleep(0)
			expect(f, "orders "+when, f.calls("CopyReplica"), want)
		}
		limit := func(copies int) {
			v := *f.Settings()
			v.RepairCopies = copies
			f.SetSettings(v)
			f.r.SettingsChanged()
		}
		f.Go(f.r.executeLoop)
		limit(1)
		expectOrders("without tasks", 0)
		for _, id := range f.AddFile(replicatest.File{Servers: []dfs.ServerID{1, 2}, Replication: 3, Chunks: 4}) {
			f.r.Observe(id)
		}
		expectOrders("at first", 1)
		limit(2)
		expectOrders("with a higher limit", 2)
		for _, c := range f.r.Moving(1).Copies {
			f.r.endCopy(c.Chunk, c.Target, true)
		}
		expectOrders("after the end of a copy", 3)
	})
}

// A decision that saw a server's report without its defects could drop the last whole replica. The
// race detector would miss that, because the fleet has a lock of its own.
func TestReportAndDecisionsExcludeEachOther(t *testing.T) {
	with(t, "unreported leaving", func(f *fixture) {
		var ended atomic.Int64
		var wg sync.WaitGroup
		ds, rec := f.r.Defects, f.record()
		f.r.mu.Lock()
		for _, call := range []func(){
			func() { ds.Reported(f.Server(1).Process(), nil) },
			func() { ds.MayReduceTo(f.id, rec, f.staying) },
			func() { ds.Count(f.id, rec, nil) },
			func() { ds.StateOf(f.id, 1, rec) },
			func() { ds.Of(f.id, 1) },
			func() { ds.Update(f.id, 1, DefectStale, 0) },
			func() { ds.RecoveryStatus(1, f.Server(1).Registration()) },
			func() { f.r.Copying(f.id, 1) },
			func() { f.r.Replaced(f.id, 1) },
		} {
			wg.Go(func() {
				call()
				ended.Add(1)
			})
		}
		for range 100 { // synctest.Wait does not return while a goroutine waits for a mutex
			runtime.Gosched()
		}
		expect(f, "calls that have ended without the lock", ended.Load(), 0)
		expect(f, "the server has reported", f.Fleet.States()[1].Reported, false)
		f.r.mu.Unlock()
		wg.Wait()
	})
}
