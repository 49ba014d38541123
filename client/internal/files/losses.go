package files

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// losses has the files whose writes are lost, until the awaited reports are made. confirm.go has
// the calls that fail meanwhile.
type losses struct {
	count atomic.Int64 // of files; changed under mu

	mu    sync.Mutex
	files map[dfs.InodeID][]*loss // guarded by mu: one for each writer
	saved *statefile.Table        // nil without a state file; set before any file is open
}

// A loss says that a program has lost writes to a file.
type loss struct {
	Program
	ended     atomic.Bool // the program is known to have ended
	awaited   report      // guarded by losses.mu: the reports that have not been made
	refusedAt time.Time   // guarded by losses.mu: when a rename first failed after the program had ended
	saved     statefile.Record
}

// A report is a way in which a program learns of a loss.
type report uint64

const (
	bySync report = 1 << iota
	byFlush
	// byEndOfJob is a flush or ConfirmAll, even if the file no longer exists. Only a restore needs
	// it.
	byEndOfJob
	// byLaterSync is bySync for a loss to a restore, which lets new handles use the file meanwhile.
	byLaterSync

	byAnySync = bySync | byLaterSync
	byAny     = byAnySync | byFlush | byEndOfJob
)

// reportsOfALoss returns the reports that a new loss awaits, given the one by a sync.
func (t *Table) reportsOfALoss(sync report) report {
	if t.Caches {
		return sync | byFlush
	}
	return sync // Other clients have no Flush.
}

// add records the loss of some programs' writes.
func (l *losses) add(id dfs.InodeID, writers []Program, awaited report) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range writers {
		if !slices.ContainsFunc(l.files[id], func(known *loss) bool { return known.Program == p && known.awaited&awaited == awaited }) {
			l.insertLocked(id, &loss{Program: p, awaited: awaited, saved: l.saved.Add(uint64(id), p.ID, uint64(p.UID), uint64(awaited))})
		}
	}
}

func (l *losses) insertLocked(id dfs.InodeID, one *loss) {
	l.files[id] = append(l.files[id], one)
	l.count.Store(int64(len(l.files)))
}

// awaiting returns the losses of a file that still await any of some reports.
func (l *losses) awaiting(id dfs.InodeID, by report) (list []*loss) {
	if l.count.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, one := range l.files[id] {
		if one.awaited&by != 0 {
			list = append(list, one)
		}
	}
	return list
}

// awaitsEndOfJob reports whether any loss of a user awaits that report.
func (l *losses) awaitsEndOfJob(uid uint32) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, list := range l.files {
		if slices.ContainsFunc(list, func(one *loss) bool { return one.UID == uid && one.awaited&byEndOfJob != 0 }) {
			return true
		}
	}
	return false
}

// reported records that some losses of a file have got reports.
func (l *losses) reported(id dfs.InodeID, list []*loss, by report) {
	if len(list) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.files[id] = slices.DeleteFunc(l.files[id], func(one *loss) bool {
		if !slices.Contains(list, one) {
			return false
		}
		if one.awaited &^= by; one.awaited != 0 {
			one.saved.Set(lossAwaited, uint64(one.awaited))
			return false
		}
		l.saved.Remove(one.saved)
		return true
	})
	if len(l.files[id]) == 0 {
		delete(l.files, id)
	}
	l.count.Store(int64(len(l.files)))
}

// forget ends the losses of a file whose content is gone.
func (l *losses) forget(id dfs.InodeID) {
	l.reported(id, l.awaiting(id, byAny), byAny)
}

// refuses reports whether the losses of ended programs still keep their file from replacing
// another. The first attempt always fails, and so do those that a script repeats at once.
func (l *losses) refuses(list []*loss) (refused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, one := range list {
		if one.refusedAt.IsZero() {
			one.refusedAt = time.Now()
		}
		refused = refused || time.Since(one.refusedAt) < dfs.LossRefusal
	}
	return refused
}

// all returns the files that have losses.
func (l *losses) all() []dfs.InodeID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.files))
}
