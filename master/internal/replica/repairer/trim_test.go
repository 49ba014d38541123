package repairer

import (
	"context"
	"testing"

	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
)

// trim executes a command that drops the members that are leaving.
func (f *fixture) trim() string {
	c := repairplan.Command{Kind: repairplan.Reconfigure, Chunk: f.id, Version: f.record().Version, Replicas: f.staying}
	return f.outcome(f.r.trim(f.ctx, c) != nil)
}

func TestGoodReplicaIsDroppedAfterAnActivation(t *testing.T) {
	table(t, map[string]string{
		"!Verify: whole corrupt leaving joining": "1 2 4",
		"!Activate: whole leaving":               "1 2, failed",
		"!Reconfigure: whole leaving":            "1 2, failed",
	}, (*fixture).trim)
}

func TestTrimWaitsForJoiningReplicas(t *testing.T) {
	with(t, "whole leaving joining", func(f *fixture) {
		f.Hook("CutDone", replicatest.Once(replicatest.Fail(nil))) // the commit has no effect
		expect(f, "while a member is joining", f.trim(), "1 2 (3), failed")
		expect(f, "once it has joined", f.trim(), "1 3")
	})
}

func TestTrimOfAnOldVersionIsRefused(t *testing.T) {
	with(t, "whole whole leaving", func(f *fixture) {
		f.Hook("Activate", replicatest.After(func() { f.SetReplicas(f.id, 1, 3) }))
		expect(f, "members", f.trim(), "1 3, failed")
	})
}

func TestCorruptReplicaIsDroppedAfterAVerification(t *testing.T) {
	table(t, map[string]string{
		"!Activate: whole corrupt+leaving":              "1",
		"!Verify rotten readonly whole corrupt+leaving": "1 2 3 4",

		"rotten corrupt+leaving":         "1 2, failed",
		"rotten readonly+leaving":        "1 2, failed",
		"rotten missing+leaving":         "1 2, failed",
		"!Verify corrupt+leaving":        "1 2, failed",
		"away corrupt+leaving":           "1 2, failed",
		"corrupt corrupt+leaving":        "1 2, failed",
		"away rotten corrupt+leaving":    "1 2 3, failed",
		"rotten joining corrupt+leaving": "1 (2) 3, failed",
	}, (*fixture).trim)
}

func TestVerificationBeforeATrimChangesThePlan(t *testing.T) {
	with(t, "rotten whole corrupt+leaving", func(f *fixture) {
		f.Server(2).Hook("Verify", replicatest.After(func() { f.r.Defects.Update(f.id, 3, 0, DefectCorrupt) }))
		expect(f, "after a repair in place", f.trim(), "1 2 3, failed")
		expect(f, "the replica that has failed its verification", f.defectsOf(1), DefectCorrupt)
	})
}

func TestFailedStepIsRetriedAfterADelay(t *testing.T) {
	with(t, "single !Reconfigure: whole whole", func(f *fixture) {
		c := f.command()
		f.Go(func(ctx context.Context) { f.r.execute(ctx, c) })
		f.Sleep(stepRetryDelay / 2)
		expect(f, "tasks during the delay", f.queued(), 0)
		f.Sleep(stepRetryDelay / 2)
		expect(f, "tasks after the delay", f.queued(), 1)
		expect(f, "the next command", f.command(), c)
	})
	with(t, "single: silent stray", func(f *fixture) { // the planner wants to delete a stray that must stay
		c := f.command()
		f.Go(func(ctx context.Context) { f.r.execute(ctx, c) })
		f.Sleep(stepRetryDelay / 2)
		expect(f, "commands during the delay", len(f.next()), 0)
		f.Sleep(stepRetryDelay / 2)
		expect(f, "tasks after the delay", f.queued(), 1)
	})
}

func TestTrimKeepsTheLastIntactReplica(t *testing.T) {
	with(t, "single: whole leaving", func(f *fixture) {
		f.Hook("Activate", replicatest.After(func() { f.r.Defects.Update(f.id, 1, DefectCorrupt, 0) }))
		expect(f, "members", f.trim(), "1 2, failed")
	})
}

// Repair moved a replica to a server that had not reported yet, dropped it as away, and moved it
// there again without a pause.
func TestTrimWaitsForAChunkReport(t *testing.T) {
	table(t, map[string]int{
		"single: whole away":       1,
		"single: whole unreported": 0,
	}, func(f *fixture) int { return len(f.next()) })
}
