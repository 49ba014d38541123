package files

import (
	"cmp"
	"context"
	"sync/atomic"

	"dfs/client/internal/task"
	"dfs/client/locks"
	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/client/pending"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// File is one handle on an inode.
type File struct {
	*inode
	Locks  locks.Handle
	Caller *dfsv1.Caller // on whose behalf it is written; set before it is used

	handle      uint64      // under which the master counts it; 0: it does not
	writes      bool        // as one for writing
	wantsWriteBack atomic.Bool // it was used to write behind
	err         error       // guarded by mu: of a failed write; stays
}

// Opening is an open that the master is asked for.
type Opening struct {
	Handle uint64 // under which the master is to count it; 0: it is not
	Writes bool

	asked boottime.Instant // a moment before the question: what the answer says of chunks counts from then
}

// Begin begins one, before the request is sent.
func (t *Table) Begin(writes bool) Opening { return Opening{task.ID(), writes, t.Boot.Now()} }

// Open asks the master to open what a request names, once a promise holds of some inodes.
func (t *Table) Open(ctx context.Context, req *dfsv1.OpenRequest, about ...dfs.InodeID) (*File, *dfsv1.OpenReply, error) {
	o := t.Begin(req.GetWrite())
	var reply *dfsv1.OpenReply
	err := t.Masters.InSession(ctx, masters.Flushed, func(ctx context.Context, m dfsv1.MasterClient, session uint64) (err error) {
		req.Session, req.MinIndex, req.Handle = session, t.Masters.Seen(), o.Handle
		reply, err = m.Open(ctx, req)
		return err
	}, about...)
	if err != nil {
		t.Masters.Handles.Abandon(o.Handle, err)
		return nil, nil, err
	}
	return t.Opened(o, reply), reply, nil
}

// Opened makes a handle from the master's answer.
func (t *Table) Opened(o Opening, reply *dfsv1.OpenReply) *File {
	a := metacache.AttrOf(reply.GetAttr())
	f := t.open(o, &a)
	if o.Handle != 0 {
		t.Masters.Handles.Opened(f.id)
	}
	for _, k := range reply.GetChunks() {
		t.located.Put(o.asked, f.id, k.GetIndex(), locationOf(k))
	}
	if k := reply.GetChunks(); reply.GetCreated() && len(k) == 1 { // it was made together with the file
		f.keepWriter(0, k[0])
	}
	f.keepBytes(reply.GetAttr(), reply.GetInlineData())
	return f
}

// OpenLeased opens a regular file for reading under the lease on its attributes, which have to be
// such that may says yes. nil: the master has to be asked (docs/adr/0026-opens-under-a-lease.md).
func (t *Table) OpenLeased(id dfs.InodeID, may func(*metacache.Attr) bool) (*File, metacache.Attr) {
	leased := func() (metacache.Attr, bool) {
		a, ok := t.Tree.Attr(id)
		// The master keeps no file that has no name only because it is read.
		return a, ok && a.IsRegular() && a.Nlink > 0 && !a.TailOpen && !a.LengthIsBound && may(&a)
	}
	if a, ok := leased(); !ok || t.Masters.Handles.Full() {
		return nil, a
	}
	o := Opening{Handle: task.ID()}
	t.Masters.Handles.OpenedUnreported(id, o.Handle)
	a, ok := leased() // again, now that the handle is listed: whatever takes the lease away from now on tells the master of it
	if !ok {
		t.Masters.Handles.Release(t.Tasks.Life, id, o.Handle, false)
		return nil, a
	}
	return t.open(o, &a), a
}

// Create makes and opens a regular file by the inode of its directory, or opens the existing one.
func (t *Table) Create(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CreateRequest) (*File, metacache.Attr, error) {
	o := t.Begin(true)
	r.Open, r.Handle, r.NearServer = true, o.Handle, uint64(t.Masters.NearForPlacing())
	f := &File{handle: o.Handle, writes: true}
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
	}
	return f, a, nil
}

// CreateUnnamed makes and opens a file without a name.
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
	f := &File{handle: o.Handle, writes: o.Writes && o.Handle != 0}
	f.attach(t.Pending.Open(a.ID, f.writes, func(id dfs.InodeID, p *pending.File) pending.User { return t.newInode(f, id, a.ChunkSize(), p) }), a)
	return f
}

func (t *Table) newInode(first *File, id dfs.InodeID, chunkSize int64, p *pending.File) *inode {
	if !dfs.ValidChunkSize(chunkSize) {
		chunkSize = dfs.DefaultChunkSize // of a directory or special file, which has no chunks
	}
	return &inode{t: t, id: id, chunkSize: chunkSize, pending: p, grow: make(chan struct{}, 1), tail: -1, handles: map[*File]struct{}{first: {}}}
}

// attach gives a new handle what its client has of the inode, whose attributes are these.
func (f *File) attach(p *pending.File, a *metacache.Attr) {
	f.inode = p.User.(*inode)
	f.Locks = f.t.Locks.Open(f.id, &f.abandoned)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.writes && f.chunks == nil {
		f.chunks = map[int64]*openChunk{}
	}
	f.handles[f] = struct{}{}
	f.inline, f.known = a.InInode(), max(f.known, a.Chunks)
}

// ID returns the number of the inode.
func (f *File) ID() dfs.InodeID { return f.id }

// ChunkSize returns the size of the file's chunks.
func (f *File) ChunkSize() int64 { return f.chunkSize }

// Failure returns the error that the handle reports from now on.
func (f *File) Failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// Failed keeps a write's error for later calls, and returns it. The end of the caller's own context
// is not kept.
func (f *File) Failed(ctx context.Context, err error) error {
	if err != nil && ctx.Err() == nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.err = cmp.Or(f.err, err)
	}
	return err
}

// Await returns when a promise holds of all that was done to the file, with the handle's Failure.
func (f *File) Await(ctx context.Context, p masters.Barrier) error {
	if err := f.t.Pending.Await(ctx, p, f.id); err != nil {
		return err
	}
	return f.Failure()
}

// change runs a change of the bytes, under the locks that the client may have on the file.
func (f *File) change(ctx context.Context, do func(context.Context) error) error {
	f.changing.Add(1)
	defer f.changing.Add(-1)
	return f.Locks.Change(ctx, do)
}

// Close ends a handle whose writes have been awaited; ok says that none has failed. In the same
// step it tells the master how far the file was written, if there is something to tell, and has it
// renamed if r is not nil. refusal is an error of the rename alone.
func (f *File) Close(ctx context.Context, ok bool, r *dfsv1.RenameRequest) (renamed bool, refusal, err error) {
	defer func() {
		f.mu.Lock()
		delete(f.handles, f)
		f.mu.Unlock()
		f.pending.Close()
	}()
	f.t.Contents.Closed(f.id, f, ok)
	if !f.writes {
		f.release(ctx)
		return false, nil, nil
	}
	return f.closeWriter(ctx, r)
}

// release ends the master's count of the handle.
func (f *File) release(ctx context.Context) {
	if f.handle != 0 {
		f.pending.Release(ctx, f.handle, f.writes)
	}
}
