package chunkconfigs

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/replicatest"
)

// This file tests the rules that many operations share.

// An operation is a call that succeeds after a step.
type operation struct {
	prepare step
	call    func(*rig) error
}

func TestFailedReadsAreErrors(t *testing.T) {
	each(t, map[string]operation{
		"lease":           {beingCoded, (*rig).acquire},
		"lease, fenced":   {fileFenced, (*rig).acquire},
		"lease, paused":   {func(r *rig) { r.co.Pause(r.dir) }, (*rig).acquire},
		"Fence":           {nil, (*rig).fence},
		"ApplyTruncation": {shortened, (*rig).applyTruncation},
		"FenceDropped":    {nil, func(r *rig) error { return r.co.FenceDropped(r.ctx, 1, false) }},
		"SyncBelow":       {leased, (*rig).syncBelow},
		"complaint":       {nil, func(r *rig) error { return r.complain(0, 2) }},
		"pause": {leased, func(r *rig) error {
			p := r.co.Pause(r.dir)
			defer p.End()
			defer r.Fleet.Leases.Forget(r.id)
			return errors.Join(p.Drain(r.ctx), errorOf(p.Drained()))
		}},
	}, func(r *rig, op operation) {
		r.atEachView(op.prepare, func() error { return errInjected }, func() error { return op.call(r) }, func(err error) {
			r.wantErr(err, errInjected)
			r.Fleet.Leases.Forget(r.id)
		})
	})
}

func TestChangesHoldTheChunksLock(t *testing.T) {
	each(t, map[string]operation{
		"first write":      {inSnapshot, (*rig).acquire},
		"Fence":            {nil, (*rig).fence},
		"complaint":        {nil, func(r *rig) error { return r.complain(3, 3) }},
		"fragment servers": {coded, func(r *rig) error { return r.co.fenceFragmentServers(r.ctx, r.id) }},
	}, func(r *rig, op operation) {
		wantLocked := func(want bool) step {
			return func(r *rig) {
				unlock, free := r.Locks.TryLock(r.id)
				if r.want("locked", !free, want); free {
					unlock()
				}
			}
		}
		r.do(op.prepare, before("Keep", wantLocked(true)), before("Reconfigure", wantLocked(true)))
		unlock, call := r.lock(), func() error { return op.call(r) }
		r.wantErr(r.within(time.Second, call), context.DeadlineExceeded)
		r.Must(r.waitsFor(unlock, call))
		r.do(wantLocked(false))
	})
}

// A goroutine that waits for a mutex stops virtual time, so this test only tries the lock.
func TestNoPauseBeginsDuringADecision(t *testing.T) {
	run(t, func(r *rig) {
		r.Hook("View", replicatest.Before(func() {
			if r.co.pauses.mu.TryLock() {
				r.co.pauses.mu.Unlock()
				r.t.Error("a pause could begin or end now")
			}
		}))
		p := r.co.Pause(r.dir)
		r.Must(errorOf(r.co.pauseOf(r.id, r.record().Inode)))
		p.End()
	})
}

// The goroutines for which these calls wait never start.
func TestChecksEndWithTheTerm(t *testing.T) {
	run(t, func(r *rig) {
		r.EndTerm()
		r.Close()
		r.want("outcome", r.co.checkLiveness(r.ctx, 2), responsive)
		r.want("cut off", r.co.accuserCutOff(r.ctx, 1, 2, nil), false)
		r.Must(r.ctx.Err())
	})
}

// This test is for the race detector.
func TestSharedStateIsGuarded(t *testing.T) {
	run(t, func(r *rig) {
		inode, p := r.record().Inode, r.co.Pause(r.Mkdir(dfs.RootInode, "other"))
		var wg sync.WaitGroup
		for i := range dfs.ServerID(3) {
			wg.Go(func() { r.co.complaints.repeated(r.id, i, 1, 0) })
			wg.Go(func() { r.co.complaints.forget(r.id) })
			wg.Go(func() { r.co.checkLiveness(r.ctx, i+1) })
			wg.Go(func() { r.co.accuserCutOff(r.ctx, i+1, 4, nil) })
			wg.Go(func() { r.co.Pause(p.dir).End() })
			wg.Go(func() { r.want("pauseOf", errorOf(r.co.pauseOf(r.id, inode)), nil) })
			wg.Go(func() { r.want("Drain", p.Drain(r.ctx), nil) })
			wg.Go(func() { r.wantDrained(p, true) })
		}
		wg.Wait()
	})
}
