package repairer

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/replicatest"
)

func (f *fixture) mayReduceAsking() bool {
	return f.r.Defects.MayReduceAsking(f.ctx, f.id, f.record(), f.staying)
}

func TestMayReduceAsking(t *testing.T) {
	table(t, map[string]bool{
		"unreported leaving":            true,
		"unreported+gone leaving":       false,
		"unreported+discarded leaving":  false,
		"unreported+oldDisk leaving":    false,
		"unreported+failedDisk leaving": false,
		"unreported+unusable leaving":   false,
		"unreported+rotten leaving":     false,
		"unreported+corrupt leaving":    false,

		"readonly corrupt+leaving":                false,
		"restarted+torn joining unsynced+leaving": false,
		"restarted+torn missing unsynced+leaving": false,

		"unborn fresh: unreported leaving":       true,
		"unborn fresh: unreported+!Stat leaving": false,
	}, (*fixture).mayReduceAsking)
}

func TestAnswerNeedsAProcessThatKnowsItsDisks(t *testing.T) {
	with(t, "rebooted+unreported unreported+!Stat leaving", func(f *fixture) {
		s := f.Server(1)
		s.Registration().HasReply.Store(false)
		expect(f, "before the first reply to a heartbeat", f.mayReduceAsking(), false)
		s.Heartbeat()
		expect(f, "after that reply", f.mayReduceAsking(), true)
		answers := f.r.Defects.askUnreported(f.ctx, f.id, f.record(), f.staying)
		s.Restart()
		expect(f, "with the answer of an earlier process", f.r.Defects.mayReduceGiven(f.id, f.record(), f.staying, answers), false)
	})
}

func TestJudge(t *testing.T) {
	with(t, "dirty: whole", func(f *fixture) {
		fresh, two := f.AddChunk(1), []dfs.ServerID{1, 2}
		born, unborn := chunks.Record{Replicas: two, Born: true}, chunks.Record{Replicas: two, Birth: 10}
		single, incomplete := chunks.Record{Replicas: two[:1]}, chunks.Record{Replicas: two, Fragments: &chunks.Fragments{}}
		damaged, witness := ReplicaFacts{Held: true, Stale: true, ReadOnly: true}, Reporter{Complete: true, Since: 9}
		for name, c := range map[string]struct {
			id    dfs.ChunkID
			rec   chunks.Record
			from  Reporter
			facts ReplicaFacts
			want  Defect
		}{
			"held":                      {rec: born, facts: ReplicaFacts{Held: true}},
			"damaged":                   {rec: born, facts: damaged, want: DefectStale | DefectReadOnly},
			"damaged, and the only one": {rec: single, facts: damaged, want: DefectReadOnly},
			"damaged in an encode":      {rec: incomplete, facts: damaged, want: DefectStale | DefectReadOnly},
			"absent in an encode":       {rec: incomplete},
			"absent":                    {rec: born, from: witness, want: DefectMissing},
			"never leased":              {id: fresh, rec: unborn},
			"lost before a sync":        {id: f.id, rec: unborn, want: DefectMissing},
			"not written yet":           {id: f.id, rec: unborn, from: witness},
			"unborn, and the only one":  {rec: single},
			"unborn on a new disk":      {rec: unborn, from: Reporter{Since: 9}, want: DefectStale},
			"a process of unknown age":  {rec: unborn, from: Reporter{Complete: true}, want: DefectStale},
			"older than the process":    {rec: unborn, from: Reporter{Complete: true, Since: 10}, want: DefectStale},
		} {
			expect(f, name, f.r.Defects.Judge(c.from, c.id, &c.rec, c.facts), c.want)
		}
	})
}

// A replica that counted as missing made its unwritten chunk born, and no primary could then create
// it.
func TestRebootCannotHaveLostALaterChunk(t *testing.T) {
	with(t, "unborn leased: rebooted whole", func(f *fixture) {
		absent := func() Defect {
			return f.r.Defects.Judge(Reporter{Server: 1, Since: 1}, f.id, f.record(), ReplicaFacts{})
		}
		expect(f, "a chunk from before the reboot", absent(), DefectMissing)
		f.addChunk([]string{"unborn"}, f.staying, f.staying)
		f.applyToChunk("leased")
		expect(f, "a later chunk", absent(), 0)
		f.Server(1).Set(func(p *replicatest.Profile) { p.Disk.Failed = true })
		f.Server(1).Heartbeat()
		expect(f, "after a disk has failed", absent(), DefectMissing)
	})
}
