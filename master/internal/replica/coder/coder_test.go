package coder

import (
	"context"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicatest"
)

// conversion describes one kind of conversion, for the rules that all of them follow.
type conversion struct {
	run                  func() error
	first, build, second string         // the calls of its three steps
	record               dfs.ChunkID    // whose version its commits compare
	target               dfs.ServerID   // one that answers for the chunk only afterwards
	leaving              []dfs.ServerID // those that do so only before
}

// prepare returns a conversion that will succeed.
func (w *world) prepare(kind string) conversion {
	switch kind {
	case "encode":
		return conversion{w.encode, "BeginEncode", "BuildFragment", "FinishEncode", w.id, 6, replicaServers}
	case "decode":
		w.makeCoded()
		return conversion{w.decode, "Renew", "DecodeChunk", "FinishDecode", w.id, 1, fragmentServers}
	case "rebuild":
		w.makeCoded()
		return conversion{w.rebuild, "Renew", "BuildFragment", "FinishRebuild", w.stripe, spareServer, []dfs.ServerID{5}}
	}
	w.makeCodedWithStray()
	return conversion{w.rescue, "Renew", "RenewReplica", "FinishDecode", w.id, 1, fragmentServers}
}

var allKinds = []string{"encode", "decode", "rebuild", "rescue"}

func runEach(t *testing.T, kinds []string, scenario func(w *world, c conversion)) {
	for _, kind := range kinds {
		run(t, kind, func(w *world) { scenario(w, w.prepare(kind)) })
	}
}

// expectOutcome checks whether the target answers for the chunk, and if so that it has its log.
func (w *world) expectOutcome(c conversion, committed bool) {
	w.t.Helper()
	w.Sleep(0)
	w.check(slices.Contains(w.members(), c.target) == committed, "the members are %d, want server %d among them: %v", w.members(), c.target, committed)
	w.check(!committed || len(w.Server(c.target).Chunks()) == 1, "server %d has lost its new log", c.target)
}

func TestCommitsHoldTheLocks(t *testing.T) {
	runEach(t, allKinds, func(w *world, c conversion) {
		w.Hook(c.first, replicatest.Before(func() { w.check(w.locked(c.record), "the first commit lacks its lock") }))
		w.Server(c.target).Hook(c.build, replicatest.Before(func() { w.check(!w.locked(w.id), "writers must wait for the new logs") }))
		w.Hook(c.second, replicatest.Before(func() { w.check(w.locked(w.id) && w.locked(c.record), "the second commit lacks a lock") }))
		w.Must(c.run())
		w.expectOutcome(c, true)
	})
}

func TestCallerGivesUpAtALock(t *testing.T) {
	runEach(t, []string{"encode", "rebuild", "rescue"}, func(w *world, c conversion) {
		holdLock := func() {
			unlock, _ := w.Locks.TryLock(c.record)
			time.AfterFunc(2*time.Second, unlock)
		}
		beforeSecondCommit := func() { w.Server(c.target).Hook(c.build, replicatest.After(holdLock)) }
		for _, prepare := range []func(){holdLock, beforeSecondCommit} {
			prepare()
			w.giveUpAfter(time.Second)
			w.expect(c.run(), context.DeadlineExceeded)
			w.Sleep(time.Second)
			w.expectOutcome(c, false)
		}
	})
}

func TestFormerServersAreFenced(t *testing.T) {
	runEach(t, allKinds, func(w *world, c conversion) {
		before := w.Record(w.id).Version
		w.Must(c.run())
		w.Sleep(0)
		for _, server := range c.leaving {
			w.check(w.Server(server).Fenced(w.id) >= before, "server %d may still answer for the chunk", server)
		}
	})
}

func TestOneConversionAtATime(t *testing.T) {
	runEach(t, allKinds, func(w *world, c conversion) {
		release, err := w.repairs.Spare(c.record, nil)
		w.Must(err)
		w.expect(c.run(), dfserr.ErrBusy)
		w.expectCalls(c.build, 0)
		release()
		w.Must(c.run())
	})
}

func TestNothingIsBuiltWithoutTheFirstCommit(t *testing.T) {
	runEach(t, allKinds, func(w *world, c conversion) {
		w.Hook(c.first, replicatest.Fail(dfserr.ErrBusy))
		w.expect(c.run(), dfserr.ErrBusy)
		w.expectCalls(c.build, 0)
		w.Hook(c.first, nil)
		w.Must(c.run())
	})
}

func TestNewVersionStopsAConversion(t *testing.T) {
	runEach(t, allKinds, func(w *world, c conversion) {
		w.Server(c.target).Hook(c.build, replicatest.After(func() { w.Renew(c.record) }))
		w.check(c.run() != nil, "the conversion has succeeded")
		w.expectOutcome(c, false)
		counted := w.coder.Encodes.Load() + w.coder.Decodes.Load() + w.coder.Rebuilds.Load()
		w.check(counted == 0, "%d conversions are counted", counted)
	})
}

