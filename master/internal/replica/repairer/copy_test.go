package repairer

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// copied delivers a server's report that its copy has ended with the given error.
func (f *fixture) copied(s dfs.ServerID, cause error) string {
	req := &dfsv1.ReplicaCopiedRequest{Chunk: uint64(f.id), Server: uint64(s), Version: uint64(f.record().Version)}
	if cause != nil {
		req.Error, req.ErrorReason = cause.Error(), dfserr.Reason(cause)
	}
	_, err := f.r.ReplicaCopied(f.ctx, req)
	return f.outcome(err != nil)
}

// withCopy runs a subtest in which server 4 has been ordered to copy the chunk from server 2.
func withCopy(t *testing.T, name string, test func(f *fixture)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		with(t, "whole whole dead", func(f *fixture) {
			f.r.execute(f.ctx, f.command())
			test(f)
		})
	})
}

// expectFailedCopy checks that the copy has ended, and that the planner backs off.
func (f *fixture) expectFailedCopy() {
	f.t.Helper()
	expect(f, "the copy goes on", f.r.Copying(f.id, 4), false)
	expect(f, "running copies", f.r.Status().Running, 0)
	expect(f, "repaired bytes", f.Repaired.Load(), 0)
	expect(f, "further commands", len(f.next()), 0)
}

func TestCopyJoins(t *testing.T) {
	for meanwhile, want := range map[string]string{
		"whole whole":      "1 2 4",
		"corrupt whole":    "2 4",
		"corrupt readonly": "2 4",
		"away whole":       "1 2 (4)",
		"corrupt corrupt":  "1 2 3, failed",
		"away readonly":    "1 2 3, failed",
	} {
		withCopy(t, meanwhile, func(f *fixture) {
			f.change(meanwhile + " whole corrupt") // the target has had a bad replica before
			expect(f, "members", f.copied(4, nil), want)
			joined := f.Records.HasReplica(f.id, 4)
			expect(f, "the copy goes on", f.r.Copying(f.id, 4), false)
			expect(f, "the copy is a stray", f.r.isStray(f.id, 4), !joined)
			expect(f, "the earlier defect is forgotten", f.defectsOf(4) == 0, joined)
			expect(f, "the bytes count as repaired", f.Repaired.Load() == replicatest.Length, joined)
		})
	}
}

func TestReportOfACopyIsChecked(t *testing.T) {
	withCopy(t, "another caller", func(f *fixture) {
		f.CheckCaller = func(context.Context, dfs.ServerID) error { return dfserr.ErrInvalid }
		expect(f, "members", f.copied(4, nil), "1 2 3, failed")
	})
	withCopy(t, "another target", func(f *fixture) {
		f.AddServers(1)
		expect(f, "members", f.copied(5, nil), "1 2 3, failed")
		f.copied(5, dfserr.ErrCorrupt)
		expect(f, "the ordered copy goes on", f.r.Copying(f.id, 4), true)
		expect(f, "the other copy is spared", f.r.Copying(f.id, 5), false)
	})
	withCopy(t, "a member", func(f *fixture) {
		f.SetReplicas(f.id, 1, 2, 4)
		expect(f, "members", f.copied(4, nil), "1 2 4")
	})
	withCopy(t, "the source has been dropped", func(f *fixture) {
		f.SetReplicas(f.id, 1)
		expect(f, "members", f.copied(4, nil), "1, failed")
		expect(f, "the copy is a stray", f.r.isStray(f.id, 4), true)
	})
	withCopy(t, "a coded chunk", func(f *fixture) {
		f.AddStripe(f.id, 2, 1, 2, 3)
		f.expectError(f.r.finishCopy(f.ctx, f.id, 4), dfserr.ErrStaleVersion)
		expect(f, "the copy is a stray", f.r.isStray(f.id, 4), true)
	})
}

