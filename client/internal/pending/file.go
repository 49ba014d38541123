package pending

import (
	"context"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// askEvery is how often the client asks again for a file delegation that was not granted.
const askEvery = 2 * time.Second

// File is the write-back state of an open inode. It lives until the last handle is closed and no
// write is in flight.
type File struct {
	User User // never changes

	l     *Log
	inode dfs.InodeID

	handles    int
	writers    int         // handles that are open for writing
	delegation *delegation // the newest one; nil before the first
	askedAt    time.Time
	inFlight   map[*Write]struct{}
	bytes      int64     // in flight
	ampleUntil time.Time // until then, the chunkservers have free space for a wide window

	held      inodeBytes
	moving    bool    // the inline bytes are about to move to the first chunk
	written   uint64  // seq of the latest inline write
	awaited   uint64  // seq of the latest inline write that a barrier has begun to wait for
	creation  *change // the write-back change that created the file, or nil
	recording *change // the latest change that records the length, or nil

	unsent statefile.Record // exists while the file has write-back in flight (save.go)

	timeSet atomic.Bool // write-back has set the modification time, and no write has followed

	closing *WitnessedClose // nil unless one is in progress
	hurried bool            // a call has waited for that

	closedEarly bool // a close has returned without waiting for the cluster
	lostClosed  bool // some of the file was lost after that
}

// User is the rest of the client's state for an open inode.
type User interface {
	// Lost reports that a write-back change of the file has failed.
	Lost(err error)
	// Gone reports that the File has been dropped. Log.mu is held.
	Gone()
}

// NewUser creates the User of a new File. Log.mu is held.
type NewUser = func(dfs.InodeID, *File) User

// Open counts a handle on an inode, calling first if it has no File yet. The caller must call
// Close.
func (l *Log) Open(inode dfs.InodeID, writes bool, first NewUser) *File {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.openLocked(inode, writes, first)
}

func (l *Log) openLocked(inode dfs.InodeID, writes bool, first NewUser) *File {
	f := l.writes.files[inode]
	if f == nil {
		f = &File{l: l, inode: inode}
		f.User = first(inode, f)
		l.writes.files[inode] = f
		l.cfg.Masters.Permits.Keep(inode)
	}
	if f.handles++; writes {
		f.writers++
	}
	return f
}

// UserOf returns the User of an inode, or nil if the inode is not open.
func (l *Log) UserOf(inode dfs.InodeID) User {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.writes.files[inode]; f != nil {
		return f.User
	}
	return nil
}

// AddWriter turns one of the file's read handles into a write handle.
func (f *File) AddWriter() {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.writers++
}

// Closing announces the close of a write handle, and reports whether it is the last one. The last
// one ends the delegation, which the leader takes back when it learns of the close.
func (f *File) Closing() (last bool) {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	if f.writers--; f.writers == 0 {
		f.l.delegations.endLocked(f.delegation)
	}
	return f.writers == 0
}

// Release reports the close of a handle to the leader. If an uncommitted change names the handle,
// the report follows that change.
func (f *File) Release(ctx context.Context, handle uint64, writes bool) {
	f.l.mu.Lock()
	for _, ch := range []*change{f.creation, f.recording} {
		if f.l.queue.uncommittedLocked(ch) && ch.handle == handle {
			ch.closed = true
			f.l.mu.Unlock()
			return
		}
	}
	f.l.mu.Unlock()
	f.l.cfg.Masters.Handles.Release(ctx, f.inode, handle, writes)
}

// Close undoes one Open.
func (f *File) Close() {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.handles--
	f.dropIdleLocked()
}

func (f *File) dropIdleLocked() {
	if f.handles == 0 && len(f.inFlight) == 0 && f.l.writes.files[f.inode] == f {
		delete(f.l.writes.files, f.inode)
		f.User.Gone()
		f.l.cfg.Masters.Permits.Drop(f.inode)
	}
}

// Finalized ends the file's delegation, which the leader took back when it finalized the tail.
func (f *File) Finalized() {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.l.delegations.endLocked(f.delegation)
}

// TimeSet reports whether write-back has set the modification time of the open file. The leader
// does not watch for the next write then, so the client must report it and call TimeReplaced.
func (f *File) TimeSet() bool { return f.timeSet.Load() }

// TimeReplaced ends the state that TimeSet reports.
func (f *File) TimeReplaced() { f.timeSet.Store(false) }

// DueToAsk reports whether the file has no usable delegation and it is time to ask for one.
func (f *File) DueToAsk() bool {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	return !f.l.delegations.usableLocked(f.delegation) && time.Since(f.askedAt) >= askEvery
}

// Ask prepares an RPC whose reply may grant a delegation on the file, if one is wanted. The caller
// sends stream in the request, and calls asked with the delegation's number, or 0 for none.
func (f *File) Ask(wanted bool) (stream uint64, asked func(number uint64)) {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	return f.askLocked(wanted)
}

func (f *File) askLocked(wanted bool) (stream uint64, asked func(number uint64)) {
	var q *grantRequest
	if wanted {
		q = f.l.delegations.askLocked(f.inode)
	}
	if q == nil {
		return 0, func(uint64) {}
	}
	f.askedAt = time.Now()
	return q.stream, func(number uint64) {
		f.l.mu.Lock()
		defer f.l.mu.Unlock()
		d := f.l.delegations.answeredLocked(q, f.inode, number)
		if number == 0 {
			f.l.delegations.endLocked(f.delegation)
			return
		}
		if f.l.writes.freeSpaceAt = time.Now(); d != nil && f.writers > 0 {
			f.grantLocked(d)
		}
	}
}

// grantLocked installs a delegation, unless the file has had it before.
func (f *File) grantLocked(d *delegation) {
	switch old := f.delegation; {
	case old == nil, d.number > old.number, d.number == old.number && old.state == ending && old.pending == 0:
		f.l.delegations.addLocked(d)
		f.delegation = d
	case d.number == old.number && old.state == ending && !old.recalled:
		old.state, old.gen = active, d.gen // only the client had ended it; the leader has not recalled it
	}
}
