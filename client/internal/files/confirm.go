package files

import (
	"cmp"
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// After a loss of writes that have returned, no program may go on with the older bytes. The handles
// that were open fail for good. New handles fail too, until a sync has reported the loss or the
// writers have ended. A failed read or write ends nothing, because a database's other processes
// would go on.

// Confirm returns ErrUnsyncedLost if a new handle must not use a file. It may wait for the cluster
// after a power failure. A caller that has asked a server about the file calls it afterwards.
func (t *Table) Confirm(ctx context.Context, id dfs.InodeID) error {
	if err := t.verify(ctx, id); err != nil {
		return err
	}
	return t.knownLoss(id)
}

func (t *Table) knownLoss(id dfs.InodeID) error {
	if t.anyRuns(t.losses.awaiting(id, bySync)) || t.keptByLocks(id) {
		return errLostWrites(id)
	}
	return nil
}

// Confirm is Table.Confirm for an open handle. A loss is sticky.
func (f *File) Confirm(ctx context.Context) error {
	if err := f.Loss(); err != nil {
		return err
	}
	if err := f.verify(ctx); err != nil {
		return err
	}
	return f.confirmKnown()
}

// verify is Table.verify that also rules out a restore, which needs no unsynced writes to do harm.
func (f *File) verify(ctx context.Context) error {
	if f.writes {
		if err := f.t.explainStamp(ctx); err != nil {
			return err
		}
	}
	return f.t.verify(ctx, f.id)
}

// confirmKnown is the part of Confirm that needs no server.
func (f *File) confirmKnown() error {
	if f.t.knownLoss(f.id) != nil {
		f.loseHandle()
	}
	return f.Loss()
}

// Confirmed runs a read or a write between two calls of Confirm. The second finds a power failure
// of which only the replies have told.
func (f *File) Confirmed(ctx context.Context, call func() error) error {
	if err := f.Confirm(ctx); err != nil {
		return err
	}
	err := call()
	if ctx.Err() != nil && err != nil {
		return err
	}
	return cmp.Or(f.Confirm(ctx), err)
}

// Loss returns the handle's sticky error if it has lost writes, so that it must not even read. It
// takes no lock.
func (f *File) Loss() error {
	if err := f.lost.Load(); err != nil {
		return *err
	}
	return nil
}

// MayHaveLost reports whether Confirm could wait or fail for any handle of a file. It never blocks.
func (t *Table) MayHaveLost(id dfs.InodeID) bool {
	return t.atRisk.inDoubt(id) || len(t.losses.awaiting(id, byAnySync)) > 0 || len(t.lostHandles(id)) > 0
}

func (t *Table) lostHandles(id dfs.InodeID) []*File {
	if !t.hasLostHandles.Load() {
		return nil
	}
	in, open := t.Pending.UserOf(id).(*inode)
	if !open {
		return nil
	}
	return in.handlesWith(func(f *File) bool { return f.Loss() != nil })
}

// handlesWith returns the handles that match. It calls match under mu.
func (in *inode) handlesWith(match func(*File) bool) (list []*File) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for f := range in.handles {
		if match(f) {
			list = append(list, f)
		}
	}
	return list
}

// loseHandles makes the handles that match fail for good. They keep an earlier error.
func (in *inode) loseHandles(err error, match func(*File) bool) {
	in.t.hasLostHandles.Store(true)
	in.mu.Lock()
	defer in.mu.Unlock()
	for f := range in.handles {
		if match(f) {
			f.err = cmp.Or(f.err, err)
			f.lost.Store(new(f.err))
			f.saveErrorsLocked()
		}
	}
}

func everyHandle(*File) bool { return true }

func (f *File) loseHandle() {
	f.loseHandles(errLostWrites(f.id), func(other *File) bool { return other == f })
}

// ReportLoss ends a program's sync, whose result so far is synced. It returns the result with any
// loss that no sync has reported. If the caller answers for the writers, new handles can use the
// file from then on.
//
// After the writers have ended, a write handle belongs to a program that was restarted. That takes
// the file as it finds it, and gets no error. A read handle syncs only to confirm earlier writes.
func (f *File) ReportLoss(ctx context.Context, synced error) error {
	if synced == nil || f.Loss() != nil { // Otherwise the servers may be away.
		synced = cmp.Or(synced, f.verify(ctx))
	}
	if synced != nil && ctx.Err() != nil { // No program may get the error.
		return synced
	}
	unreported, caller := f.t.losses.awaiting(f.id, byAnySync), f.writingFor()
	own := slices.DeleteFunc(slices.Clone(unreported), func(l *loss) bool { return !caller.answersFor(l.Program) })
	if f.t.anyRuns(own) {
		f.loseHandles(errLostWrites(f.id), everyHandle)
	} else if f.t.anyRuns(unreported) || len(own) > 0 && !f.writes {
		f.loseHandle()
	}
	f.t.losses.reported(f.id, own, byAnySync)
	return cmp.Or(f.Loss(), synced)
}

// TakeLosses calls report with each loss that no flush has reported, if its program matches. It
// leaves out the files that have been removed, unless a restore may have done that.
func (t *Table) TakeLosses(ctx context.Context, match func(Program) bool, report func(dfs.InodeID, Program)) {
	for _, id := range t.losses.all() {
		if slices.ContainsFunc(t.losses.awaiting(id, byFlush), func(l *loss) bool { return match(l.Program) }) && t.isRemoved(ctx, id) {
			t.losses.reported(id, t.losses.awaiting(id, byAnySync|byFlush), byAnySync|byFlush)
		}
		list := slices.DeleteFunc(t.losses.awaiting(id, byFlush|byEndOfJob), func(l *loss) bool { return !match(l.Program) })
		for _, l := range list {
			report(id, l.Program)
		}
		t.losses.reported(id, list, byFlush|byEndOfJob)
	}
}

// ConfirmAll verifies all files. It returns the number of those that still exist, and have a loss
// that no sync has reported. Each file that a restore has damaged or removed counts once.
func (t *Table) ConfirmAll(ctx context.Context) (lost int, _ error) {
	if err := t.verifyAll(ctx); err != nil {
		return 0, err
	}
	for _, id := range t.losses.all() {
		restored := t.losses.awaiting(id, byEndOfJob)
		t.losses.reported(id, restored, byEndOfJob)
		if len(restored) > 0 || len(t.losses.awaiting(id, byAnySync)) > 0 && !t.isRemoved(ctx, id) {
			lost++
		}
	}
	return lost, nil
}

// isRemoved reports whether a file is known to have neither a name nor a handle on this client.
func (t *Table) isRemoved(ctx context.Context, id dfs.InodeID) bool {
	reply, err := t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: uint64(id), Unsynced: true})
	return (dfserr.IsGone(err) || err == nil && reply.GetAttr().GetNlink() == 0) && t.Pending.UserOf(id) == nil
}

// BeginTruncation precedes a request that may truncate a file. After its success, the caller passes
// the file and its new size to done. The writes that it has removed cannot be lost any more.
func (t *Table) BeginTruncation() (done func(id dfs.InodeID, size int64)) {
	serial := t.atRisk.lastSerial()
	return func(id dfs.InodeID, size int64) {
		t.atRisk.truncated(id, size, serial)
		if size == 0 {
			t.losses.forget(id)
		}
	}
}
