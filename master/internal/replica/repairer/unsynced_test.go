package repairer

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/replicatest"
)

func TestRecordPowerLoss(t *testing.T) {
	table(t, map[string]Defect{
		"dirty: whole whole":       DefectUnsynced,
		"whole whole":              0,
		"dirty: whole":             0,
		"dirty: other whole whole": 0,
	}, func(f *fixture) Defect {
		f.r.Defects.RecordPowerLoss(1)
		return f.defectsOf(1)
	})
}

func TestRecordReportedUnsynced(t *testing.T) {
	table(t, map[string]bool{
		"whole rebooted whole":         true,
		"other rebooted whole":         false,
		"stripe: whole rebooted whole": false,
	}, func(f *fixture) bool {
		f.r.Defects.RecordReportedUnsynced(f.id, 1)
		_, unsynced := f.Fleet.Leases.Used(f.id)
		expect(f, "the rebooted replica is unsynced", f.defectsOf(2) == DefectUnsynced, unsynced)
		expect(f, "the defects of another replica", f.defectsOf(3), 0)
		return unsynced
	})
}

// An absent replica may be the only one with the unsynced writes, so one power failure is no reason
// to go on without it.
func TestWhenAnAbsentReplicaIsNotAwaited(t *testing.T) {
	table(t, map[string]Defect{
		"away+leaving rebooted+stale rebooted+unsynced":   DefectUnsynced,
		"away+leaving rebooted+missing rebooted+unsynced": DefectUnsynced,
		"away+leaving rebooted+stale unsynced":            0,
		"away+leaving rebooted rebooted":                  0,
		"away+leaving rebooted rebooted stale":            0,
		"leaving rebooted+stale rebooted+unsynced":        0,
	}, func(f *fixture) Defect {
		f.mayReduceAsking()
		return f.defectsOf(1)
	})
}

func TestPowerLossBeforeTheTerm(t *testing.T) {
	with(t, "!Activate: rebooted whole", func(f *fixture) {
		witnessed := f.AddChunk(1, 3)
		f.newLeader(1, 3, 4)
		f.Server(2).Restart()
		state := func() Defect { return f.r.Defects.StateOf(f.id, 1, f.record()) }
		expect(f, "before any scan", state(), DefectUnsynced)
		f.Hook("View", replicatest.Once(unavailable()))
		f.expectError(f.r.scan(f.ctx, records.AllChunks(), nil), dfserr.ErrUnavailable)
		expect(f, "after a failed scan", state(), DefectUnsynced)
		f.scan()
		expect(f, "after a scan", state(), DefectUnsynced)
		expect(f, "a chunk with a witness", f.r.Defects.Of(witnessed, 1), 0)
		f.Hook("Activate", nil)
		f.Must(f.r.synchronize(f.ctx, f.id))
		expect(f, "after an activation", state(), 0)
	})
}

func TestRecoveryStatus(t *testing.T) {
	with(t, "rebooted+unsynced+stale unreported", func(f *fixture) {
		status := func(s dfs.ServerID) [2]bool {
			sound, mayBeUnsynced := f.r.Defects.RecoveryStatus(s, f.Server(s).Registration())
			return [2]bool{sound, mayBeUnsynced}
		}
		expect(f, "without a report", status(2), [2]bool{false, false})
		expect(f, "with both defects", status(1), [2]bool{false, true})
		f.r.Defects.Update(f.id, 1, 0, DefectStale)
		expect(f, "with an unsynced replica", status(1), [2]bool{true, true})
		f.r.Defects.Update(f.id, 1, 0, DefectUnsynced)
		expect(f, "without defects", status(1), [2]bool{true, false})
	})
}

func TestUnsyncedChunkIsActivated(t *testing.T) {
	table(t, map[string]string{
		"dirty: whole whole":          "after the timeout",
		"leased: whole whole":         "never",
		"leased: whole unsynced":      "at once",
		"leased: whole unsynced away": "after the timeout",
	}, func(f *fixture) string {
		f.Go(f.r.unsyncedLoop)
		if f.Sleep(noPrimaryTimeout - time.Second); f.calls("Activate") > 0 {
			return "at once"
		}
		if f.Sleep(time.Second); f.calls("Activate") > 0 {
			return "after the timeout"
		}
		return "never"
	})
}

func TestCodedChunkDoesNotStayUnsynced(t *testing.T) {
	with(t, "coded dirty: whole whole whole", func(f *fixture) {
		f.start(noPrimaryTimeout)
		expect(f, "unsynced chunks", len(f.Fleet.Leases.UnsyncedChunks()), 0)
	})
}
