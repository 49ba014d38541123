package files

import (
	"context"
	"slices"

	"dfs/internal/dfs"
)

// A file server writes for many programs. This file tells which of them a loss concerns, and for
// how long.

// Program identifies the program for which a handle writes. The zero value is the client itself.
type Program struct {
	ID  uint64
	UID uint32
}

// answersFor reports whether a program's sync counts as the report of another one's loss. Any user
// who may read a file can sync it, and must not take the error from its writer.
func (p Program) answersFor(writer Program) bool {
	return p.UID == 0 || p.UID == writer.UID || p.ID != 0 && p.ID == writer.ID
}

// SetProgram names the program that makes the handle's next writes.
func (f *File) SetProgram(p Program) { f.program.Store(&p) }

func (f *File) writingFor() Program {
	if p := f.program.Load(); p != nil {
		return *p
	}
	return Program{}
}

// WatchPrograms sets the function that tells whether a program of SetProgram is still running.
func (t *Table) WatchPrograms(runs func(id uint64) bool) { t.programRuns.Store(&runs) }

func (t *Table) runs(p Program) bool {
	if runs := t.programRuns.Load(); runs != nil && p.ID != 0 {
		return (*runs)(p.ID)
	}
	return !t.Proxy
}

// anyRuns reports whether any of the programs that have suffered some losses is still running.
func (t *Table) anyRuns(list []*loss) bool {
	return slices.ContainsFunc(list, func(l *loss) bool {
		if !l.ended.Load() && !t.runs(l.Program) {
			l.ended.Store(true)
		}
		return !l.ended.Load()
	})
}

// AssumeLocks says that programs may hold locks of which the client does not know.
func (t *Table) AssumeLocks() { t.hiddenLocks.Store(true) }

// keptByLocks reports whether a program has a failed write handle of a file, and holds a lock on
// any file. The processes of a database share state for as long as one of them holds a lock.
// SQLite's index of its log would lead a new process to the older bytes, and no recovery would take
// place.
func (t *Table) keptByLocks(id dfs.InodeID) bool {
	return slices.ContainsFunc(t.lostHandles(id), func(f *File) bool {
		program := f.writingFor().ID
		if !f.writes || program == 0 || f.outlivedLocks.Load() {
			return false
		}
		if t.mayHoldLocks(program) {
			return true
		}
		f.outlivedLocks.Store(true) // The shared state is gone, and later locks may be a newcomer's.
		return false
	})
}

// mayHoldLocks reports whether the client has, or has lost, locks on a file that a program has
// open.
func (t *Table) mayHoldLocks(program uint64) bool {
	if t.hiddenLocks.Load() {
		return true
	}
	for _, user := range t.Pending.Users() {
		for _, f := range user.(*inode).handlesWith(func(f *File) bool { return f.writingFor().ID == program }) {
			if !f.Locks.None() {
				return true
			}
		}
	}
	return false
}

// unharmed returns the running programs whose writes to a file have all survived its loss. One may
// be a script that wrote a line hours ago, and now restarts the program that has lost writes.
func (t *Table) unharmed(ctx context.Context, id dfs.InodeID) (programs []Program) {
	for _, w := range t.atRisk.earlierWriters(id) {
		if t.runs(w.Program) && !slices.ContainsFunc(w.upTo, func(write riskyWrite) bool { return !t.survived(ctx, id, write) }) {
			programs = append(programs, w.Program)
		}
	}
	return programs
}

// survived reports whether the replicas are known to have a write.
func (t *Table) survived(ctx context.Context, id dfs.InodeID, w riskyWrite) bool {
	reply, err := t.Locate(ctx, id, w.index, 1, false)
	if err != nil || len(reply.GetChunks()) == 0 {
		return false
	}
	l := locationOf(reply.GetChunks()[0])
	return l.Chunk == w.chunk && t.Chunks.SyncAcked(ctx, l, w.last) == nil
}
