package fsm

import (
	"bytes"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Writes to chunks bypass the masters, and a client records their time only when it closes the
// file. This file has the rules for a file's modification time until then
// (docs/design/write-path.md).

// trackDate maintains DatedAt before an inode is set to n.
func (t *txn) trackDate(id dfs.InodeID, n *namespace.Inode) {
	if !t.rules.times || t.snapshots.GetNewest() == 0 || !n.IsRegular() {
		return
	}
	n.DatedAt = t.index
	if was := schema.Record[*namespace.Inode](t.load, schema.AppendInodeKey(nil, id)); was != nil && was.Mtime == n.Mtime {
		n.DatedAt = was.DatedAt
	}
}

// dateNextWrite runs after a program has set the time of a file. Once the tail is closed, no
// earlier write can arrive, and the next one must be dated: the program may have copied that time
// from a snapshot, as a restore does.
func (t *txn) dateNextWrite(id dfs.InodeID) {
	key := schema.AppendInodeKey(nil, id)
	if was := schema.Record[*namespace.Inode](t.load, key); was != nil && was.DatedAt != 0 && was.Chunks > 0 && !was.TailOpen && !was.Awaits {
		n := *was
		n.DatedAt = 0
		t.dirty.set(key, &n)
	}
}

// AwaitsDate reports whether a KeepCommand must precede the next write to a file's chunks, because
// a program has set the file's time or a snapshot may have it. Deleted snapshots count too, because
// their copies may still exist.
func (r *reader) AwaitsDate(id dfs.InodeID) (bool, error) {
	n := schema.Record[*namespace.Inode](r.load, schema.AppendInodeKey(nil, id))
	if n == nil || !n.WritesWatched && uint64(n.DatedAt) >= r.snapshotTotals().GetNewest() {
		return false, r.err
	}
	level, err := r.Level()
	return rulesOf(level).times, err
}

// dateWrite dates a file for a write that is waiting for a KeepCommand.
func (o op) dateWrite(id dfs.InodeID) error {
	due, err := o.t.AwaitsDate(id)
	was := schema.Record[*namespace.Inode](o.t.load, schema.AppendInodeKey(nil, id))
	if was == nil || err != nil {
		return err
	}
	n := *was
	switch {
	case uint64(n.DatedAt) < o.t.snapshots.GetNewest():
		n.Mtime = laterSecond(o.env.Now, n.Mtime)
	case due, !n.TimeSet && n.Mtime < o.env.Now:
		n.Mtime = o.env.Now
	default:
		return nil
	}
	o.t.dated = id
	return o.putDated(id, n)
}

// dateSeen applies a DateCommand.
func (o op) dateSeen(r *dfsv1.DateCommand) error {
	if !o.t.rules.seenTimes {
		return dfserr.Errorf(dfserr.ErrUnsupported, "some masters cannot date an open file: upgrade them")
	}
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(o.t, id)
	if err != nil || !n.TailOpen || n.TimeSet && !r.GetForWrite() {
		return err
	}
	switch {
	case uint64(n.DatedAt) < o.t.snapshots.GetNewest():
		n.Mtime = laterSecond(o.env.Now, n.Mtime)
	case n.Mtime >= o.env.Now && n.Mtime-o.env.Now <= int64(maxLead):
		n.Mtime += int64(time.Microsecond)
	default:
		n.Mtime = o.env.Now
	}
	n.Unclosed, n.Shared = true, true
	if r.GetForWrite() { // the writer keeps its cache lease, because no client is being shown this date
		o.t.dated = id
	}
	return o.putDated(id, n)
}

// putDated stores a file that has a new date.
func (o op) putDated(id dfs.InodeID, n namespace.Inode) error {
	old, err := namespace.Get(o.t, id)
	if err != nil {
		return err
	}
	if err := namespace.Written(o.t, o.env, id, &old, &n); err != nil {
		return err
	}
	n.Ctime, n.Version, n.TimeSet, n.WritesWatched = max(n.Ctime, o.env.Now), o.env.Index, false, false
	o.t.SetInode(id, n)
	return nil
}

// showsWrite reports whether a command on a file's data is part of a write. Opening the tail
// counts, because the writer may restore the time before it records anything.
func showsWrite(old, n *namespace.Inode) bool {
	return n.Mtime != old.Mtime || n.Length != old.Length || !bytes.Equal(n.Inline, old.Inline) || n.Unclosed && !old.Unclosed
}

// dateAbandoned dates a file for writes that may have happened at any time until now.
func (o op) dateAbandoned(n *namespace.Inode) {
	n.Mtime, n.Ctime = laterSecond(o.env.Now, n.Mtime), max(n.Ctime, o.env.Now)
}

// maxLead is how far a date may lie in the future.
const maxLead = 5 * time.Second

// laterSecond returns now, plus the whole seconds that it takes to reach a later second than that
// of last. Programs such as rsync compare only seconds. If that would exceed maxLead, it returns
// now.
func laterSecond(now, last int64) int64 {
	const second = int64(time.Second)
	if lead := last/second - now/second + 1; lead > 0 && lead <= int64(maxLead)/second {
		return now + lead*second
	}
	return now
}

// protectTime marks a time that a program has just set, so that no date for earlier writes replaces
// it. It reports whether the caller must store n.
func (o op) protectTime(id dfs.InodeID, n *namespace.Inode) bool {
	if !o.t.rules.times || !n.TailOpen {
		return false
	}
	n.TimeSet = true
	if o.cmd.GetWatchesWrites() {
		n.WritesWatched = true
		o.t.watched = append(o.t.watched, uint64(id))
	}
	return true
}

// SetsCloseTime reports whether a request carries a time that a program has chosen, and not that of
// a write. Only File.SetCloseTime gives a time to the request that releases the handle.
func SetsCloseTime(r *dfsv1.CommitLengthRequest) bool {
	return r.GetModified() && r.GetRelease() && r.GetModifiedNs() != 0
}

// recordTime applies a client's report that it has written a file. The caller must store n.
func (o op) recordTime(id dfs.InodeID, n *namespace.Inode, r *dfsv1.CommitLengthRequest, staysOpen bool) error {
	env, mtime, ctime := o.env, n.Mtime, n.Ctime
	if at := r.GetModifiedNs(); at != 0 {
		env.Now = at
	}
	if err := namespace.Modified(o.t, env, id, n); err != nil {
		return err
	}
	n.Ctime = max(n.Ctime, ctime)
	switch {
	case SetsCloseTime(r):
		if o.t.rules.touches { // the chosen time does not say when the file was written
			n.Ctime = max(n.Ctime, o.env.Now)
		}
		if staysOpen {
			o.protectTime(id, n)
		}
	case n.WritesWatched: // all writes came before the time was set
		n.Mtime = mtime
	case r.GetModifiedNs() != mtime: // a mount repeats a time that it has set by write-back
		// A client that records by write-back has cached its own time, so that one must stand.
		if !n.TimeSet && o.cmd.GetChangeNames() == nil && uint64(n.DatedAt) > o.t.snapshots.GetNewest() {
			n.Mtime = keepSecond(n.Mtime, mtime)
		}
		if n.Shared && !n.TimeSet && o.cmd.GetNotSoleWriter() && mtime <= o.env.Now { // another writer may have come later
			n.Mtime = max(n.Mtime, mtime)
		}
		n.TimeSet = false
	}
	return nil
}

// keepSecond returns recorded, unless that would undo what laterSecond has added to a date. It then
// returns a time just after the date.
func keepSecond(recorded, date int64) int64 {
	const second = int64(time.Second)
	if lead := date/second - recorded/second; lead > 0 && lead <= int64(maxLead)/second {
		return date + int64(time.Microsecond)
	}
	return recorded
}
