package repairer

import (
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/replicatest"
)

func TestSettled(t *testing.T) {
	settled := func(f *fixture) bool { return f.r.Settled(f.id, f.record()) }
	table(t, map[string]bool{"whole corrupt": false, "whole joining": false, "whole silent": false}, settled)
	with(t, "whole whole", func(f *fixture) {
		expect(f, "before a copy", settled(f), true)
		f.command()
		expect(f, "during a copy", settled(f), false)
	})
}

func TestConfirmFragments(t *testing.T) {
	table(t, map[string]Defect{
		"stripe: stale+missing gone whole":  0,
		"stripe: stale+gone whole whole":    DefectMissing,
		"stripe: fragment1 whole whole":     DefectMissing,
		"stripe: missing+!Stat whole whole": DefectMissing | DefectStale,
		"stripe: noHeader whole whole":      DefectCorrupt,
		"stripe: unusable whole whole":      DefectCorrupt,
		"stripe: rotten whole whole":        DefectCorrupt,
		"stripe: failedDisk whole whole":    DefectReadOnly,
	}, func(f *fixture) Defect {
		f.Hook("Stat", replicatest.After(f.expectLocked))
		err := f.r.ConfirmFragments(f.ctx, f.id, 1)
		expect(f, "it has failed", err != nil, f.defectsOf(1) != 0)
		expect(f, "a rebuild is queued", f.queued() == 1, f.defectsOf(1) != 0)
		return f.defectsOf(1)
	})
	with(t, "deleted: whole", func(f *fixture) { f.expectError(f.r.ConfirmFragments(f.ctx, f.id, 1), dfserr.ErrNotExist) })
}

func TestScanConfirmsTheFragmentsOfLiveServers(t *testing.T) {
	with(t, "stripe: stale stale+away whole", func(f *fixture) {
		f.scan()
		expect(f, "defects", []Defect{f.defectsOf(1), f.defectsOf(2)}, []Defect{0, DefectStale})
		expect(f, "the next scan starts no job", f.scan().Exact, true)
	})
}

func TestEndOfARebuild(t *testing.T) {
	for name, c := range map[string]struct {
		err             error
		stray, backsOff bool
	}{
		"success":       {},
		"no answer":     {err: dfserr.ErrUnavailable, stray: true, backsOff: true},
		"no space":      {err: dfserr.ErrNoSpace, backsOff: true},
		"no sources":    {err: dfserr.ErrNoReplica, backsOff: true},
		"a new version": {err: dfserr.ErrStaleVersion, stray: true},
		"no record":     {err: dfserr.ErrNotExist, stray: true},
	} {
		with(t, "stripe: whole whole dead", func(f *fixture) {
			f.coder.err = c.err
			f.r.execute(f.ctx, f.command())
			expect(f, name+": the target has a stray", f.r.isStray(f.id, 4), c.stray)
			expect(f, name+": running copies", f.r.Status().Running, 0)
			expect(f, name+": tasks", f.queued(), 1)
			expect(f, name+": the planner backs off", len(f.next()) == 0, c.backsOff)
		})
	}
}

func TestRebuildIsNotTakenForACopy(t *testing.T) {
	with(t, "stripe: whole whole dead", func(f *fixture) {
		f.command()
		expect(f, "the target's log is spared", f.r.Copying(f.id, 4), false)
		f.Go(f.r.executeLoop)
		f.Sleep(copyPollInterval)
		expect(f, "polls", f.calls("Stat"), 0)
		f.expectError(f.r.finishCopy(f.ctx, f.id, 4), dfserr.ErrStaleVersion)
	})
}

func TestRebuildDestroysNoNeededFragment(t *testing.T) {
	table(t, map[string]string{
		"stripe: whole away dead stray+fragment1":    "fragment 1 to server 4",
		"stripe: whole corrupt dead stray+fragment1": "fragment 1 to server 4",
		"stripe: whole whole dead stray+fragment1":   "fragment 2 to server 4",
		"stripe: whole whole dead stray+fragment3":   "fragment 2 to server 4",
		"stripe: corrupt whole dead stray+noHeader":  "fragment 2 to server 4",
	}, func(f *fixture) string {
		f.r.execute(f.ctx, f.command())
		return f.coder.ordered()
	})
}

func TestLimitForRacks(t *testing.T) {
	with(t, "stripe: whole whole whole", func(f *fixture) {
		limits := func() (byOwnLimit [4]int) {
			rec := f.record()
			f.r.mu.Lock()
			defer f.r.mu.Unlock()
			f.r.updatePlacerLocked()
			for own := range byOwnLimit {
				rec.Fragments = &chunks.Fragments{Data: 2, PerRack: own}
				byOwnLimit[own] = f.r.perRackLocked(rec)
			}
			return byOwnLimit
		}
		expect(f, "one rack", limits(), [4]int{0, 1, 2, 3})
		f.change("rackB")
		expect(f, "two racks", limits(), [4]int{2, 1, 2, 2})
		f.change("whole rackC")
		expect(f, "three racks", limits(), [4]int{1, 1, 1, 1})
	})
}
