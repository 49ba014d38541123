package pending

import (
	"context"
	"time"

	"dfs/internal/dfs"
)

// askEvery is how often the right to write a file behind is asked for that was not granted.
const askEvery = 2 * time.Second

// File is what is pending of an inode that is open. It goes with the last handle, once nothing is
// on its way.
type File struct {
	User User // the same all along

	l     *Log
	inode dfs.InodeID

	handles int
	writers int    // of those, for writing
	delegation   *delegation // the newest; nil: none yet
	askedAt time.Time
	flights map[*Flight]struct{}
	bytes   int64 // on their way

	held      inodeBytes
	moving    bool    // they are about to go to the first chunk
	written   uint64  // number of the latest change that has written to the inode
	awaited   uint64  // number of the latest such change that a call has begun to wait for
	creation     *change // has made the file behind; nil: another way was taken
	recording *change // the latest that records the length; nil: none has
}

// User is what the client keeps of an open inode besides.
type User interface {
	// Lost says that something has not happened to the file that had returned.
	Lost(err error)
	// Gone says that the File has ended. Log.mu is held.
	Gone()
}

// NewUser makes the User of a new File. Log.mu is held.
type NewUser = func(dfs.InodeID, *File) User

// Open counts a handle on an inode, and Close follows. first is called if there is no File yet.
func (l *Log) Open(inode dfs.InodeID, writes bool, first NewUser) *File {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.openLocked(inode, writes, first)
}

func (l *Log) openLocked(inode dfs.InodeID, writes bool, first NewUser) *File {
	f := l.files[inode]
	if f == nil {
		f = &File{l: l, inode: inode}
		f.User = first(inode, f)
		l.files[inode] = f
		l.cfg.Masters.Permits.Keep(inode)
	}
	if f.handles++; writes {
		f.writers++
	}
	return f
}

// UserOf returns the User of an inode, nil when it is not open.
func (l *Log) UserOf(inode dfs.InodeID) User {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.files[inode]; f != nil {
		return f.User
	}
	return nil
}

// Closing says that a handle for writing is about to be closed, and reports whether the file has no
// other. With the last one goes the right: the master takes it back when it is told of the close.
func (f *File) Closing() (last bool) {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	if f.writers--; f.writers == 0 {
		f.l.endLocked(f.delegation)
	}
	return f.writers == 0
}

// Release ends the master's count of a handle: after the change that tells it of the handle, if one
// is on its way.
func (f *File) Release(ctx context.Context, handle uint64, writes bool) {
	f.l.mu.Lock()
	for _, ch := range []*change{f.creation, f.recording} {
		if f.l.uncommittedLocked(ch) && ch.handle == handle {
			ch.closed = true
			f.l.mu.Unlock()
			return
		}
	}
	f.l.mu.Unlock()
	f.l.cfg.Masters.Handles.Release(ctx, f.inode, handle, writes)
}

// Close ends what Open began.
func (f *File) Close() {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.handles--
	f.dropIdleLocked()
}

func (f *File) dropIdleLocked() {
	if f.handles == 0 && len(f.flights) == 0 && f.l.files[f.inode] == f {
		delete(f.l.files, f.inode)
		f.User.Gone()
		f.l.cfg.Masters.Permits.Drop(f.inode)
	}
}

// Finalized ends the right to write the file behind: the master has taken it back with the open tail.
func (f *File) Finalized() {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.l.endLocked(f.delegation)
}

// DueToAsk reports whether there is no right to write the file behind, and it is time to ask.
func (f *File) DueToAsk() bool {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	return !f.l.usableLocked(f.delegation) && time.Since(f.askedAt) >= askEvery
}

// Ask begins a request that may be answered with the right to write the file behind, if that is
// wanted. stream goes with the request, and asked takes the number in the answer, 0 for none.
func (f *File) Ask(wanted bool) (stream uint64, asked func(number uint64)) {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	return f.askLocked(wanted)
}

func (f *File) askLocked(wanted bool) (stream uint64, asked func(number uint64)) {
	var q *grantRequest
	if wanted {
		q = f.l.askLocked(f.inode)
	}
	if q == nil {
		return 0, func(uint64) {}
	}
	f.askedAt = time.Now()
	return q.stream, func(number uint64) {
		f.l.mu.Lock()
		defer f.l.mu.Unlock()
		r := f.l.answeredLocked(q, f.inode, number)
		if number == 0 {
			f.l.endLocked(f.delegation)
			return
		}
		if f.l.freeSpaceAt = time.Now(); r != nil && f.writers > 0 {
			f.grantLocked(r)
		}
	}
}

// grantLocked takes a right, unless it is one that the file has had.
func (f *File) grantLocked(r *delegation) {
	switch old := f.delegation; {
	case old == nil, r.number > old.number, r.number == old.number && old.state == ending && old.pending == 0:
		f.l.addLocked(r)
		f.delegation = r
	case r.number == old.number && old.state == ending && !old.recalled:
		old.state, old.gen = active, r.gen // the client alone had ended it
	}
}
