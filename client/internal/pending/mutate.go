package pending

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file holds the synchronous RPCs, and keeps the cache and the queue consistent with them.

// Reply is a reply that carries an inode's attributes.
type Reply = interface{ GetAttr() *dfsv1.Attr }

// Request makes one attempt of a change, as a masters.Change does.
type Request = func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (Reply, error)

// ByPath makes a change that may affect any inode, so it waits for barrier p on all of them. who is
// as in ByInode.
func (l *Log) ByPath(ctx context.Context, who *dfsv1.Caller, p masters.Barrier, do masters.Change) error {
	l.delegations.expose()
	r, err := l.cfg.Masters.Await(ctx, p)
	if err != nil {
		return err
	}
	return r.Change(ctx, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		h.Caller = cmp.Or(who, h.Caller)
		return do(ctx, m, h)
	})
}

// ByInode changes one inode's attributes on behalf of who, or of the client's own user if who is
// nil. keepsLength says that the change keeps the file's length, and that the length in the reply
// may be too small while the tail is open.
func (l *Log) ByInode(ctx context.Context, who *dfsv1.Caller, inode dfs.InodeID, keepsLength bool, do Request) (a metacache.Attr, err error) {
	var reply Reply
	err = l.mutate(ctx, who, effect{attrs: []dfs.InodeID{inode}, keepsLength: keepsLength, outcome: func(metacache.Mark) ([]dfs.InodeID, []*metacache.Attr) {
		return nil, []*metacache.Attr{known(reply.GetAttr())}
	}}, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		reply, err = do(ctx, m, h)
		return err
	})
	if err != nil {
		return a, err
	}
	return metacache.AttrOf(reply.GetAttr()), nil
}

// effect describes how a request affects cached state.
type effect struct {
	attrs []dfs.InodeID // inodes whose attributes change, including the names' directories
	names []metacache.Name
	// outcome runs after success, and returns the arguments of metacache.Change.End: the names' new
	// targets and the new attributes of attrs. It may cache other parts of the reply as of m.
	outcome     func(m metacache.Mark) (targets []dfs.InodeID, attrs []*metacache.Attr)
	keepsLength bool // as in ByInode
	// unlinks says that inodes may lose their last name. The request then does not cover open
	// inodes, so that the leader first learns of all their handles (see masters.Handles).
	unlinks bool
}

// name adds a changing name to the effect, and its inode if that is cached.
func (e *effect) name(tree *metacache.Inodes, dir *dfsv1.Ref, name []byte) (inode dfs.InodeID, known bool) {
	n := metacache.Name{Dir: dfs.InodeID(dir.GetInode()), Name: string(name)}
	e.names = append(e.names, n)
	if inode, known = tree.Target(n); inode != 0 {
		e.attrs = append(e.attrs, inode)
	}
	return inode, known
}

// mutate makes a change synchronously. The cache does not answer for the affected inodes until the
// change ends, so the leader need not recall them from this client.
//
// It marks the inodes as changing, which blocks write-back on them, before it waits for their
// earlier changes. In the other order:
//  1. One thread is about to create a symbolic link, and finds no uncommitted change in the
//     directory.
//  2. Another thread creates a file of the same name by write-back, and returns.
//  3. The RPC overtakes the queue and takes the name. Both calls have succeeded, but the leader
//     refuses the file, which is lost.
func (l *Log) mutate(ctx context.Context, who *dfsv1.Caller, e effect, do masters.Change) error {
	conn, tree := l.cfg.Masters, l.cfg.Tree
	begin, concerned := tree.Begin, e.attrs
	if e.keepsLength {
		begin = tree.BeginKeeping
	}
	for _, name := range e.names {
		if _, known := tree.Target(name); !known {
			concerned = nil // the unknown target is affected too, so wait for all inodes
		}
	}
	change := begin(e.attrs, e.names...)
	if len(e.names) > 0 {
		l.delegations.expose(concerned...)
	}
	r, err := conn.Await(ctx, masters.Committed, concerned...) // after Begin, which blocks write-back on these inodes
	if err != nil {
		change.Cancel()
		return err
	}
	stream := conn.Stream() // after Begin: leases from a later stream are recalled from this client too
	var covers []uint64
	for _, inode := range e.attrs {
		if l.cfg.Caches && (!e.unlinks || !conn.Handles.IsOpen(inode)) {
			covers = append(covers, uint64(inode))
		}
	}
	err = r.Change(ctx, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		if h.Cache, h.Covers = stream, covers; who != nil {
			h.Caller = who
		}
		return do(ctx, m, h)
	})
	switch {
	case err == nil:
		change.End(e.outcome(change.Mark()))
	case masters.Refused(err) && len(e.names) > 0:
		change.Cancel()
		return err
	case masters.Refused(err), errors.Is(err, dfserr.ErrStaleVersion), !l.cfg.Caches: // versions only grow: stale once, stale for good
		change.End(nil, nil) // a truncation may be partly applied
	default:
		// The change may still be applied at any time, and the client would get no recall.
		conn.DropCache()
		change.End(nil, nil)
	}
	l.cfg.Copies.Forget(e.attrs...)
	return err
}

