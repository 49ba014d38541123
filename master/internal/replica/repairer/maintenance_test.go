package repairer

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
)

func TestScanActivates(t *testing.T) {
	table(t, map[string]int{
		"whole whole whole":    0,
		"whole stale":          1,
		"whole unsynced":       1,
		"inactive: whole dead": 1,
		"inactive: whole away": 0,
		"unborn: whole":        1,
		"unborn leased: whole": 0,
	}, func(f *fixture) int {
		f.scan()
		return f.calls("Activate")
	})
}

func TestOnlyASeedIsActivatedWithoutALiveMember(t *testing.T) {
	with(t, "inactive: dead", func(f *fixture) {
		needs := func(born bool, seed string) bool {
			rec := f.record()
			rec.Born, rec.Seed = born, []byte(seed)
			f.r.mu.Lock()
			defer f.r.mu.Unlock()
			return f.r.needsActivationLocked(f.id, rec, f.Fleet.States())
		}
		expect(f, "without a seed", needs(true, ""), false)
		expect(f, "with the seed of an unborn chunk", needs(false, "x"), false)
		expect(f, "with the seed of a born chunk", needs(true, "x"), true)
	})
}

func TestOnlyAnAbandonedEncodeIsEnded(t *testing.T) {
	table(t, map[string]string{
		"encoding: whole away":             "abandon",
		"encoding converting: whole whole": "",
		"whole whole":                      "",
	}, func(f *fixture) string {
		f.scan()
		return f.coder.ordered()
	})
}

func TestFailedJobBacksOff(t *testing.T) {
	with(t, "whole", func(f *fixture) {
		var j job
		var runs atomic.Int64
		runsAfter := func(wanted int) int64 {
			f.r.startJob(&j, wanted, func(context.Context) int64 {
				runs.Add(1)
				<-time.After(time.Second)
				return int64(wanted)
			})
			f.Sleep(time.Second / 2)
			return runs.Load()
		}
		expect(f, "runs for one chunk", runsAfter(1), 1)
		expect(f, "runs while the job is busy", runsAfter(2), 1)
		expect(f, "runs for the failed chunk", runsAfter(1), 1)
		expect(f, "runs for a further chunk", runsAfter(2), 2)
		f.Sleep(jobRetryDelay + time.Second)
		expect(f, "runs after the delay", runsAfter(1), 3)
		f.Sleep(time.Second)
	})
}

func TestDropMissing(t *testing.T) {
	table(t, map[string]string{
		"whole missing+gone":                "1",
		"restarted+!Stat missing+gone":      "1 2",
		"whole missing":                     "1 2",
		"whole missing+!Stat":               "1 2, failed",
		"away missing+gone":                 "1 2",
		"!Reconfigure: whole missing+gone":  "1 2, failed",
		"unborn: !Stat missing":             "1 2, failed",
		"unborn !CutDone: rebooted missing": "1 2, failed",
		"stripe: whole whole missing+gone":  "1 2 3, failed",
	}, func(f *fixture) string { return f.outcome(f.r.dropMissing(f.ctx) > 0) })
}

// An accepted loss makes a chunk start again without logs. Repair used to drop one of its servers
// then, or to mark it born, so that it could not be read.
func TestLossIsAcceptedDuringDropMissing(t *testing.T) {
	with(t, "unborn: missing missing", func(f *fixture) {
		f.Hook("Stat", replicatest.Before(func() {
			f.r.Defects.Update(f.id, 1, 0, DefectMissing)
			f.r.Defects.Update(f.id, 2, 0, DefectMissing)
		}))
		expect(f, "the members", f.outcome(f.r.dropMissing(f.ctx) > 0), "1 2")
		expect(f, "born", f.record().Born, false)
	})
}

func TestLossOfAnUnbornReplicaNeverReadsAsAHole(t *testing.T) {
	born := func(f *fixture) bool {
		f.r.dropMissing(f.ctx)
		return f.record().Born
	}
	table(t, map[string]bool{
		"unborn: missing whole": false,
		"unborn: missing unreported rebooted joining+gone stale silent": true,
	}, born)
	with(t, "unborn: missing whole", func(f *fixture) {
		f.Server(2).Put(f.id, replicatest.Valid(f.record().Version, 1))
		expect(f, "a chunk with a written replica is born", born(f), true)
	})
}

func TestRelease(t *testing.T) {
	table(t, map[string]string{
		"dead whole":                          "0 kept; 2",
		"dead stale":                          "1 kept; 1 2",
		"dead restarted+torn":                 "1 kept; 1 2",
		"dead restarted+!Stat":                "1 kept; 1 2",
		"!Reconfigure: dead whole":            "0 kept; 1 2, failed",
		"stripe: dead whole whole":            "0 kept; 1 2 3",
		"stripe: dead whole corrupt":          "0 kept; 1 2 3",
		"stripe: dead whole corrupt+unusable": "1 kept; 1 2 3",
		"stripe: whole whole away":            "1 kept; 1 2 3",
	}, func(f *fixture) string {
		planned, err := f.r.Release(f.ctx, 1, Plan)
		f.Must(err)
		expect(f, "proposals of the dry run", f.calls("Reconfigure"), 0)
		kept, err := f.r.Release(f.ctx, 1, Begin)
		expect(f, "the result of the dry run", planned, kept)
		return fmt.Sprintf("%d kept; %s", kept, f.outcome(err != nil))
	})
}

func TestReleaseWaitsForABusyDisk(t *testing.T) {
	with(t, "dead restarted", func(f *fixture) {
		openAt := time.Now().Add(10 * time.Second)
		f.Server(2).Hook("Stat", func(ctx context.Context, call *replicatest.Call) error {
			return replicatest.Delay(time.Until(openAt))(ctx, call)
		})
		_, err := f.r.Release(f.ctx, 1, Begin)
		expect(f, "members", f.outcome(err != nil), "2")
	})
}

func TestInterruptedReleaseFails(t *testing.T) {
	with(t, "whole", func(f *fixture) {
		f.EndTerm()
		_, err := f.r.Release(f.Context, 2, Plan)
		f.expectError(err, context.Canceled)
	})
}

func TestReleaseReadsTheRecordAgain(t *testing.T) {
	table(t, map[string]bool{"deleted: whole": true, "other stale": true, "!View: whole whole": false}, func(f *fixture) bool {
		gone, err := f.r.releaseChunk(f.ctx, f.id, 1, Begin, "test")
		expect(f, "it has succeeded", err == nil, gone)
		return gone
	})
}

func TestReleaseOfAFormerMemberChangesNothing(t *testing.T) {
	with(t, "other whole whole whole", func(f *fixture) {
		before := f.record().Version
		gone, err := f.r.releaseChunk(f.ctx, f.id, 1, Begin, "test")
		expect(f, "it has succeeded", gone && err == nil, true)
		expect(f, "the version", f.record().Version, before)
	})
}

func TestReleaseFailsWithoutTheRecords(t *testing.T) {
	with(t, "!View: dead", func(f *fixture) {
		_, err := f.r.Release(f.ctx, 1, Plan)
		f.expectError(err, dfserr.ErrUnavailable)
	})
}
