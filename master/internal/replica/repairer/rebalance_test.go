package repairer

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
)

// A replica that was just moved off a server must not be reused there, even if that server has
// become the emptiest since the move was planned. It would be moved off again in an endless loop.
func TestMovedReplicaIsNotReused(t *testing.T) {
	for from, want := range map[dfs.ServerID]repairplan.Kind{4: repairplan.Delete, 5: repairplan.Copy} {
		placer := placement.NewPlacer(nil, placement.Options{})
		placer.Update([]placement.Node{{ID: 1, Weight: 1, Fill: 0.9}, {ID: 2, Weight: 1, Fill: 0.9}, {ID: 3, Weight: 1, Fill: 0.9}, {ID: 4, Weight: 1}})
		c := repairplan.Chunk{
			ID: 7, Version: 2, Want: 3, Members: []repairplan.Replica{{Server: 1}, {Server: 2}, {Server: 3}},
			Strays: []repairplan.Stray{{Server: 4, Version: 1}},
		}
		b := balance{moving: map[dfs.ChunkID]repairplan.Move{7: {Chunk: 7, From: from, To: 3}}}
		b.apply(&c)
		planner := repairplan.New(placer, repairplan.Limits{})
		planner.Observe(c)
		if got := planner.Next(time.Unix(0, 0)); len(got) != 1 || got[0].Kind != want || got[0].Target != 4 {
			t.Errorf("after a move from server %d: %v", from, got)
		}
	}
}

func (f *fixture) rebalance(change Change) {
	_, _, err := f.r.Mover.Rebalance(f.ctx, change)
	f.Must(err)
	f.Sleep(0)
}

func TestRebalance(t *testing.T) {
	with(t, "half whole whole", func(f *fixture) {
		f.rebalance(Plan)
		expect(f, "after a dry run", f.r.Mover.Balance(), Balance{})
		f.rebalance(Begin)
		f.scan()
		expect(f, "tasks after a scan", f.queued(), 1)
		f.start(copyPollInterval + usageReportDelay/2)
		expect(f, "until heartbeats show the move", f.r.Mover.Balance(), Balance{Begun: true, Running: true, Moved: 1})
		f.Sleep(usageReportDelay)
		f.rebalance(Begin) // nothing is left to move
		expect(f, "at the end", f.r.Mover.Balance(), Balance{Begun: true, Moved: 1})
		expect(f, "members", f.members(), "2 3 4")
		f.newLeader()
		_, _, err := f.r.Mover.Rebalance(f.ctx, Begin)
		f.expectError(err, dfserr.ErrSafeMode)
	})
}

func TestCancelledRunDoesNotAffectTheNext(t *testing.T) {
	with(t, "half whole whole", func(f *fixture) {
		f.rebalance(Begin)
		f.rebalance(Cancel)
		expect(f, "tasks", f.queued(), 0)
		f.rebalance(Begin)
		f.Sleep(2 * repairTick)
		expect(f, "the next run", f.r.Mover.Balance(), Balance{Begun: true, Running: true, Left: 1})
		begun, _ := f.r.Mover.beginMove(1, repairplan.Move{Chunk: f.id, From: 2, To: 4})
		expect(f, "the first run begins a move", begun, false)
	})
}

func TestMoveWaits(t *testing.T) {
	table(t, map[string]int{"half whole whole": 1, "leased: half whole whole": 0, "inactive: half whole whole": 0}, func(f *fixture) int {
		f.rebalance(Begin)
		queued := f.queued()
		f.Fleet.Leases.Revoke(f.id)
		f.Must(f.r.synchronize(f.ctx, f.id))
		f.Sleep(repairTick)
		expect(f, "tasks once the chunk is idle", f.queued(), 1)
		return queued
	})
	with(t, "half whole whole", func(f *fixture) {
		f.r.Observe(f.AddFile(replicatest.File{Servers: []dfs.ServerID{2}, Replication: 2})[0])
		f.rebalance(Begin)
		expect(f, "tasks, including a repair", f.queued(), 1)
	})
}

func TestMovesArePaced(t *testing.T) {
	with(t, "half", func(f *fixture) {
		f.AddFile(replicatest.File{Servers: f.staying, Chunks: 3})
		f.rebalance(Begin)
		f.rebalance(Begin) // the run just continues
		expect(f, "tasks at first", f.queued(), 1)
		f.Sleep(5 * time.Second)
		expect(f, "tasks later", f.queued(), 3)
	})
}

func TestImpossibleMoveIsDropped(t *testing.T) {
	for name, c := range map[string]struct {
		servers string
		members []dfs.ServerID
		left    int64
	}{
		"the source is away":     {servers: "away"},
		"the target is away":     {servers: "whole whole whole away"},
		"the target is draining": {servers: "whole whole whole draining"},
		"the target is full":     {servers: "whole whole whole full"},
		"the copy has filled it": {servers: "whole whole whole full", members: []dfs.ServerID{1, 2, 3, 4}, left: 1},
	} {
		with(t, "half whole whole", func(f *fixture) {
			f.rebalance(Begin)
			f.change(c.servers)
			if c.members != nil {
				f.SetReplicas(f.id, c.members...)
			}
			f.Sleep(repairTick)
			expect(f, name, f.r.Mover.Balance(), Balance{Begun: true, Running: true, Left: c.left})
			expect(f, name+": tasks", int64(f.queued()), c.left)
		})
	}
	with(t, "half whole whole", func(f *fixture) {
		f.rebalance(Begin)
		for _, m := range []repairplan.Move{{Chunk: f.id, From: 5, To: 4}, {Chunk: f.id, From: 1, To: 2}} {
			begun, later := f.r.Mover.beginMove(1, m)
			expect(f, "a move that does not fit the record is kept", begun || later, false)
		}
		f.Truncate(f.id, 0)
		f.Sleep(repairTick)
		expect(f, "the chunk is deleted", f.r.Mover.Balance(), Balance{Begun: true, Running: true})
	})
}

func TestBadReplicaThatIsBeingMovedDoesNotCount(t *testing.T) {
	with(t, "half whole whole", func(f *fixture) {
		f.rebalance(Begin)
		f.change("corrupt")
		expect(f, "corrupt chunks", f.scan().Corrupt, 1)
	})
}

func TestRunWithoutProgressEnds(t *testing.T) {
	for setup, limit := range map[string]time.Duration{
		"inactive: half whole whole": activeWriteWait + usageReportDelay,
		"half whole whole":           moveTimeout,
	} {
		with(t, setup, func(f *fixture) {
			f.rebalance(Begin)
			f.Sleep(limit - repairTick)
			expect(f, "it runs before the limit", f.r.Mover.Balance().Running, true)
			f.Sleep(repairTick)
			expect(f, "it runs after the limit", f.r.Mover.Balance().Running, false)
		})
	}
	with(t, "half whole whole", func(f *fixture) {
		f.rebalance(Begin)
		f.AddChunk(1, 2, 3) // a client writes as much as the run moves
		f.start(copyPollInterval + usageReportDelay + 5*time.Second)
		expect(f, "the run", f.r.Mover.Balance(), Balance{Begun: true, Moved: 1})
	})
}
