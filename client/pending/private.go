package pending

import (
	"context"

	"dfs/client/metacache"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// A file that was made under the right on a directory, its home, is known to nobody else as long as
// that right stands. So its attributes and inline bytes may be changed behind, too. Older files in
// such a directory others may have open. The master tells of which nobody has: they lose their
// names, or get others in the same directory, without anybody waiting for the master.

const (
	// homesMax bounds the files remembered that nobody else uses.
	homesMax = 1 << 16
	// firstAsked is of how many files in a directory the master is asked at first whether others
	// use them. There are more of them each time, as long as there are some that nobody uses.
	firstAsked = 32
)

// home is the directory of a file that nobody else uses, and cannot come to use as long as the
// right on the directory stands.
type home struct {
	*delegation
	// older: the file is older than the right. A program may just have been opening it when the
	// master was asked; that one can do without knowing for a moment that it has lost its name.
	older bool
}

func (l *Log) setHomeLocked(inode dfs.InodeID, h home) {
	if len(l.homes) >= homesMax {
		clear(l.homes)
	}
	l.homes[inode] = h
}

// homeLocked returns the right under which nobody else knows an inode, nil when there is none.
func (l *Log) homeLocked(inode dfs.InodeID) *delegation {
	if h := l.homes[inode]; h.delegation != nil && h.state == active && !h.older {
		return h.delegation
	}
	return nil
}

// Private reports whether nobody else has ever known the file.
func (f *File) Private() bool {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	return f.l.homeLocked(f.inode) != nil
}

// expose says that others may get to know files, by what the master is about to be told of them;
// without any named, of any file.
func (l *Log) expose(inodes ...dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, inode := range inodes {
		delete(l.homes, inode)
	}
	if len(inodes) == 0 {
		clear(l.homes)
	}
}

// changePrivate is change for an inode that nobody else knows, under the right on its home.
func (l *Log) changePrivate(ctx context.Context, who *dfsv1.Caller, inode dfs.InodeID, fn func(e *edit) *change) *change {
	l.mu.Lock()
	r := l.homeLocked(inode)
	l.mu.Unlock()
	if r == nil {
		return nil
	}
	return l.change(ctx, who, []dfs.InodeID{r.inode}, func(e *edit) (ch *change) {
		if e.isPrivate(inode) {
			ch = fn(e)
		}
		if ch != nil {
			ch.inodes, ch.msg.Home = []dfs.InodeID{inode}, uint64(r.inode)
		}
		return ch
	})
}

// isPrivate reports whether nobody else knows an inode, as long as the right on the first directory
// stands.
func (e *edit) isPrivate(inode dfs.InodeID) bool { return e.l.homes[inode] == home{delegation: e.delegations[0]} }

// othersMaySee reports whether others may see what becomes of the link count and ctime of a file in
// the first directory. Then asks are the files there of which the master is to be asked whether it
// is so.
func (e *edit) othersMaySee(a *metacache.Attr) (may bool, asks []dfs.InodeID) {
	r := e.delegations[0]
	if h := e.l.homes[a.ID]; h.delegation == r && (!h.older || a.Nlink == 1) {
		return false, nil
	}
	r.asks = min(max(4*r.asks, firstAsked), dfs.FilesAsked)
	if asks = e.l.filesOfOthersLocked(e.tree, r.inode, r.asks); len(asks) == 0 {
		r.asks = 0
	}
	return true, asks
}

// filesOfOthersLocked returns at most limit files in a directory that others may use, for all that
// is known.
func (l *Log) filesOfOthersLocked(tree metacache.Edit[metacache.Attr], dir dfs.InodeID, limit int) []dfs.InodeID {
	return tree.Some(dir, limit, func(inode dfs.InodeID, a metacache.Attr) bool {
		h := l.homes[inode]
		return a.Nlink == 1 && !a.IsDir() && (h.delegation == nil || h.state != active)
	})
}

// filesToAskFor returns those to ask about with a question for the right on their directory.
func (l *Log) filesToAskFor(q *grantRequest) (files []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cfg.Tree.Edit(q.gen, func(tree metacache.Edit[metacache.Attr]) {
		for _, inode := range l.filesOfOthersLocked(tree, q.inode, firstAsked) {
			files = append(files, uint64(inode))
		}
	})
	return files
}

// unusedLocked notes that nobody else used an older file when the master was asked, under a right
// on its directory.
func (l *Log) unusedLocked(inode dfs.InodeID, r *delegation) {
	if r != nil && r.state == active {
		l.setHomeLocked(inode, home{r, true})
	}
}
