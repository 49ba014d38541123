package pending

import (
	"dfs/internal/dfs"
	"dfs/internal/statefile"
	"dfs/internal/statefile/saved"
)

// A client with a state file records there what its death would lose, so that a successor can
// report the loss or refuse to continue. Write-back is recorded before its call returns. It leaves
// the file once it is committed or replicated, or its failure has been recorded. Intents do not
// count as committed: the leader may still refuse them, and returns no permits for them.

// records are the Log's part of a state file. The zero value ignores changes. Log.mu guards it.
type records struct {
	counters    statefile.Record
	unsent      *statefile.Table
	lostChanges *statefile.Map // mirrors changeQueue.lost
	lostFiles   *statefile.Map // mirrors asyncCloses.unreported
}

// Restore records the write-back in a state file from now on, and takes over the losses that
// earlier processes have not reported. The Log must have had no write-back yet.
func (l *Log) Restore(state *statefile.File) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.records = records{
		counters: state.Table(statefile.Counters).Single(), unsent: state.Table(statefile.Unsent),
		lostChanges: statefile.NewMap(state.Table(statefile.LostChanges)), lostFiles: statefile.NewMap(state.Table(statefile.LostFiles)),
	}
	for dir, r := range l.records.lostChanges.All() {
		l.queue.lost[dir] = saved.Error(r.Get(0), dir)
		l.queue.noteLossLocked()
	}
	for inode, r := range l.records.lostFiles.All() {
		l.queue.closes.unreported[inode] = saved.Error(r.Get(0), inode)
	}
	l.queue.closes.lost = int(l.records.counters.Get(saved.LostFileCount))
}

// saveRiskLocked records whether anything is at risk whose loss no handle could report.
func (q *changeQueue) saveRiskLocked() {
	if q.records.counters.IsZero() {
		return
	}
	risk := uint64(0)
	if q.named > q.doneSeq {
		risk |= saved.NamesAtRisk
	}
	if q.closes.seq > q.doneSeq || q.closes.running > 0 {
		risk |= saved.ClosesAtRisk
	}
	if q.records.counters.Get(saved.AtRisk) != risk {
		q.records.counters.Set(saved.AtRisk, risk)
	}
}

// saveLocked records whether the file has write-back in flight.
func (f *File) saveLocked() {
	table := f.l.records.unsent
	if table == nil {
		return
	}
	switch unsent := len(f.inFlight) > 0 || f.written > f.l.queue.doneSeq; {
	case unsent && f.unsent.IsZero():
		f.unsent = table.Add(uint64(f.inode))
	case !unsent:
		table.Remove(f.unsent)
		f.unsent = statefile.Record{}
	}
}

// loseInLocked records that a change in a directory is lost, for SyncDir.
func (q *changeQueue) loseInLocked(dir dfs.InodeID, err error) {
	q.lost[dir] = err
	q.records.lostChanges.Put(dir, saved.Code(err))
}

// Users returns the User of each open inode.
func (l *Log) Users() (users []User) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.writes.files {
		users = append(users, f.User)
	}
	return users
}
