package files

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"dfs/client/internal/locks"
	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/client/internal/pending"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// File is one handle on an inode.
type File struct {
	*inode
	Locks  locks.Handle
	Caller *dfsv1.Caller // the user that writes; set before first use

	scans *scans

	handle         uint64                // the leader's id for the handle; 0 if the leader does not count it
	writes         bool                  // open for writing
	deferred       *deferredOpen         // nil unless it was opened for writing without the leader
	wantsWriteBack atomic.Bool           // it has been used for write-back
	err            error                 // guarded by mu: sticky error of a failed write
	lost           atomic.Pointer[error] // set under mu: err, if writes are lost, so that reads fail too
	refusal        error                 // guarded by mu: the first write that a quota has refused

	program       atomic.Pointer[Program] // nil if the client itself writes
	powerFailedAt uint64                  // guarded by mu: the latest power failure before the open
	since         atomic.Uint64           // an index as of which the handle is valid (restored.go); 0 until it is attached
	wrote         atomic.Bool             // it may have changed the file
	outlivedLocks atomic.Bool             // it is lost, and its program was since seen without locks

	closeTime time.Time // guarded by mu: the modification time that Close records; zero means now

	saved statefile.Record // guarded by mu: zero unless it is in a state file (save.go)
}

// Opening is an open whose RPC is in flight.
type Opening struct {
	Handle uint64 // id under which the leader counts the handle; 0 if it does not
	Writes bool

	asked boottime.Instant // precedes the request; the reply's chunk locations age from here
}

// Begin returns a new Opening. Call it before sending the request.
func (t *Table) Begin(writes bool) Opening { return Opening{dfs.RandomID(), writes, t.Boot.Now()} }

// Open opens a file at the leader. It first waits for the Flushed barrier on the file, and for the
// Committed barrier on the given inodes.
func (t *Table) Open(ctx context.Context, req *dfsv1.OpenRequest, about ...dfs.InodeID) (*File, *dfsv1.OpenReply, error) {
	o, reply, err := t.askOpen(ctx, req, about...)
	if err != nil {
		return nil, nil, err
	}
	return t.Opened(o, reply), reply, nil
}

// askOpen makes the RPC of Open.
func (t *Table) askOpen(ctx context.Context, req *dfsv1.OpenRequest, about ...dfs.InodeID) (o Opening, reply *dfsv1.OpenReply, err error) {
	if err := t.Pending.AwaitFile(ctx, masters.Flushed, req.GetCaller(), req.GetRef()); err != nil {
		return o, nil, err
	}
	o = t.Begin(req.GetWrite())
	err = t.Masters.InSession(ctx, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, session uint64) (err error) {
		req.Session, req.MinIndex, req.Handle = session, t.Masters.Seen(), o.Handle
		reply, err = m.Open(ctx, req)
		return err
	}, about...)
	if err != nil {
		t.Masters.Handles.Abandon(o.Handle, err)
	}
	return o, reply, err
}

// Opened creates a handle from the leader's reply.
func (t *Table) Opened(o Opening, reply *dfsv1.OpenReply) *File {
	a := metacache.AttrOf(reply.GetAttr())
	if masters.InSnapshot(a.ID) {
		o.Handle = 0
	}
	f := t.open(o, &a)
	f.takeReply(o, reply)
	return f
}

// takeReply counts the handle that the leader has opened, and caches what the reply says of the
// file's content.
func (f *File) takeReply(o Opening, reply *dfsv1.OpenReply) {
	t := f.t
	if o.Handle != 0 {
		t.Masters.Handles.Opened(f.id)
	}
	for _, k := range reply.GetChunks() {
		t.located.Put(o.asked, f.id, k.GetIndex(), locationOf(k))
	}
	if k := reply.GetChunks(); reply.GetCreated() && len(k) == 1 { // the chunk was created with the file
		f.learnLimit(reply.GetWriteLimit())
		f.keepWriter(0, k[0])
	}
	f.keepBytes(reply.GetAttr(), reply.GetInlineData())
}

