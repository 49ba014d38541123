package pending

import (
	"context"
	"slices"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// groupsMax bounds the groups of a user whose changes use write-back, because each change
	// carries the list.
	groupsMax = 64
	// busyTimeout is how long a write-back change waits for synchronous changes of the same
	// directory.
	busyTimeout = 10 * time.Millisecond
	// privileged are the mode bits whose handling depends on the caller's capabilities, which only
	// the leader can evaluate.
	privileged = namespace.SetUID | namespace.SetGID
)

// change makes a write-back change under the delegations on dirs. fn applies it to the cache and
// returns the change to commit, or nil if write-back is not possible. If fn returns nil or a
// delegation is missing, change returns nil, and the caller must ask the leader.
func (q *changeQueue) change(ctx context.Context, who *dfsv1.Caller, dirs []dfs.InodeID, fn func(e *edit) *change) *change {
	if !q.cfg.Caches || len(who.GetGroups()) > groupsMax {
		return nil
	}
	var timeout <-chan time.Time
	for {
		ch, busy := q.tryChange(who, dirs, fn)
		if ch != nil {
			q.cfg.Copies.Forget(ch.inodes...)
		}
		if busy == nil {
			return ch
		}
		if timeout == nil {
			timeout = time.After(busyTimeout)
		}
		select {
		case <-busy:
		case <-timeout:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// tryChange is one attempt of change. If a synchronous change of one of the directories is in
// flight, it returns a channel that is closed when it is time to retry.
//
// It counts the change as uncommitted before it edits the cache. In the other order:
//  1. One thread creates a file in the cache.
//  2. Another thread finds the file there, which does not need Log.mu, and makes a call about it.
//  3. That call's barrier reads a count of 0 and does not wait, so the leader is asked about an
//     inode that it does not know.
func (q *changeQueue) tryChange(who *dfsv1.Caller, dirs []dfs.InodeID, fn func(e *edit) *change) (ch *change, busy <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	users := q.cfg.Masters.Users()
	if q.uncommitted.Load() >= changesMax || users.ReadOnly { // a read-only client gets the leader's refusal
		return nil, nil
	}
	e := &edit{q: q, at: q.cfg.Masters.Clock.Now()}
	e.who.UID, e.who.GID, e.who.Groups = users.As(who.GetUid(), who.GetGid(), who.GetGroups())
	for _, dir := range dirs {
		d := q.delegations.newestLocked(dir)
		if d == nil || !d.dir || d.state != active || len(e.delegations) > 0 && d.gen != e.delegations[0].gen {
			return nil, nil
		}
		if busy := q.cfg.Tree.Changing(dir); busy != nil {
			return nil, busy
		}
		e.delegations = append(e.delegations, d)
	}
	q.uncommitted.Add(1) // before the change is visible, so that no barrier can miss it
	q.cfg.Tree.Edit(e.delegations[0].gen, func(tree metacache.Edit[metacache.Attr]) {
		e.tree = tree
		if ch = fn(e); ch != nil {
			ch.attr, _ = tree.Attr(ch.inodes[0])
			ch.attr.Version = e.version()
		}
	})
	if ch == nil {
		q.uncommitted.Add(-1)
		return nil, nil
	}
	q.cfg.Masters.WakeIfIdle() // see UsedSince
	q.seq++
	ch.seq, ch.delegations, ch.queuedAt = q.seq, e.delegations, time.Now()
	ch.urgent = q.delegations.homes[ch.inodes[0]].older // another client may be opening the file
	ch.msg.Caller, ch.msg.TimeNs, ch.msg.Number = who, e.at.UnixNano(), ch.seq
	q.cfg.Masters.Permits.AttachToChange(ch.msg)
	for _, d := range ch.delegations {
		d.pending++
	}
	for _, inode := range ch.inodes {
		q.last[inode] = ch.seq
	}
	if e.then != nil {
		e.then(ch)
	}
	if ch.msg.GetWrite() != nil {
		ch.file.saveLocked()
	} else if ch.msg.GetCommit() == nil { // without the record, the leader finds the length and dates the file
		q.named = ch.seq
		q.saveRiskLocked()
	}
	q.enqueueLocked(ch)
	return ch, nil
}

// edit is a write-back change in progress, with Log.mu and the Tree locked. It implements
// namespace.Txn on the cache, so the client applies the same rules as the master will at the
// commit.
type edit struct {
	q           *changeQueue
	tree        metacache.Edit[metacache.Attr]
	who         permission.Caller
	at          time.Time
	delegations []*delegation // on the directories, in their order
	named       []dfs.InodeID // directories whose entries change; they keep the leader's version
	empty       dfs.InodeID   // a directory that is known to be empty
	then        func(*change) // if set, runs after the Tree is unlocked, under Log.mu
}

// version returns a provisional version for uncommitted attributes.
func (e *edit) version() dfs.Index { return 1<<63 | dfs.Index(e.q.seq+1) }

// env returns the environment for a rule that changes an inode (0 for a new one) and the entries of
// dirs. The timestamp is later than the ctime of each, whichever clock set that.
func (e *edit) env(inode dfs.InodeID, dirs ...dfs.InodeID) namespace.Env {
	date := func(inode dfs.InodeID) {
		if a, ok := e.tree.Attr(inode); ok {
			e.at = masters.Later(e.at, time.Unix(0, a.Ctime))
		}
	}
	date(inode)
	for _, dir := range dirs {
		date(dir)
	}
	e.named = dirs
	return namespace.Env{Caller: e.who, Now: e.at.UnixNano(), Index: e.version(), Guards: namespace.AllGuards()}
}

// file returns the attributes of a name's inode, if they are cached and it is not a directory.
func (e *edit) file(dir dfs.InodeID, name []byte) (a metacache.Attr, ok bool) {
	inode, _ := e.tree.Target(metacache.Name{Dir: dir, Name: string(name)})
	a, ok = e.tree.Attr(inode)
	return a, ok && !a.IsDir()
}

// errUnknown reports that the cache lacks something that a rule needs.
var errUnknown = dfserr.ErrBusy

func (e *edit) Inode(id dfs.InodeID) (namespace.Inode, bool, error) {
	a, ok := e.tree.Attr(id)
	if !ok || a.Mode&privileged != 0 || a.Flags&(namespace.Immutable|namespace.AppendOnly) != 0 {
		return namespace.Inode{}, false, errUnknown
	}
	if a.Entries = 0; a.IsDir() && id != e.empty {
		a.Entries = 1 // it may have entries
	}
	return a.Inode, true, nil
}

func (e *edit) SetInode(id dfs.InodeID, n namespace.Inode) {
	a, known := e.tree.Attr(id)
	if slices.Contains(e.named, id) {
		n.Version = a.Version
	}
	if a.ID, a.Inode = id, n; !known && n.IsDir() {
		e.tree.EmptyDir(id, n.Parent, a)
	} else {
		e.tree.Set(id, a)
	}
}

func (e *edit) Dentry(dir dfs.InodeID, name []byte) (namespace.Dentry, bool, error) {
	inode, known := e.tree.Target(metacache.Name{Dir: dir, Name: string(name)})
	if !known {
		return namespace.Dentry{}, false, errUnknown
	}
	return namespace.Dentry{Inode: inode}, inode != 0, nil
}

func (e *edit) SetDentry(dir dfs.InodeID, name []byte, d namespace.Dentry) {
	e.tree.Name(metacache.Name{Dir: dir, Name: string(name)}, d.Inode)
}

func (e *edit) DeleteDentry(dir dfs.InodeID, name []byte) { e.SetDentry(dir, name, namespace.Dentry{}) }

// The cache holds none of the following state. Rules read before they write, so a rule that needs
// it fails before it has changed anything. The master maintains the totals.

func (*edit) Dentries(dfs.InodeID, []byte, func([]byte, namespace.Dentry) bool) error {
	return errUnknown
}
func (*edit) Xattr(dfs.InodeID, []byte) ([]byte, bool, error) { return nil, false, errUnknown }
func (*edit) XattrNames(dfs.InodeID, func([]byte) bool) error { return errUnknown }
func (*edit) Orphan(dfs.InodeID) (namespace.Orphan, bool, error) {
	return namespace.Orphan{}, false, errUnknown
}
func (*edit) Parent(dfs.InodeID) (dfs.InodeID, bool, error) { return 0, false, errUnknown }
func (*edit) Totals() (namespace.Totals, error)             { return namespace.Totals{}, nil }
func (*edit) SetTotals(namespace.Totals)                    {}
func (*edit) SetXattr(dfs.InodeID, []byte, []byte)          {}
func (*edit) DeleteXattr(dfs.InodeID, []byte)               {}
func (*edit) SetOrphan(dfs.InodeID, namespace.Orphan)       {}
func (*edit) DeleteOrphan(dfs.InodeID)                      {}
func (*edit) DeleteInode(dfs.InodeID)                       {}
