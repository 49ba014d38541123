package repairer

import (
	"context"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// keepsStray offers server 4's stray for deletion, and reports whether it survives.
func (f *fixture) keepsStray() bool {
	f.Must(f.r.garbage.DropStrays(f.ctx, &garbage.Pass{Server: 4}, []chunkcalls.Item{{Chunk: f.id}}, garbage.Unexplained))
	return f.Server(4).Replica(f.id) != nil
}

func TestKeepsStray(t *testing.T) {
	table(t, map[string]bool{
		"whole whole whole stray":        false,
		"whole whole silent stray":       true,
		"whole whole corrupt stray":      true,
		"whole whole joining stray":      true,
		"whole whole half stray":         true,
		"whole whole half stray+corrupt": false,

		"unreported+gone unreported+gone unreported+gone stray": true,

		"coded: whole whole whole stray":      false,
		"coded: whole whole missing stray":    true,
		"coded: whole whole unreported stray": true,
		"coded: whole whole silent stray":     true,
		"stripe: whole whole whole stray":     false,
		"stripe: whole whole dead stray":      true,
	}, (*fixture).keepsStray)
}

func TestUnreadableStripeRecordKeepsStray(t *testing.T) {
	with(t, "coded !View: whole whole whole stray", func(f *fixture) {
		expect(f, "the stripe is whole", f.r.stripeIsWhole(f.record()), false)
		expect(f, "the stray stays", f.r.KeepsStray(f.id, 4, f.record()), true)
	})
}

func TestDeletedStraysCountAsFreeSpace(t *testing.T) {
	with(t, "whole whole whole", func(f *fixture) {
		for _, s := range f.Servers() { // each replica takes 3% of a disk
			s.Set(func(p *replicatest.Profile) { p.Disk.Capacity = 128 * dfs.MiB })
			s.Fill(64 * dfs.MiB)
		}
		keeps := func() bool { return f.r.KeepsStray(f.id, 4, f.record()) }
		expect(f, "three strays in a row stay", []bool{keeps(), keeps(), keeps()}, []bool{false, false, true})
		f.Server(4).Fill(64*dfs.MiB - 1)
		f.r.Observe(f.id)
		expect(f, "a stray stays after the next heartbeat", keeps(), true)
	})
}

func TestConversionSparesItsLogs(t *testing.T) {
	with(t, "whole whole whole stray", func(f *fixture) {
		release, err := f.r.Spare(f.id, []dfs.ServerID{4})
		f.Must(err)
		_, err = f.r.Spare(f.id, nil)
		f.expectError(err, dfserr.ErrBusy)
		expect(f, "the log stays during the conversion", f.keepsStray(), true)
		release()
		expect(f, "the log stays after the conversion", f.keepsStray(), false)
	})
}

func TestOnlyACurrentStrayJoinsWithoutACopy(t *testing.T) {
	table(t, map[string]string{
		"whole stray":            "1 2",
		"whole stray+oldSeq":     "1",
		"whole stray+oldVersion": "1",
		"whole stray+rotten":     "1",
		"whole stray+discarded":  "1",
		"whole stray+hung":       "1",
		"whole stray+!Stat":      "1",
		"rotten stray":           "1",
		"empty stray+empty":      "1",
	}, func(f *fixture) string { return f.outcome(f.r.orderCopy(f.ctx, f.command()) != nil) })
}

func TestStraysThatThePlannerUses(t *testing.T) {
	table(t, map[string]int{
		"corrupt stray":               1,
		"corrupt stray+away":          0,
		"corrupt stray+corrupt":       0,
		"single: whole stray+corrupt": 1,
	}, func(f *fixture) int {
		return len(slices.DeleteFunc(f.next(), func(c repairplan.Command) bool { return c.Salvage }))
	})
}

func TestRecordStray(t *testing.T) {
	with(t, "single: whole stray", func(f *fixture) {
		expect(f, "tasks for a new stray", f.queued(), 1)
		f.command()
		f.change("whole stray")
		expect(f, "tasks for a known stray", f.queued(), 0)
		f.r.RecordStray(f.id, repairplan.Stray{Server: 2, Version: 1})
		f.r.RecordStray(f.id, repairplan.Stray{Server: 1, Version: 1})
		expect(f, "strays", f.r.StraysOf(f.id), []repairplan.Stray{{Server: 2, Version: 1}})
	})
}

func TestStraysBeyondTheLimitAreReportedAgain(t *testing.T) {
	with(t, "single: half", func(f *fixture) {
		reports := func() int {
			f.ForgetCalls()
			f.scan()
			f.Sleep(time.Second)
			return f.calls("Report")
		}
		f.r.strays.count = maxStrays - 1
		f.change("whole stray stray")
		expect(f, "strays", len(f.r.StraysOf(f.id)), 1)
		expect(f, "an unlisted stray is kept for reuse", f.r.KeepsStray(f.id, 3, f.record()), false)
		f.r.strays.count = maxStrays / 2
		expect(f, "reports while there is little room", reports(), 0)
		f.r.Replaced(f.id, 2)
		expect(f, "reports once there is room", reports(), 1)
		expect(f, "further reports", reports(), 0)
	})
}

func TestFormerReplicasOfACodedChunk(t *testing.T) {
	table(t, map[string]string{
		"coded: whole whole whole stray":      "deleted",
		"coded: whole whole whole stray+away": "",
		"coded: whole away dead stray":        "",
		"coded: whole missing dead stray":     "rescue from server 4",
	}, func(f *fixture) string {
		f.Go(f.r.straySpaceLoop)
		f.Sleep(straySpacePause)
		expect(f, "other orders for the stray", len(f.Seen("ReleasePins", "Fence")), 0)
		if f.Holders(f.id) == nil {
			return "deleted"
		}
		return f.coder.ordered()
	})
}

func TestStrayOfADeletedChunkAwaitsAHashCheck(t *testing.T) {
	with(t, "deleted: whole stray", func(f *fixture) {
		checked := make(chan struct{})
		f.Hook("AwaitCheck", replicatest.Until(checked))
		f.r.garbage.Start()
		f.start(straySpacePause)
		expect(f, "holders before the check", f.Holders(f.id), []dfs.ServerID{2})
		expect(f, "strays that repair still tracks", len(f.r.StraysOf(f.id)), 0)
		close(checked)
		f.Sleep(0)
		expect(f, "holders after the check", f.Holders(f.id), nil)
	})
}

func TestPlannedDeletionOfAnUnrecordedStrayAwaitsAHashCheck(t *testing.T) {
	with(t, "single: whole stray", func(f *fixture) {
		c := f.command()
		f.Truncate(f.id, 0)
		f.r.execute(f.ctx, c)
		expect(f, "holders", f.Holders(f.id), []dfs.ServerID{1, 2})
	})
}

// pinsOfNextPass returns the lists of pins that the next pass of straySpaceLoop sends.
func (f *fixture) pinsOfNextPass() (lists [][]uint64) {
	f.ForgetCalls()
	f.Sleep(straySpacePause)
	for _, call := range f.Seen("ReleasePins") {
		req, _ := call.Request.(*dfsv1.DeleteReplicasRequest)
		lists = append(lists, req.GetItems()[0].GetPins())
	}
	return lists
}

func TestStraysAreSentTheirPins(t *testing.T) {
	with(t, "pinned !ReleasePins: whole stray", func(f *fixture) {
		pins := [][]uint64{dfs.Recast[uint64](f.record().Pins)}
		f.Go(f.r.straySpaceLoop)
		expect(f, "at first", f.pinsOfNextPass(), pins)
		f.Hook("ReleasePins", replicatest.Once(func(_ context.Context, call *replicatest.Call) error {
			call.Reply = &dfsv1.DeleteReplicasReply{}
			return nil
		}))
		expect(f, "after an error", f.pinsOfNextPass(), pins)
		expect(f, "without a confirmation", f.pinsOfNextPass(), pins)
		expect(f, "after a confirmation", f.pinsOfNextPass(), nil)
		f.Renew(f.id)
		expect(f, "for a new version", f.pinsOfNextPass(), pins)
		f.SetReplicas(f.id, 1, 2)
		expect(f, "for a member", f.pinsOfNextPass(), nil)
	})
	with(t, "whole stray", func(f *fixture) {
		empty := [][]uint64{nil}
		f.Go(f.r.straySpaceLoop)
		expect(f, "at first", f.pinsOfNextPass(), empty)
		f.Renew(f.id)
		expect(f, "once no pins are left", f.pinsOfNextPass(), nil)
		f.r.Replaced(f.id, 2)
		f.change("whole stray")
		f.Hook("ReleasePins", replicatest.Once(replicatest.After(func() { f.r.Replaced(f.id, 2) })))
		expect(f, "for a new stray", f.pinsOfNextPass(), empty)
		f.change("whole stray")
		expect(f, "for a stray that is newer than the last call", f.pinsOfNextPass(), empty)
		f.r.endCopy(f.id, f.command().Target, true)
		expect(f, "after a copy", f.pinsOfNextPass(), empty)
	})
	with(t, "pinned: whole stray", func(f *fixture) {
		f.command()
		f.Go(f.r.straySpaceLoop)
		expect(f, "during a copy", f.pinsOfNextPass(), nil)
	})
}
