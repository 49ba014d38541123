package repairer

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/repairplan"
)

func (f *fixture) mayReduce() bool { return f.r.Defects.MayReduceTo(f.id, f.record(), f.staying) }

func TestMayReduceTo(t *testing.T) {
	table(t, map[string]bool{
		"whole corrupt leaving": true,
		"stale dead+leaving":    false,
		"missing dead+leaving":  false,
		"dead+leaving joining":  false,
		"unreported leaving":    false,
		"silent leaving":        false,

		"unsynced dead+leaving":          false,
		"unsynced unsynced away+leaving": true,
		"unsynced readonly+leaving":      true,

		"corrupt leaving":                           false,
		"corrupt dead+leaving":                      true,
		"corrupt corrupt+unsynced+leaving":          true,
		"corrupt stale+leaving":                     true,
		"corrupt away corrupt+leaving":              false,
		"corrupt unsynced+leaving unsynced+leaving": false,

		"readonly dead+leaving":            true,
		"readonly readonly+leaving":        false,
		"corrupt readonly+leaving":         false,
		"corrupt readonly+corrupt+leaving": true,
		"corrupt readonly+dead+leaving":    true,
	}, (*fixture).mayReduce)
}

func TestUnsyncedReplicaWaitsForABetterOne(t *testing.T) {
	with(t, "unsynced dead+leaving", func(f *fixture) {
		f.setDeadAfter(time.Hour)
		other := f.Record(f.AddChunk(1, 3))
		f.change("whole whole away away")
		f.Sleep(14 * time.Minute)
		expect(f, "after 14 minutes", f.mayReduce(), false)
		f.Sleep(time.Minute + time.Second)
		expect(f, "after 15 minutes", f.mayReduce(), true)
		expect(f, "if the better server is not dead yet", f.r.Defects.MayReduceTo(f.id, &other, f.staying), false)
	})
}

func TestHealthOfMembers(t *testing.T) {
	table(t, map[string]string{
		"whole draining joining joining+readonly":         "good draining good away; 3 good, 0 corrupt",
		"dead missing away unreported stale unsynced":     "dead dead away away away away; 0 good, 0 corrupt",
		"corrupt readonly corrupt+readonly corrupt+stale": "corrupt failed corrupt away; 0 good, 2 corrupt",
		"dead joining joining+draining":                   "dead away away; 0 good, 0 corrupt",
	}, func(f *fixture) string {
		rec, states := f.record(), f.Fleet.States()
		good, corrupt := f.r.Defects.Count(f.id, rec, states)
		f.r.mu.Lock()
		defer f.r.mu.Unlock()
		expect(f, "a forgotten server", f.r.Defects.healthLocked(f.id, 99, states), repairplan.Dead)
		var list []string
		for _, m := range f.r.Defects.membersLocked(f.id, rec, states) {
			list = append(list, m.Health.String())
		}
		return fmt.Sprintf("%s; %d good, %d corrupt", strings.Join(list, " "), good, corrupt)
	})
}

func TestHasUsableSecondary(t *testing.T) {
	table(t, map[string]bool{
		"whole away unsynced": true,
		"whole silent joining corrupt readonly stale missing": false,
	}, func(f *fixture) bool { return f.r.Defects.HasUsableSecondary(f.id, f.record()) })
}

const everyDefect = "unsynced+corrupt+readonly+stale+missing"

func TestReportReplacesOnlyWhatItCanShow(t *testing.T) {
	with(t, everyDefect+" unreported", func(f *fixture) {
		f.r.Defects.Reported(f.Server(1).Process(), nil)
		expect(f, "after a clean report", f.defectsOf(1), DefectUnsynced|DefectCorrupt)
		f.r.Defects.Reported(f.Server(2).Process(), map[dfs.ChunkID]Defect{f.id: DefectMissing})
		expect(f, "after a report of a loss", f.defectsOf(2), DefectMissing)
		expect(f, "the server has reported", f.Fleet.States()[2].Reported, true)
	})
}

func TestActivationClearsOnlyWhatItHasCompared(t *testing.T) {
	with(t, everyDefect+" unsynced stale missing corrupt+readonly", func(f *fixture) {
		suspects := f.r.Defects.Suspects(f.id, f.record())
		expect(f, "suspects", len(suspects), 4)
		f.Server(2).Restart()
		f.change("whole unsynced")
		f.r.Defects.ClearCompared(f.id, suspects)
		expect(f, "the compared replica", f.defectsOf(1), DefectCorrupt|DefectReadOnly)
		expect(f, "the replica on the restarted server", f.defectsOf(2), DefectUnsynced)
	})
}

func TestDefectsOfFormerMembers(t *testing.T) {
	with(t, "readonly+stale+unsynced stale stray+corrupt stray", func(f *fixture) {
		f.r.Defects.Dropped(f.id, []dfs.ServerID{1, 2})
		expect(f, "a replica that cannot be deleted", f.defectsOf(1), DefectReadOnly)
		expect(f, "a replica that awaits its deletion", f.defectsOf(2), DefectStale)
		f.r.Replaced(f.id, 3)
		expect(f, "a deleted replica", f.defectsOf(3), 0)
		expect(f, "strays", f.r.StraysOf(f.id), []repairplan.Stray{{Server: 4, Version: f.record().Version}})
	})
}

func TestLostServerMustReportAgain(t *testing.T) {
	with(t, everyDefect+" stray", func(f *fixture) {
		f.r.ServerLost(1)
		expect(f, "defects", f.defectsOf(1), DefectCorrupt)
		expect(f, "the server has reported", f.Fleet.States()[1].Reported, false)
		expect(f, "the strays of another server", len(f.r.StraysOf(f.id)), 1)
		f.r.ServerLost(2)
		expect(f, "the strays of a lost server", len(f.r.StraysOf(f.id)), 0)
	})
}
