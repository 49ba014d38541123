package pending

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls that go to a master at once, and what they have to do with the cache and the queue.

// Reply is an answer with the attributes of an inode.
type Reply = interface{ GetAttr() *dfsv1.Attr }

// Request makes one attempt of a change, as a masters.Change does.
type Request = func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (Reply, error)

// ByPath makes a change that may concern any inode, so that a promise has to hold of all. who is as
// of ByInode.
func (l *Log) ByPath(ctx context.Context, who *dfsv1.Caller, p masters.Barrier, do masters.Change) error {
	l.expose()
	r, err := l.cfg.Masters.Await(ctx, p)
	if err != nil {
		return err
	}
	return r.Change(ctx, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		h.Caller = cmp.Or(who, h.Caller)
		return do(ctx, m, h)
	})
}

// ByInode makes a change of one inode's attributes on behalf of somebody, nil for the client's own
// user. keepsLength: the length of the file stays as it is, and what the answer says of it may be
// too little while the tail is open.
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

// effect is what a request changes of what the client may have cached.
type effect struct {
	attrs []dfs.InodeID // inodes whose attributes change, directories of names included
	names []metacache.Name
	// outcome says, after success, what the names stand for now (nil: not known) and what has
	// become of the attributes of attrs (nil: not known; it may be shorter). It may store what else
	// the answer tells, as of the moment.
	outcome     func(m metacache.Mark) (targets []dfs.InodeID, attrs []*metacache.Attr)
	keepsLength bool // as of ByInode
	// unlinks: inodes may be left without a name. Those that are open are not covered, so that the
	// master hears of all handles first (masters.Handles).
	unlinks bool
}

// name adds a name that changes, and what it stands for if that is known.
func (e *effect) name(tree *metacache.Inodes, dir *dfsv1.Ref, name []byte) (inode dfs.InodeID, known bool) {
	n := metacache.Name{Dir: dfs.InodeID(dir.GetInode()), Name: string(name)}
	e.names = append(e.names, n)
	if inode, known = tree.Target(n); inode != 0 {
		e.attrs = append(e.attrs, inode)
	}
	return inode, known
}

// mutate has the master make a change. What it changes is not answered from memory before it is
// over, so that the master need not recall it from this client.
func (l *Log) mutate(ctx context.Context, who *dfsv1.Caller, e effect, do masters.Change) error {
	conn, tree := l.cfg.Masters, l.cfg.Tree
	begin, concerned := tree.Begin, e.attrs
	if e.keepsLength {
		begin = tree.BeginKeeping
	}
	for _, name := range e.names {
		if _, known := tree.Target(name); !known {
			concerned = nil // whatever it stands for is concerned too
		}
	}
	change := begin(e.attrs, e.names...)
	if len(e.names) > 0 {
		l.expose(concerned...)
	}
	r, err := conn.Await(ctx, masters.Committed, concerned...) // after Begin: none of them is changed behind until it is over
	if err != nil {
		change.Cancel()
		return err
	}
	stream := conn.Stream() // after Begin: what a later stream grants is recalled from this client too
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
	case masters.Refused(err), errors.Is(err, dfserr.ErrStaleVersion), !l.cfg.Caches: // versions only grow: what comes too late once always does
		change.End(nil, nil) // a truncation may have done a part
	default:
		// It may be carried out at any time from now on, and the client would not be told.
		conn.DropCache()
		change.End(nil, nil)
	}
	l.cfg.Copies.Forget(e.attrs...)
	return err
}

// known returns attributes for the cache, unless the length is not known.
func known(a *dfsv1.Attr) *metacache.Attr {
	if a == nil || a.GetLengthIsBound() {
		return nil
	}
	out := metacache.AttrOf(a)
	return &out
}

// changed returns what has become of inodes, as far as an answer tells. Of a file whose tail is
// open it does not tell the length.
func changed(inodes []dfs.InodeID, reported []*dfsv1.Attr) []*metacache.Attr {
	out := make([]*metacache.Attr, len(inodes))
	for _, a := range reported {
		if i := slices.Index(inodes, dfs.InodeID(a.GetInode())); i >= 0 && !a.GetTailOpen() {
			out[i] = known(a)
		}
	}
	return out
}

// askDir begins a request that may be answered with the right on a directory, 0: on the one that it
// makes. nil: none is wanted. Otherwise grantDir follows.
func (l *Log) askDir(dir dfs.InodeID) *grantRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.newestLocked(dir); l.cfg.SyncNames || l.cfg.Masters.Users().Path != "" || r != nil && (r.pending > 0 || l.confirmedLocked(r)) {
		return nil
	}
	for q := range l.grantRequests {
		if dir != 0 && q.inode == dir {
			return nil
		}
	}
	return l.askLocked(dir)
}

// grant is an answer that may have a right on a directory.
type grant interface {
	GetNames() uint64
	GetNamesLevel() uint32
}

// treePause is after how long the removal of a directory is not taken for part of a tree's any
// more.
const treePause = time.Second

// askTree widens a question to the directories that follow the one removed last, which it returns,
// if a tree seems to be removed.
func (l *Log) askTree(q *grantRequest) *dfsv1.Removed {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.removedAt) > treePause {
		return nil
	}
	q.tree = true
	for other := range l.grantRequests {
		if other != q {
			q.ended = append(q.ended, other.inode)
		}
	}
	return l.removed
}

// grantDir takes the answer: rights, and with them the files that nobody else uses there.
func (l *Log) grantDir(q *grantRequest, dir dfs.InodeID, g grant) {
	if q == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	take := func(dir dfs.InodeID, unused []uint64) {
		r, old := l.answeredLocked(q, dir, g.GetNames()), l.newestLocked(dir)
		if r == nil || g.GetNamesLevel() > namespace.Level || old != nil && (old.pending > 0 || old.number > r.number) {
			return
		}
		r.dir = true
		l.addLocked(r)
		for _, f := range unused {
			l.unusedLocked(dfs.InodeID(f), r)
		}
		if l.numbers.low() {
			l.Hurry()
			l.sendLocked()
		}
	}
	removal, _ := g.(*dfsv1.RemoveReply)
	take(dir, removal.GetUnused())
	for _, d := range removal.GetGranted() {
		take(dfs.InodeID(d.GetInode()), d.GetUnused())
	}
}

// Look asks the masters about a directory and what is in it. It waits for the changes of the
// directory alone, unless the answer tells of another inode with changes that the master did not
// know: found returns the numbers of those that it tells of.
func (l *Log) Look(ctx context.Context, dir dfs.InodeID, call masters.Call, found func() []uint64) error {
	var uncommitted map[dfs.InodeID]uint64
	if l.uncommitted.Load() > 0 {
		l.mu.Lock()
		uncommitted = maps.Clone(l.last)
		l.mu.Unlock()
	}
	err := l.cfg.Masters.Ask(ctx, masters.Committed, call, dir)
	if err == nil && len(uncommitted) > 0 && slices.ContainsFunc(found(), func(inode uint64) bool { return uncommitted[dfs.InodeID(inode)] != 0 }) {
		err = l.cfg.Masters.Ask(ctx, masters.Committed, call)
	}
	return err
}