func TestCopyFails(t *testing.T) {
	for name, fail := range map[string]func(f *fixture){
		"the target says so":  func(f *fixture) { f.copied(4, dfserr.ErrCorrupt) },
		"the source restarts": func(f *fixture) { f.Server(2).Restart() },
		"the target restarts": func(f *fixture) { f.Server(4).Restart() },
		"the commit fails": func(f *fixture) {
			f.Hook("Reconfigure", unavailable())
			f.change("whole whole whole stale")
			f.copied(4, nil)
			expect(f, "the target's defects", f.defectsOf(4), DefectStale)
		},
		"the activation drops the target": func(f *fixture) {
			f.Hook("Activate", replicatest.After(func() { f.SetReplicas(f.id, 1, 2) }))
			f.copied(4, nil)
		},
	} {
		withCopy(t, name, func(f *fixture) {
			f.Server(1).Restart()
			expect(f, "the copy outlasts an uninvolved server", f.r.Copying(f.id, 4), true)
			fail(f)
			f.expectFailedCopy()
			expect(f, "space was lacking", f.r.HadNoSpace(f.id), false)
		})
	}
}

func TestCopyOfAnOldVersionIsNotOrdered(t *testing.T) {
	with(t, "whole whole dead", func(f *fixture) {
		c := f.command()
		f.Renew(f.id)
		f.r.execute(f.ctx, c)
		expect(f, "orders", f.calls("CopyReplica"), 0)
		expect(f, "the version of the copy that follows at once", f.command().Version, f.record().Version)
	})
}

// A copy that did not fit is repeated soon, but only for a writer.
func TestWriterHurriesACopyThatDidNotFit(t *testing.T) {
	with(t, "whole whole dead", func(f *fixture) {
		f.copied(f.command().Target, dfserr.ErrNoSpace)
		f.r.WriterWaits(f.id)
		f.Sleep(time.Second)
		f.expectFailedCopy()
		f.r.WriterWaits(f.id)
		f.copied(f.command().Target, dfserr.ErrUnavailable)
		f.Sleep(time.Second)
		f.r.WriterWaits(f.id)
		f.expectFailedCopy()
	})
}

// The planner prefers strays, but must not alternate between two that are too small.
func TestCopyTriesEachTargetThatMayHaveSpace(t *testing.T) {
	with(t, "whole whole dead stray+oldSeq stray+oldSeq other", func(f *fixture) {
		var targets []dfs.ServerID
		for range 6 {
			f.r.WriterWaits(f.id)
			targets = append(targets, f.command().Target)
			f.copied(targets[len(targets)-1], dfserr.ErrNoSpace)
			f.Sleep(time.Second)
		}
		expect(f, "the targets", fmt.Sprint(dfs.Recast[uint64](targets)), "[4 5 6 4 5 6]")
	})
}

// The writer gets "no space" exactly if the planner has no target, also if a full server has a
// stray.
func TestWriterLearnsWhatACopyNeeds(t *testing.T) {
	with(t, "whole dead dead stray+oldSeq+full", func(f *fixture) {
		expect(f, "the free bytes", f.r.WriterWaits(f.id), replicatest.Length)
	})
}

func TestLackOfSpaceIsRememberedBriefly(t *testing.T) {
	with(t, "whole whole dead other other+ssd", func(f *fixture) {
		f.copied(f.command().Target, dfserr.ErrNoSpace)
		expect(f, "the next target", f.command().Target, 5)
		f.Sleep(noSpaceTTL)
		expect(f, "space was lacking", f.r.HadNoSpace(f.id), true)
		f.Sleep(time.Second)
		expect(f, "space was lacking, later", f.r.HadNoSpace(f.id), false)
	})
}

func TestPollAcceptsOnlyACompleteCopy(t *testing.T) {
	for target, want := range map[string]string{"whole": "1 2 4", "gone": "1 2 3", "rotten": "1 2 3", "oldVersion": "1 2 3"} {
		withCopy(t, target, func(f *fixture) {
			f.change("whole whole whole " + target)
			f.Go(f.r.executeLoop)
			f.Sleep(copyPollInterval + 3*repairTick)
			expect(f, "members", f.members(), want)
			expect(f, "polls", len(f.Server(4).Seen("Stat")), 1)
		})
	}
}