// OpenLeased opens a regular file for reading under its cache lease, without an RPC, if may accepts
// the attributes. It returns nil if the caller must ask the leader
// (docs/design/caching.md).
func (t *Table) OpenLeased(id dfs.InodeID, may func(*metacache.Attr) bool) (*File, metacache.Attr) {
	return t.openLeased(id, false, may)
}

func (t *Table) openLeased(id dfs.InodeID, mayWrite bool, may func(*metacache.Attr) bool) (*File, metacache.Attr) {
	leased := func() (metacache.Attr, bool) {
		a, ok := t.Tree.Attr(id)
		// The leader does not keep an orphan just because it is being read.
		return a, ok && a.IsRegular() && a.Nlink > 0 && (!a.TailOpen || t.Pending.Private(id)) && !a.LengthIsBound && may(&a)
	}
	switch a, ok := leased(); {
	case !ok || t.Masters.Handles.Full():
		return nil, a
	case masters.InSnapshot(id): // the leader counts no handles there
		return t.open(Opening{}, &a), a
	}
	o := Opening{Handle: dfs.RandomID()}
	t.Masters.Handles.OpenedUnreported(id, o.Handle, mayWrite)
	a, ok := leased() // check again: from now on, giving up the lease also reports the handle
	if !ok {
		t.Masters.Handles.Release(t.Tasks.Life, id, o.Handle, false)
		return nil, a
	}
	return t.open(o, &a), a
}

// Create creates and opens a regular file in a directory given by inode, or opens the existing one.
func (t *Table) Create(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CreateRequest) (*File, metacache.Attr, error) {
	o := t.Begin(true)
	r.Open, r.Handle, r.NearServer = true, o.Handle, uint64(t.Masters.NearForPlacing())
	f := &File{scans: &scans{}, handle: o.Handle, writes: true}
	truncated := t.BeginTruncation()
	p, a, reply, err := t.Pending.Create(ctx, who, r, func(id dfs.InodeID, p *pending.File) pending.User {
		in := t.newInode(f, id, dfs.DefaultChunkSize, p)
		in.made = true
		return in
	})
	switch {
	case err != nil:
		return nil, a, err
	case p != nil:
		f.attach(p, &a)
	default:
		f = t.Opened(o, reply)
	}
	if p != nil || reply.GetCreated() {
		t.Contents.Made(f.id, f)
	} else if r.GetTruncate() {
		t.Forget(f.id)
		t.Contents.Drop(f.id)
		truncated(f.id, 0)
	}
	return f, a, nil
}

// CreateUnnamed creates and opens a file without a name.
func (t *Table) CreateUnnamed(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CreateRequest) (*File, metacache.Attr, error) {
	o := t.Begin(true)
	r.Unnamed, r.Open, r.Handle = true, true, o.Handle
	var reply *dfsv1.OpenReply
	err := t.Pending.ByPath(ctx, who, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		r.Header = h
		reply, err = m.Create(ctx, r)
		return err
	})
	if err != nil {
		t.Masters.Handles.Abandon(o.Handle, err)
		return nil, metacache.Attr{}, err
	}
	return t.Opened(o, reply), metacache.AttrOf(reply.GetAttr()), nil
}

func (t *Table) open(o Opening, a *metacache.Attr) *File {
	f := &File{scans: &scans{}, handle: o.Handle, writes: o.Writes && o.Handle != 0}
	f.attach(t.Pending.Open(a.ID, f.writes, func(id dfs.InodeID, p *pending.File) pending.User { return t.newInode(f, id, a.ChunkSize(), p) }), a)
	return f
}

func (t *Table) newInode(first *File, id dfs.InodeID, chunkSize int64, p *pending.File) *inode {
	if !dfs.ValidChunkSize(chunkSize) {
		chunkSize = dfs.DefaultChunkSize // a directory or special file, which has no chunks
	}
	return &inode{t: t, id: id, chunkSize: chunkSize, pending: p, grow: make(chan struct{}, 1), tail: -1, handles: map[*File]struct{}{first: {}}}
}

