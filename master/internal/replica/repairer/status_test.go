package repairer

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// problems names the counts that are not zero.
func problems(s Status) string {
	counts := map[string]int64{
		"under": s.Under, "over": s.Over, "missing": s.Missing, "corrupt": s.Corrupt, "oneRack": s.OneRack, "waiting": s.Waiting,
		"degraded": s.Stripes.Degraded, "unreadable": s.Stripes.Unreadable, "outside": outsideChunks(s.Outside),
	}
	maps.DeleteFunc(counts, func(_ string, n int64) bool { return n == 0 })
	return strings.Join(slices.Sorted(maps.Keys(counts)), " ")
}

func TestFullAndPartialScansCountTheSame(t *testing.T) {
	table(t, map[string]string{
		"large: whole whole rackB":                    "",
		"large: whole whole":                          "under",
		"large: whole whole whole whole":              "over",
		"large: whole whole whole other+rackB":        "oneRack",
		"large: away dead":                            "under waiting",
		"large: dead":                                 "missing under",
		"large stripe: whole whole rackB":             "oneRack",
		"large stripe: whole whole dead":              "degraded under",
		"large stripe: whole dead dead":               "degraded missing under unreadable",
		"large stripe: whole whole rackB other+rackC": "oneRack",
	}, func(f *fixture) string {
		full := f.scan()
		for range 2 {
			expect(f, "a partial scan", f.scan(), full)
		}
		return problems(full)
	})
}

func TestPartialScanFindsNewProblems(t *testing.T) {
	for servers, want := range map[string]string{"away": "under", "unreported": "under", "corrupt": "corrupt under"} {
		with(t, "large: whole whole whole", func(f *fixture) {
			f.scan()
			in, troubled := f.r.problemScope()
			f.change(servers)
			f.Must(f.r.scan(f.ctx, in, troubled))
			expect(f, servers, problems(f.r.Status()), want)
		})
	}
	with(t, "large: whole away", func(f *fixture) {
		f.scan()
		f.Server(2).Register()
		expect(f, "after the return of a server", problems(f.scan()), "under")
	})
	with(t, "large: whole whole whole", func(f *fixture) {
		f.r.Observe(f.id)
		f.scan()
		f.SetReplicas(f.id, 1, 2)
		expect(f, "a chunk that is no longer watched", problems(f.scan()), "")
		in, troubled := f.r.problemScope()
		f.r.Changed(f.id)
		f.Must(f.r.scan(f.ctx, in, troubled))
		expect(f, "a chunk that has just changed", problems(f.r.Status()), "under")
	})
}

func TestPartialScansWatchUnfinishedChunks(t *testing.T) {
	watched := func(f *fixture) bool {
		f.scan()
		in, _ := f.r.problemScope()
		return slices.Contains(in.IDs, f.id)
	}
	table(t, map[string]bool{
		"large single: whole":              false,
		"large single unborn fresh: whole": true,
		"large single inactive: whole":     true,
		"large single: away":               false, // its server stands for it
	}, watched)
	with(t, "large: whole", func(f *fixture) {
		f.id = f.AddFile(replicatest.File{Servers: []dfs.ServerID{1, 2, 3, 4}, Replication: 5})[0]
		f.Pin(f.id)
		f.Truncate(f.id, 0)
		f.Must(f.r.synchronize(f.ctx, f.id))
		expect(f, "a snapshot's chunk that waits for more servers", watched(f), true)
	})
}

func TestIncompleteCoverageNeedsAFullScan(t *testing.T) {
	with(t, "large: whole whole whole", func(f *fixture) {
		f.scan()
		f.SetReplicas(f.id, 1, 2)
		f.Hook("View", replicatest.Once(unavailable()))
		f.expectError(f.r.scan(f.ctx, records.AllChunks(), nil), dfserr.ErrUnavailable)
		f.Must(f.r.scan(f.ctx, records.OnServers(), nil))
		expect(f, "after a failed scan", problems(f.scan()), "under")
	})
	r := &Repairer{coverage: coverage{watched: make(map[dfs.ChunkID]uint64, maxWatched)}}
	for id := range dfs.ChunkID(maxWatched + 1) {
		r.watchLocked(id)
	}
	if r.coverage.end(true, nil); r.coverage.complete {
		t.Error("the coverage is complete, although a chunk is not watched")
	}
}