func TestChangedTargetDoesNotCount(t *testing.T) {
	for name, change := range map[string]func(*world, *replicatest.Server){
		"reconnected": func(_ *world, s *replicatest.Server) { s.Register() },
		"stopped":     func(_ *world, s *replicatest.Server) { s.Disconnect() },
		"drained":     func(_ *world, s *replicatest.Server) { s.Drain() },
		"restarted": func(w *world, s *replicatest.Server) { // the reply of the old process still arrives
			hello := s.Hello()
			hello.Incarnation++
			s.Disconnect()
			w.Must(w.Fleet.Register(hello, cluster.Beat{}, &fleet.Registration{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runEach(t, allKinds, func(w *world, c conversion) {
				target := w.Server(c.target)
				target.Hook(c.build, replicatest.After(func() { change(w, target) }))
				w.t.Log("the result is", c.run()) // a decode can do without one target
				w.expectOutcome(c, name == "reconnected")
			})
		})
	}
}

// A chunk report shows a new log as a stray. That does not apply to an encode, because the record
// of its stripe lists the targets from the start.
func TestNewLogsAreSpared(t *testing.T) {
	runEach(t, []string{"decode", "rebuild", "rescue"}, func(w *world, c conversion) {
		spared := replicatest.Before(func() { w.check(w.repairs.Copying(c.record, c.target), "the target is not spared during a commit") })
		w.Hook("Renew", spared)
		w.Server(c.target).Hook(c.build, replicatest.After(func() { w.reportStray(c.record, c.target) }))
		w.Hook(c.second, spared)
		w.Must(c.run())
		w.expectOutcome(c, true)
	})
}

func TestLateDeletionMissesNewLogs(t *testing.T) {
	runEach(t, []string{"decode", "rebuild", "rescue"}, func(w *world, c conversion) {
		order := []chunkcalls.Item{{Chunk: c.record, Version: w.Record(c.record).Version}}
		w.Must(c.run())
		_, err := w.Calls.Delete(w.ctx, c.target, order, chunkcalls.DeleteNow)
		w.Must(err)
		w.expectOutcome(c, true)
	})
}

func TestLostReplyToTheSecondCommit(t *testing.T) {
	runEach(t, allKinds, func(w *world, c conversion) {
		w.Hook(c.second, replicatest.LoseReply(dfserr.ErrUnavailable))
		w.t.Log("the result is", c.run())
		w.expectOutcome(c, true)
	})
}

func TestOldFormStaysUntilTheNewIsConfirmed(t *testing.T) {
	runEach(t, []string{"encode", "rebuild"}, func(w *world, c conversion) {
		before, target := w.Holders(c.record), w.Server(c.target)
		w.Hook(c.second, replicatest.After(func() { target.Put(w.Record(w.id).Coded.ID, nil) }))
		w.repairs.beforeConfirm = func() { w.reportStray(c.record, c.leaving[0]) }
		w.Must(c.run())
		w.expectServers("the holders of the old form", w.Holders(c.record), before...)
	})
}

func TestNewFormIsConfirmedAfterALostReply(t *testing.T) {
	runEach(t, []string{"encode", "rebuild"}, func(w *world, c conversion) {
		before := w.Holders(c.record)
		w.Hook(c.second, func(ctx context.Context, call *replicatest.Call) error {
			err := replicatest.LoseReply(dfserr.ErrUnavailable)(ctx, call)
			w.Server(c.target).Put(w.Record(w.id).Coded.ID, nil)
			return err
		})
		w.expect(c.run(), dfserr.ErrUnavailable)
		w.reportStray(c.record, c.leaving[0])
		w.expectServers("the holders of the old form", w.Holders(c.record), before...)
	})
}

func TestDefectsEndWithTheirLogs(t *testing.T) {
	runEach(t, []string{"decode", "rebuild", "rescue"}, func(w *world, c conversion) {
		defects := w.repairs.Defects
		defects.Update(w.stripe, 5, repairer.DefectCorrupt, 0)
		defects.Update(c.record, c.target, repairer.DefectCorrupt, 0)
		expect := func(want repairer.Defect) {
			w.t.Helper()
			w.Sleep(0)
			former, target := defects.Of(w.stripe, 5), defects.Of(c.record, c.target)
			w.check(former == want && target == want, "the former server has the defects %v and the target %v, want %v", former, target, want)
		}
		w.Hook("Delete", replicatest.Fail(dfserr.ErrBusy)) // a deletion would end them too
		w.Hook(c.second, replicatest.Fail(dfserr.ErrBusy))
		w.expect(c.run(), dfserr.ErrBusy)
		expect(repairer.DefectCorrupt)
		w.Hook(c.second, nil)
		w.Must(c.run())
		expect(0)
	})
}
