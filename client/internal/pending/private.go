package pending

import (
	"context"
	"maps"

	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// A file that was created under a delegation on its directory, its home, is private: no other
// session can know it while the delegation is active. Its attributes and inline bytes can therefore
// use write-back too. Older files in the directory may be open in other sessions. The leader
// reports which of them are unused, and the client can unlink those, or rename them within the
// directory, without waiting for the commit.

const (
	// homesMax bounds the private and unused files that the client remembers.
	homesMax = 1 << 16
	// homesSweptFrom is how many of them may have ended delegations before the client drops those.
	homesSweptFrom = 64
	// firstQueried is how many files of a directory the client first asks about, to find unused
	// ones. The number grows with each request, as long as the leader finds some.
	firstQueried = 32
)

// home is the delegation on the directory of a file that no other session uses, or can start to use
// while the delegation is active.
type home struct {
	*delegation
	// older is set if the file predates the delegation. Another client may have been opening it
	// just when the leader was asked. That client can tolerate learning of an unlink a moment late.
	older bool
}

func (t *delegationTable) setHomeLocked(inode dfs.InodeID, h home) {
	if len(t.homes) >= t.sweepHomesAt { // An entry keeps its delegation in memory.
		maps.DeleteFunc(t.homes, func(_ dfs.InodeID, h home) bool { return h.state != active })
		t.sweepHomesAt = 2*len(t.homes) + homesSweptFrom
	}
	if len(t.homes) >= homesMax {
		clear(t.homes)
		t.sweepHomesAt = 0
	}
	t.homes[inode] = h
}

// homeLocked returns the delegation that keeps an inode private, or nil if it is not private.
func (t *delegationTable) homeLocked(inode dfs.InodeID) *delegation {
	if h := t.homes[inode]; h.delegation != nil && h.state == active && !h.older {
		return h.delegation
	}
	return nil
}

// Private reports whether no other session has ever known the file.
func (l *Log) Private(inode dfs.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delegations.homeLocked(inode) != nil
}

// expose records that files stop being private, because an upcoming request may reveal them to
// other sessions. With no arguments, it applies to all files.
func (t *delegationTable) expose(inodes ...dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, inode := range inodes {
		delete(t.homes, inode)
	}
	if len(inodes) == 0 {
		clear(t.homes)
	}
}

// changePrivate is change for a private inode, under the delegation on its home.
func (q *changeQueue) changePrivate(ctx context.Context, who *dfsv1.Caller, inode dfs.InodeID, fn func(e *edit) *change) *change {
	q.mu.Lock()
	d := q.delegations.homeLocked(inode)
	q.mu.Unlock()
	if d == nil {
		return nil
	}
	return q.change(ctx, who, []dfs.InodeID{d.inode}, func(e *edit) (ch *change) {
		if e.isPrivate(inode) {
			ch = fn(e)
		}
		if ch != nil {
			ch.inodes, ch.msg.Home = []dfs.InodeID{inode}, uint64(d.inode)
		}
		return ch
	})
}

// isPrivate reports whether the delegation on the first directory keeps an inode private.
func (e *edit) isPrivate(inode dfs.InodeID) bool {
	return e.q.delegations.homes[inode] == home{delegation: e.delegations[0]}
}

// othersMaySee reports whether other sessions may observe the link count and ctime of a file in the
// first directory. If so, usageQueries lists files of that directory to ask the leader about.
func (e *edit) othersMaySee(a *metacache.Attr) (may bool, usageQueries []dfs.InodeID) {
	d := e.delegations[0]
	if h := e.q.delegations.homes[a.ID]; h.delegation == d && (!h.older || a.Nlink == 1) {
		return false, nil
	}
	d.queryLimit = min(max(4*d.queryLimit, firstQueried), dfs.FilesAsked)
	if usageQueries = e.q.delegations.filesOfOthersLocked(e.tree, d.inode, d.queryLimit); len(usageQueries) == 0 {
		d.queryLimit = 0
	}
	return true, usageQueries
}

// filesOfOthersLocked returns up to limit files in a directory that other sessions may be using.
func (t *delegationTable) filesOfOthersLocked(tree metacache.Edit[metacache.Attr], dir dfs.InodeID, limit int) []dfs.InodeID {
	return tree.Some(dir, limit, func(inode dfs.InodeID, a metacache.Attr) bool {
		h := t.homes[inode]
		return a.Nlink == 1 && !a.IsDir() && (h.delegation == nil || h.state != active)
	})
}

// filesToAskFor returns the files to ask about in a request for a delegation on their directory.
func (t *delegationTable) filesToAskFor(q *grantRequest) (files []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg.Tree.Edit(q.gen, func(tree metacache.Edit[metacache.Attr]) {
		for _, inode := range t.filesOfOthersLocked(tree, q.inode, firstQueried) {
			files = append(files, uint64(inode))
		}
	})
	return files
}

// unusedLocked records that the leader found an older file unused, under delegation d on its
// directory.
func (t *delegationTable) unusedLocked(inode dfs.InodeID, d *delegation) {
	if d != nil && d.state == active {
		t.setHomeLocked(inode, home{d, true})
	}
}