func TestChangesThatNeedAFullScan(t *testing.T) {
	for _, c := range []struct{ setup, servers, want string }{
		{"large: whole whole whole", "whole whole whole rackB", "oneRack"},
		{"large: whole whole whole", "ssd", "outside"},
		{"large stripe: whole rackB rackC", "rackB", "oneRack"},
	} {
		with(t, c.setup, func(f *fixture) {
			f.coder.err = dfserr.ErrNoSpace
			f.start(time.Second)
			expect(f, "at first", problems(f.r.Status()), "")
			f.change(c.servers)
			f.Sleep(3 * time.Second)
			expect(f, "after the change", problems(f.r.Status()), c.want)
		})
	}
}

func TestUnnoticedProblemIsFound(t *testing.T) {
	for name, trigger := range map[string]func(f *fixture){
		"on request":   func(f *fixture) { f.r.ScanAll() },
		"by the audit": func(f *fixture) { f.Sleep(scanEvery) },
	} {
		with(t, "large: whole whole whole", func(f *fixture) {
			f.Go(f.r.scanLoop)
			f.Sleep(time.Second)
			f.SetReplicas(f.id, 1, 2)
			trigger(f)
			f.Sleep(time.Second)
			expect(f, name, problems(f.r.Status()), "under")
			expect(f, name+": the counts are exact", f.r.Status().Exact, true)
		})
	}
}

func TestEventsMakeTheCountsInexact(t *testing.T) {
	with(t, "whole whole whole", func(f *fixture) {
		for _, c := range []struct {
			name  string
			event func()
			wakes bool
		}{
			{"a change of servers", f.r.Wake, true},
			{"a new version", func() { f.r.ConfigsChanged([]*dfsv1.ChunkConfig{{Chunk: uint64(f.id)}}) }, true},
			{"a lost server", func() { f.r.ServerLost(4) }, true},
			{"a defect", func() { f.change("readonly") }, false},
			{"the end of a copy", func() { f.r.endCopy(f.id, f.command().Target, true) }, false},
			{"corruption", func() { f.r.RecordCorrupt(f.id, 2) }, true},
			{"the loss of a target", func() { f.change("away"); f.r.Observe(f.id) }, true},
			{"a drain", func() { f.Must(f.r.Mover.SetDraining(f.ctx, 3, true)) }, true},
			{"a partial scan in place of a full one", func() {
				f.r.ScanAll()
				f.Must(f.r.scan(f.ctx, records.OnServers(), nil))
			}, true},
			{"a change during a scan", func() {
				f.Hook("View", replicatest.Once(replicatest.Before(f.r.Wake)))
				f.Must(f.r.scan(f.ctx, records.AllChunks(), nil))
			}, true},
		} {
			expect(f, "exact before "+c.name, f.scan().Exact, true)
			select {
			case <-f.r.wakeScan:
			default:
			}
			c.event()
			expect(f, "exact after "+c.name, f.r.Status().Exact, false)
			if c.wakes {
				expect(f, "requests for a scan after "+c.name, len(f.r.wakeScan), 1)
			}
		}
	})
}

func TestNewLeaderRaisesNoFalseAlarm(t *testing.T) {
	for setup, wait := range map[string]time.Duration{
		"whole whole unreported":          reportWait,
		"single: other other other whole": fleet.ReregisterGrace,
	} {
		with(t, setup, func(f *fixture) {
			f.newLeader(1, 2, 3)
			f.start(wait - time.Second)
			expect(f, "while a server is expected", f.r.Status(), Status{Totals: repairplan.Totals{Chunks: 1}})
			f.Sleep(3 * time.Second)
			expect(f, "under-replicated chunks later", f.r.Status().Under, 1)
		})
	}
}

func TestInheritedUnsyncedDataIsRuledOutByAScan(t *testing.T) {
	with(t, "large: whole whole whole", func(f *fixture) {
		f.Server(1).Set(func(p *replicatest.Profile) { p.Settling = true })
		f.newLeader(1, 2, 3, 4)
		for range 2 {
			f.scan()
			expect(f, "unknown before the primary has reported", f.Fleet.Inherited.Incomplete(), true)
		}
		f.Server(1).Set(func(p *replicatest.Profile) { p.Settling = false })
		f.scan()
		expect(f, "unknown afterwards", f.Fleet.Inherited.Incomplete(), false)
	})
}

func TestOnlyANewSecondRackNeedsAFullScan(t *testing.T) {
	for _, hadSeveral := range []bool{false, true} {
		var c coverage
		c.begin(true, hadSeveral)
		if c.begin(false, true); c.fullWanted == hadSeveral {
			t.Errorf("the last full scan saw several racks: %v; another is wanted: %v", hadSeveral, c.fullWanted)
		}
	}
}