func TestPinnedChunkIsMeasured(t *testing.T) {
	const size = 600 * dfs.GiB // more than a disk that is half full can take
	table(t, map[string]string{
		"pinned: whole whole dead":                   "ordered, running, remembered",
		"pinned: whole whole dead other+half":        "remembered",
		"pinned: whole whole dead stray+oldSeq+half": "ordered, running, remembered",
		"pinned !Stat: whole whole dead":             "",
		"pinned inactive: whole whole dead":          "ordered, running",
		"whole whole dead other+half":                "ordered, running",
	}, func(f *fixture) string {
		f.Server(2).Edit(f.id, func(r *dfsv1.ReplicaState) { r.CopyBytes = size })
		f.r.execute(f.ctx, f.command())
		var facts []string
		if f.calls("CopyReplica") > 0 {
			facts = append(facts, "ordered")
		}
		if f.r.Status().Running > 0 || f.r.Copying(f.id, 4) {
			facts = append(facts, "running")
		}
		if f.r.MeasuredSize(f.id, f.record().Version) == size {
			facts = append(facts, "remembered")
		}
		expect(f, "the size of the next version", f.r.MeasuredSize(f.id, f.record().Version+1), 0)
		return strings.Join(facts, ", ")
	})
}

func TestCopyThatFailsDuringItsMeasurementIsNotOrdered(t *testing.T) {
	with(t, "pinned: whole whole dead", func(f *fixture) {
		f.Hook("Stat", replicatest.After(func() { f.r.ServerLost(4) }))
		f.r.execute(f.ctx, f.command())
		expect(f, "orders", f.calls("CopyReplica"), 0)
		expect(f, "tasks", f.queued(), 1)
	})
}

func TestEstimatedSize(t *testing.T) {
	with(t, "stripe: whole whole whole", func(f *fixture) {
		expect(f, "a fragment", f.r.sizeOf(f.record()), replicatest.Length/2)
		rec := f.Record(f.AddFile(replicatest.File{Servers: f.staying, Chunks: 2})[0])
		sizes := func() (list [3]int64) {
			for i := range list {
				rec.Index = int64(i)
				list[i] = f.r.sizeOf(&rec)
			}
			return list
		}
		expect(f, "the chunks of a file", sizes(), [3]int64{dfs.DefaultChunkSize, replicatest.Length, 0})
		rec.Inode = 0
		expect(f, "ownerless chunks", sizes(), [3]int64{dfs.MinChunkSize, dfs.DefaultChunkSize, dfs.DefaultChunkSize})
	})
}

func TestGrowsWithout(t *testing.T) {
	table(t, map[string]bool{
		"whole whole whole other+full": true,
		"whole whole full other+full":  false,
		"whole whole full":             true,
		"pinned: whole whole full":     false,
	}, func(f *fixture) bool {
		f.Server(4).Set(func(p *replicatest.Profile) { p.Disk.Free = min(p.Disk.Free, replicatest.Length*3/2) })
		return f.r.GrowsWithout(f.record(), 1)
	})
}

func TestTimedOutCopyEnds(t *testing.T) {
	with(t, "whole whole", func(f *fixture) {
		c := f.command()
		f.r.mu.Lock()
		f.r.planner.Next(time.Now().Add(time.Hour))
		f.r.mu.Unlock()
		f.r.pollCopies()
		expect(f, "the copy is running", f.r.Copying(f.id, c.Target), false)
		expect(f, "tasks", f.queued(), 1)
	})
}

// A scan would queue it too, but none starts while other chunks wait for their retries.
func TestFailedCopyIsQueuedAgain(t *testing.T) {
	withCopy(t, "the target reports the failure", func(f *fixture) {
		f.copied(4, dfserr.ErrUnavailable)
		expect(f, "tasks", f.queued(), 1)
	})
}
