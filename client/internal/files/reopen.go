package files

import (
	"context"
	"math"
	"sync/atomic"

	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// Programs such as databases open their files for writing far more often than they write them. The
// client opens a private file for writing without the leader, and defers the RPC until the handle
// first changes the file (docs/design/caching.md). Until then the handle is a read handle to the
// leader and to package pending, so all rules for writers apply only from that RPC on.

// deferredOpen is the part of an open for writing that waits for the handle's first change.
type deferredOpen struct {
	who     *dfsv1.Caller // the user that opened the file
	running chan struct{} // held during the RPC
	done    atomic.Bool   // set under inode.mu, after File.handle has got its final value
	closed  bool          // guarded by inode.mu

	inherited bool // an earlier process has opened the file (save.go)
}

// Reopen opens a private file for writing without an RPC, for its owner. It returns nil if the
// caller must ask the leader, which also makes all refusals.
func (t *Table) Reopen(who *dfsv1.Caller, id dfs.InodeID, read bool) (*File, metacache.Attr) {
	if t.Masters.Users().Limited() { // the leader would not trust the client's check of the permission
		return nil, metacache.Attr{}
	}
	want := uint32(0o200)
	if read {
		want |= 0o400
	}
	f, a := t.openLeased(id, true, func(a *metacache.Attr) bool {
		// The owner's mode bits suffice, whatever the ACL and the caller's capabilities are.
		return a.UID == who.GetUid() && a.Mode&want == want && a.Flags&(namespace.Immutable|namespace.AppendOnly) == 0 && t.Pending.Private(id)
	})
	if f != nil {
		f.writes, f.deferred = true, &deferredOpen{who: who, running: make(chan struct{}, 1)}
	}
	return f, a
}

// isWriter reports whether the leader and package pending count the handle as a write handle.
func (f *File) isWriter() bool { return f.writes && (f.deferred == nil || f.deferred.done.Load()) }

// completeOpen makes a deferred RPC, and replaces the read handle with the resulting write handle.
// After an error, the next call tries again. The caller must not hold grow.
func (f *File) completeOpen(ctx context.Context) error {
	d := f.deferred
	if d == nil || d.done.Load() {
		return nil
	}
	select {
	case d.running <- struct{}{}:
		defer func() { <-d.running }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if d.done.Load() {
		return nil
	}
	o, reply, err := f.t.askOpen(ctx, d.request(f.ref()), f.id)
	if err != nil {
		return err
	}
	f.takeReply(o, reply)
	a := metacache.AttrOf(reply.GetAttr())
	f.mu.Lock()
	reader, closed := f.handle, d.closed
	if !closed {
		f.learnLayoutLocked(&a)
		f.pending.AddWriter()
		f.handle = o.Handle
		d.done.Store(true)
	}
	f.mu.Unlock()
	if closed {
		f.t.Masters.Handles.Release(ctx, f.id, o.Handle, true)
		return dfserr.ErrClosed
	}
	f.t.Masters.Handles.Release(ctx, f.id, reader, false)
	return nil
}

// request returns the deferred request. A handle keeps its access if the file's mode, owner or ACL
// changes, or if it becomes append-only, so the request must not fail for those reasons. It still
// names the user, for the audit log.
func (d *deferredOpen) request(file *dfsv1.Ref) *dfsv1.OpenRequest {
	all := []*dfsv1.IDRange{{Last: math.MaxUint32}}
	who := &dfsv1.Caller{Uid: d.who.GetUid(), Gid: d.who.GetGid(), Capabilities: &dfsv1.Capabilities{Set: permission.OverrideModes, Users: all, Groups: all}}
	return &dfsv1.OpenRequest{Caller: who, Ref: file, Write: true, Append: true, Inherited: d.inherited}
}

// cancelOpen keeps a handle that is being closed from becoming a write handle.
func (f *File) cancelOpen() {
	if f.deferred != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.deferred.closed = true
	}
}