// attach connects a new handle to the inode's shared state, and updates that from a.
func (f *File) attach(p *pending.File, a *metacache.Attr) {
	f.inode = p.User.(*inode)
	f.Locks = f.t.Locks.Open(f.id, &f.abandoned)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handles[f] = struct{}{}
	f.powerFailedAt = f.t.Masters.PowerFailedAt()
	f.since.Store(f.t.Masters.Seen())
	f.learnLayoutLocked(a)
}

// learnLayoutLocked updates the inode's shared state from the attributes that an open has found.
func (f *File) learnLayoutLocked(a *metacache.Attr) {
	if f.writes && f.chunks == nil {
		f.chunks = map[int64]*openChunk{}
	}
	f.inline, f.known = a.InInode(), max(f.known, a.Chunks)
}

// ID returns the number of the inode.
func (f *File) ID() dfs.InodeID { return f.id }

// ChunkSize returns the size of the file's chunks.
func (f *File) ChunkSize() int64 { return f.chunkSize }

// Failure returns the handle's sticky error, or nil.
func (f *File) Failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// Refusal returns the error of the first write that a quota has refused, or nil.
func (f *File) Refusal() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.refusal
}

// writeFailed is Failed for a write whose caller gets the error. A quota's refusal is not sticky,
// because nothing is lost or in doubt, and the program may need the handle to free space.
func (f *File) writeFailed(ctx context.Context, err error) error {
	if !errors.Is(err, dfserr.ErrQuota) {
		return f.Failed(ctx, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refusal = cmp.Or(f.refusal, err)
	f.saveErrorsLocked()
	return err
}

// Failed makes a write's error sticky, unless the caller's context has ended. It returns err.
func (f *File) Failed(ctx context.Context, err error) error {
	if err != nil && ctx.Err() == nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.err = cmp.Or(f.err, err)
		f.saveErrorsLocked()
	}
	return err
}

// Await waits until the file's earlier changes have passed barrier p, and returns Failure.
func (f *File) Await(ctx context.Context, p masters.Barrier) error {
	if err := f.t.Pending.Await(ctx, p, f.id); err != nil {
		return err
	}
	return f.Failure()
}

// change runs a change of the file's bytes, unless earlier ones are lost.
func (f *File) change(ctx context.Context, do func(context.Context) error) error {
	return f.Confirmed(ctx, func() error { return f.underLocks(ctx, do) })
}

// underLocks runs a change of the file's bytes, guarded by any locks that the client holds on it.
func (f *File) underLocks(ctx context.Context, do func(context.Context) error) error {
	f.wrote.Store(true)
	if err := f.completeOpen(ctx); err != nil {
		return err
	}
	if err := f.replaceSetTime(ctx); err != nil {
		return err
	}
	f.changing.Add(1)
	defer f.changing.Add(-1)
	if c := f.witnessedClose(); c != nil {
		if err := c.AwaitEnd(ctx); err != nil {
			return err
		}
	}
	return f.Locks.Change(ctx, do)
}

// Close closes a handle whose writes the caller has awaited; ok says that none failed. If the
// length must be recorded, one RPC records it, releases the handle and applies the rename r, which
// may be nil. refusal is an error that concerns only the rename.
func (f *File) Close(ctx context.Context, ok bool, r *dfsv1.RenameRequest) (renamed bool, refusal, err error) {
	defer func() {
		f.mu.Lock()
		f.t.saved.Remove(f.saved)
		f.saved = statefile.Record{}
		if delete(f.handles, f); len(f.handles) == 0 {
			f.t.quotas.learn(&f.share, f.id, nil, 0)
		}
		f.mu.Unlock()
		f.pending.Close()
	}()
	f.t.Contents.Closed(f.id, f, ok)
	f.cancelOpen()
	if !f.isWriter() {
		f.release(ctx)
		return false, nil, f.checkRestoreAtClose(ctx)
	}
	return f.closeWriter(ctx, r)
}

// release reports the close to the leader.
func (f *File) release(ctx context.Context) {
	if f.handle != 0 {
		f.pending.Release(ctx, f.handle, f.isWriter())
	}
}
