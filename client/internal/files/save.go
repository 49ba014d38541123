package files

import (
	"cmp"
	"context"
	"math/bits"

	"golang.org/x/sync/errgroup"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/statefile"
	"dfs/internal/statefile/saved"
	dfsv1 "dfs/proto/dfs/v1"
)

// Handles in a state file. A successor reopens each without an RPC: as a read handle that the
// leader does not know yet, with a deferred open (reopen.go) if it is for writing.

// The values of a record in statefile.ClientHandles.
const (
	savedInode   = iota
	savedFlags   // the bits below
	savedLayout  // the type bits of st_mode, and in the upper half the logarithm of the chunk size
	savedOpener  // the user, and in the upper half the group
	savedOwner   // Description.Owner
	savedBegun   // locks.Handle.Begun
	savedLength  // Description.Length
	savedFailure // the saved.Code of File.err
	savedRefusal // the saved.Code of File.refusal
)

// The bits of savedFlags.
const (
	flagReads = 1 << iota
	flagWrites
	flagAppends
	_ // set by releases up to 0.8.0
	flagBroken
)

// Description is what package client knows of a handle, and needs to restore it.
type Description struct {
	Type     uint32 // the type bits of st_mode
	Reads    bool
	Appends  bool
	UID, GID uint32 // of the user that opened it
	Owner    uint64 // of the locks that name no other
	Length   int64  // of the file at the open, which bounds read-ahead
}

// Restored is a handle of an earlier process.
type Restored struct {
	Description
	File   *File
	Key    uint64
	Writes bool
	Broken bool // writes are lost, or may have died with a process, so it must not even read
}

func flagIf(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

// Save records the handle in the state file, if there is one, until it is closed.
func (f *File) Save(key uint64, d Description) {
	flags := flagIf(d.Reads, flagReads) | flagIf(f.writes, flagWrites) | flagIf(d.Appends, flagAppends)
	layout := uint64(bits.TrailingZeros64(uint64(f.chunkSize)))<<32 | uint64(d.Type)
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, open := f.handles[f]; open && f.saved.IsZero() {
		f.saved = f.t.saved.Add(key, uint64(f.id), flags|flagIf(f.Loss() != nil, flagBroken), layout, uint64(d.GID)<<32|uint64(d.UID), d.Owner, f.Locks.Begun(),
			uint64(d.Length), saved.Code(f.err), saved.Code(f.refusal))
	}
}

func (f *File) saveErrorsLocked() {
	f.saved.Set(savedFailure, saved.Code(f.err))
	f.saved.Set(savedRefusal, saved.Code(f.refusal))
	f.saved.Or(savedFlags, flagIf(f.Loss() != nil, flagBroken))
}

// SavedInodes returns the inode of each handle in a state file.
func SavedInodes(state *statefile.File) (inodes []dfs.InodeID) {
	for _, r := range state.Table(statefile.ClientHandles).Records() {
		inodes = append(inodes, dfs.InodeID(r.Get(savedInode)))
	}
	return inodes
}

// Restore makes Save use a state file, and reopens the handles in it. The handles of files whose
// write-back has died with an earlier process fail. No file may be open yet.
func (t *Table) Restore(state *statefile.File) (handles []Restored) {
	t.saved = state.Table(statefile.ClientHandles)
	t.atRisk.restore(state)
	t.losses.restore(state)
	unsent := state.Table(statefile.Unsent)
	losses, lost := unsent.Records(), map[dfs.InodeID]bool{}
	for _, r := range losses {
		lost[dfs.InodeID(r.Key())] = true
	}
	logged := map[dfs.InodeID]bool{}
	for _, r := range t.saved.Records() {
		if id := dfs.InodeID(r.Get(savedInode)); lost[id] {
			r.Set(savedFailure, cmp.Or(r.Get(savedFailure), saved.Code(dfserr.ErrBehindLost)))
			r.Or(savedFlags, flagIf(r.Get(savedFlags)&flagWrites != 0, flagBroken))
			if !logged[id] {
				logged[id] = true
				t.Logger.Error("written data may be lost: the previous process ended before the cluster acknowledged it", "inode", id)
			}
		}
		handles = append(handles, t.restore(r))
	}
	for _, r := range losses { // only now, because this process may die too
		unsent.Remove(r)
	}
	t.Restored() // the client may have a session already
	return handles
}

func (t *Table) restore(r statefile.Record) Restored {
	id, flags, layout, opener := dfs.InodeID(r.Get(savedInode)), r.Get(savedFlags), r.Get(savedLayout), r.Get(savedOpener)
	h := Restored{Key: r.Key(), Writes: flags&flagWrites != 0, Broken: flags&flagBroken != 0, Description: Description{
		Type: uint32(layout), Reads: flags&flagReads != 0, Appends: flags&flagAppends != 0,
		UID: uint32(opener), GID: uint32(opener >> 32), Owner: r.Get(savedOwner), Length: int64(r.Get(savedLength)),
	}}
	var o Opening
	if !masters.InSnapshot(id) { // the leader counts no handles there
		o.Handle = dfs.RandomID()
		t.Masters.Handles.OpenedUnreported(id, o.Handle, h.Writes)
	}
	// Without chunks the file counts as inline, so the first read asks the leader for its layout.
	f := t.open(o, &metacache.Attr{ID: id, Inode: namespace.Inode{Mode: h.Type, ChunkSizeLog2: uint32(layout >> 32)}})
	f.Locks = t.Locks.Reopen(id, &f.abandoned, r.Get(savedBegun))
	f.since.Store(max(1, t.Masters.InheritedSince()))
	f.wrote.Store(h.Writes)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.saved = r
	f.err, f.refusal = saved.Error(r.Get(savedFailure), id), saved.Error(r.Get(savedRefusal), id)
	f.powerFailedAt = 0 // The handle may be older than any.
	if h.Broken {
		f.lost.Store(new(cmp.Or(f.err, errLostWrites(id))))
		t.hasLostHandles.Store(true)
	}
	if h.Writes {
		f.writes, f.deferred = true, &deferredOpen{who: &dfsv1.Caller{Uid: h.UID, Gid: h.GID}, running: make(chan struct{}, 1), inherited: true}
	}
	h.File = f
	return h
}

// savedHandles returns the open handles that are in the state file.
func (t *Table) savedHandles() (handles []*File) {
	for _, user := range t.Pending.Users() {
		in := user.(*inode)
		in.mu.Lock()
		for f := range in.handles {
			if !f.saved.IsZero() {
				handles = append(handles, f)
			}
		}
		in.mu.Unlock()
	}
	return handles
}

// Settle is Flush that also fences the abandoned writes of the saved handles, and learns whether a
// power failure has lost any of their writes. A failure that a handle will report is no error. It
// records no modification times, because only the mount knows them.
func (t *Table) Settle(ctx context.Context) error {
	if err := t.Pending.Await(ctx, masters.Flushed); err != nil {
		return err
	}
	if err := t.flush(ctx, t.atRisk.all, syncsAtOnce); err != nil && !noLongerPermitted(err) { // first, because its failure is not sticky
		return err
	}
	var g errgroup.Group
	g.SetLimit(syncsAtOnce)
	for _, f := range t.savedHandles() {
		if f.isWriter() {
			g.Go(func() error { return f.settle(ctx) })
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return t.Pending.Await(ctx, masters.Flushed)
}

func (f *File) settle(ctx context.Context) error {
	if len(f.Unsynced()) > 0 {
		_ = f.Sync(ctx, false) // a failure is sticky
	}
	f.Locks.Fence(ctx)
	return ctx.Err()
}