// known converts attributes for the cache. It returns nil if the length is not exact.
func known(a *dfsv1.Attr) *metacache.Attr {
	if a == nil || a.GetLengthIsBound() {
		return nil
	}
	out := metacache.AttrOf(a)
	return &out
}

// changed returns the new attributes of inodes, as far as a reply reports them. It omits files with
// an open tail, whose length the reply does not have.
func changed(inodes []dfs.InodeID, reported []*dfsv1.Attr) []*metacache.Attr {
	out := make([]*metacache.Attr, len(inodes))
	for _, a := range reported {
		if i := slices.Index(inodes, dfs.InodeID(a.GetInode())); i >= 0 && !a.GetTailOpen() {
			out[i] = known(a)
		}
	}
	return out
}

// askDir prepares a request for a delegation on dir, or on the directory to be created if dir is 0.
// It returns nil if none is wanted. Otherwise the caller must call grantDir.
func (t *delegationTable) askDir(dir dfs.InodeID) *grantRequest {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.newestLocked(dir); t.cfg.SyncNames || t.cfg.Masters.Users().Path != "" || d != nil && (d.pending > 0 || t.confirmedLocked(d)) {
		return nil
	}
	for q := range t.grantRequests {
		if dir != 0 && q.inode == dir {
			return nil
		}
	}
	return t.askLocked(dir)
}

// grant is a reply that may grant a directory delegation.
type grant interface {
	GetNames() uint64
	GetNamesLevel() uint32
}

// treePause is how long after an rmdir the client assumes that a whole tree is being removed.
const treePause = time.Second

// askTree widens a request to the directories that follow the last removed one, which it returns.
// It returns nil unless a tree seems to be being removed.
func (t *delegationTable) askTree(q *grantRequest) *dfsv1.Removed {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.removedAt) > treePause {
		return nil
	}
	q.tree = true
	for other := range t.grantRequests {
		if other != q {
			q.ended = append(q.ended, other.inode)
		}
	}
	return t.removed
}

// grantDir installs the delegations in a reply, and records the unused files in their directories.
func (l *Log) grantDir(q *grantRequest, dir dfs.InodeID, g grant) {
	if q == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	take := func(dir dfs.InodeID, unused []uint64) {
		d, old := l.delegations.answeredLocked(q, dir, g.GetNames()), l.delegations.newestLocked(dir)
		if d == nil || g.GetNamesLevel() > namespace.Level || old != nil && (old.pending > 0 || old.number > d.number) {
			return
		}
		d.dir = true
		l.delegations.addLocked(d)
		for _, f := range unused {
			l.delegations.unusedLocked(dfs.InodeID(f), d)
		}
		if l.queue.numbers.low() {
			l.Hurry()
			l.queue.sendLocked()
		}
	}
	removal, _ := g.(*dfsv1.RemoveReply)
	take(dir, removal.GetUnused())
	for _, next := range removal.GetGranted() {
		take(dfs.InodeID(next.GetInode()), next.GetUnused())
	}
}

// Look makes a call that reads a directory and its entries. At first it waits only for the
// directory's own changes. found returns the inodes in the reply. If any of them had uncommitted
// changes, Look waits for all changes and repeats the call.
//
// It notes which inodes have uncommitted changes before the call. If it looked afterwards:
//  1. A chmod of a private file is queued. It is no change of the directory, so the call does not
//     wait for it.
//  2. The leader replies with the old mode.
//  3. The chmod is committed. Look finds nothing uncommitted, and its caller gets the old mode.
func (l *Log) Look(ctx context.Context, dir dfs.InodeID, call masters.Call, found func() []uint64) error {
	uncommitted := l.Changing()
	err := l.cfg.Masters.Ask(ctx, masters.Committed, call, dir)
	if err == nil && len(uncommitted) > 0 && slices.ContainsFunc(found(), func(inode uint64) bool { return uncommitted[dfs.InodeID(inode)] != 0 }) {
		err = l.cfg.Masters.Ask(ctx, masters.Committed, call)
	}
	return err
}

// Changing returns a number other than 0 for each inode that has uncommitted changes.
func (l *Log) Changing() map[dfs.InodeID]uint64 {
	if l.queue.uncommitted.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.queue.last)
}
