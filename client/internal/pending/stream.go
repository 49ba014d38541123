package pending

import (
	"slices"

	"dfs/client/internal/metacache"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file applies stream and session events to the cache and the delegations. When trust or the
// stream ends, no new write-back starts. Writes in flight are not resent until the first reply on a
// new stream confirms their delegation.

// Begin implements masters.Cache. At present it discards everything that is cached.
func (l *Log) Begin(giveBack func(*dfsv1.BehindRight)) (inUse []*dfsv1.BehindRight) {
	l.cfg.Tree.Reset()
	l.cfg.Copies.ForgetAll()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delegations.giveBack = giveBack
	for _, d := range l.delegations.allLocked() {
		if d.recalled = d.pending > 0 && d.state != lost; d.recalled {
			inUse = append(inUse, d.message())
		}
		l.delegations.endLocked(d)
	}
	return inUse
}

// Revoked implements masters.Cache. It stops the first bytes of new files that are still on
// their way under a directory delegation.
func (l *Log) Revoked(delegations []*dfsv1.BehindRight) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range delegations {
		if d := l.delegations.findLocked(m); d != nil && d.dir {
			d.state = lost
		}
	}
}

// Resumed implements masters.Cache.
func (l *Log) Resumed(asked boottime.Instant, inUse, refused []*dfsv1.BehindRight) {
	l.cfg.Tree.Answered(asked)
	l.mu.Lock()
	gen, ok := l.cfg.Tree.Trusted()
	for _, m := range inUse {
		if d := l.delegations.findLocked(m); d != nil && ok {
			d.gen = gen
		}
	}
	var failed []*File
	for _, m := range refused {
		// The leader also refuses the delegation on a directory whose creation is uncommitted. Each
		// change under a directory delegation gets its own result, so only file delegations fail
		// here.
		if d := l.delegations.findLocked(m); d != nil && !d.dir {
			if d.state = lost; d.pending > 0 && l.writes.files[d.inode].closing == nil {
				failed = append(failed, l.writes.files[d.inode])
			}
		}
	}
	l.writes.changed.Notify()
	l.mu.Unlock()
	l.fail(failed)
}

// Lose handles the loss of the session, which ends all delegations and reserved inode numbers.
func (l *Log) Lose() {
	l.mu.Lock()
	l.queue.numbers, l.queue.dirs, l.queue.oldDirs = inodeNumbers{}, false, false
	for _, d := range l.delegations.allLocked() {
		d.state, d.recalled = lost, false
		l.delegations.endLocked(d)
	}
	var failed []*File
	for _, f := range l.writes.files {
		if len(f.inFlight) > 0 && f.closing == nil { // a witnessed close asks the leader for its outcome
			failed = append(failed, f)
		}
	}
	l.writes.changed.Notify()
	l.mu.Unlock()
	l.fail(failed)
}

// fail notifies the files' Users that write-back writes are lost. It first drops the cached length,
// which only this client may have seen.
func (l *Log) fail(files []*File) {
	for _, f := range files {
		l.cfg.Tree.Drop(f.inode) // this changes the lease number, which invalidates a kernel's pages
		f.User.Lost(errLost(f.inode))
	}
}

func errLost(inode dfs.InodeID) error { return dfserr.Errorf(dfserr.ErrBehindLost, "inode %d", inode) }

// Trusted implements masters.Cache. Directory changes need no new stream after a lapse, because the
// leader answers each of them.
func (l *Log) Trusted(asked boottime.Instant) bool {
	if _, trusted := l.cfg.Tree.Trusted(); !trusted && l.hasFileWriteBack() {
		return false
	}
	l.cfg.Tree.Answered(asked)
	return true
}

// hasFileWriteBack reports whether there is a file delegation or a write in flight.
func (l *Log) hasFileWriteBack() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writes.count.Load() > 0 || slices.ContainsFunc(l.delegations.allLocked(), func(d *delegation) bool { return !d.dir })
}

// RecallDelegations implements masters.Cache.
func (l *Log) RecallDelegations(delegations []*dfsv1.BehindRight) {
	var files []dfs.InodeID
	l.mu.Lock()
	for _, m := range delegations {
		inode := dfs.InodeID(m.GetInode())
		for q := range l.delegations.grantRequests {
			if q.inode == 0 || q.inode == inode || q.tree {
				q.ended = append(q.ended, inode)
			}
		}
		d := l.delegations.findLocked(m)
		switch {
		case d == nil:
			l.delegations.giveBack(m)
			continue
		case d.dir:
			l.Hurry()
		default:
			files = append(files, inode)
		}
		d.recalled = true
		l.delegations.endLocked(d)
	}
	l.mu.Unlock()
	if len(files) > 0 {
		hurry(l.writes.of(files))
	}
}

// Distrust implements masters.Cache.
func (l *Log) Distrust() { l.cfg.Tree.Reset() }

// Trust implements masters.Cache.
func (l *Log) Trust() (period uint64, ok bool) { return l.cfg.Tree.Trusted() }

// Recall implements masters.Cache.
func (l *Log) Recall(inodes []dfs.InodeID) (forget func()) {
	l.cfg.Tree.Drop(inodes...)
	return func() { l.cfg.Copies.Forget(inodes...) }
}

// Named implements masters.Cache.
func (l *Log) Named(dirs ...dfs.InodeID) []dfs.InodeID { return l.cfg.Copies.Named(dirs...) }

// ForgetName implements masters.Cache.
func (l *Log) ForgetName(dir dfs.InodeID) { l.cfg.Copies.ForgetName(dir) }

// Accessed implements masters.Cache.
func (l *Log) Accessed(list []*dfsv1.Access) {
	for _, a := range list {
		l.cfg.Tree.Update(dfs.InodeID(a.GetInode()), func(attr *metacache.Attr) { attr.Atime = max(attr.Atime, a.GetAtNs()) })
	}
}

// UsedSince implements masters.Cache. Pending write-back counts as use, because the leader waits
// for it only while the client renews its trust.
func (l *Log) UsedSince(at boottime.Instant) bool {
	return l.writes.count.Load() > 0 || l.queue.uncommitted.Load() > 0 || l.cfg.Tree.UsedSince(at)
}

// Permit implements masters.Cache.
func (l *Log) Permit(inode dfs.InodeID) uint64 {
	a, _ := l.cfg.Tree.Attr(inode)
	return a.Permit
}

// Permitted implements masters.Cache.
func (l *Log) Permitted(inode dfs.InodeID, permit uint64) {
	l.cfg.Tree.Revise(inode, func(a *metacache.Attr) { a.Permit = permit })
}
