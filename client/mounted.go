package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"dfs/client/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// What a mount needs of files beyond what programs do: times recorded without closing, chunks
// synced that an earlier handle wrote, and whether others write.

// GetAttrShared describes an inode, and tells whether other sessions have it open for writing, or
// may have: then its bytes can change without its modification time doing so at once.
func (t Inodes) GetAttrShared(ctx context.Context, inode dfs.InodeID) (a Attr, others bool, err error) {
	if t.c.tree != nil {
		// What is cached is not written by others: that would have recalled it.
		if a, ok := t.c.tree.Attr(inode); ok {
			return a, false, nil
		}
	}
	if err := t.c.behind.land(ctx, inode); err != nil {
		return Attr{}, false, err
	}
	session, mark := t.c.lease()
	req := &dfsv1.GetAttrRequest{Caller: t.c.caller(), Ref: inodeRef(inode), MinIndex: t.c.masters.Seen(), Lease: session != 0}
	req.Session = t.c.masters.SessionID()
	var reply *dfsv1.AttrReply
	err = t.c.masters.Ask(ctx, func(ctx context.Context, m dfsv1.MasterClient) (err error) {
		reply, err = m.GetAttr(ctx, req)
		return err
	}, inode)
	if err != nil {
		return Attr{}, false, err
	}
	a = attrOf(reply.GetAttr())
	if reply.GetLeased() {
		t.c.keepAttr(mark, a)
	}
	return a, reply.GetOtherWriters(), nil
}

// nobodyUID stands for root without its privileges.
const nobodyUID = 65534

// DropPrivileges takes setuid and setgid off a file that somebody without the right to keep them
// writes at a time, as write(2) does. The rest of the mode stays, whoever changes it.
func (t Inodes) DropPrivileges(ctx context.Context, who Caller, inode dfs.InodeID, at time.Time) error {
	if who.UID == 0 {
		who.UID = nobodyUID
	}
	return t.record(ctx, who, inode, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (*dfsv1.AttrReply, error) {
		return m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h, Inode: uint64(inode), Modified: true, ModifiedNs: at.UnixNano()})
	})
}

// Lease returns a number that stays the same as long as nobody but this client can have changed an
// inode, or its bytes; 0 when that is not known.
func (t Inodes) Lease(inode dfs.InodeID) uint64 {
	if t.c.tree == nil {
		return 0
	}
	return t.c.tree.Serial(inode)
}

// MastersAway reports whether no master has answered the client's questions for so long that it
// trusts nothing in its memory any more. It never waits.
func (t Inodes) MastersAway() bool {
	return t.c.masters.Silence() >= dfs.CacheTrust
}

// Keep says that somebody may ask about an inode at any time from now on, as does a kernel that
// knows it, until Drop has been called as often as Keep. Other inodes can be asked about for as
// long as nothing else is, and then have to be looked up again (ErrStaleInode), by clients that may
// ask on behalf of some users only.
func (t Inodes) Keep(inode dfs.InodeID) { t.c.masters.Permits.Keep(inode) }

// Drop ends what Keep began.
func (t Inodes) Drop(inode dfs.InodeID) { t.c.masters.Permits.Drop(inode) }

// Now returns the time by the cluster's clock, to date a change of a file whose last change was at
// a time, or the zero time: it is later than that, unless that is more than a minute ahead.
func (t Inodes) Now(changed time.Time) time.Time {
	return masters.Later(t.c.masters.Clock.Now(), changed)
}

// Accessed notes that an inode's content was read at a time. The master knows about a second later;
// a time that is not after the one it has, it ignores. What a client that dies had noted is lost.
func (t Inodes) Accessed(inode dfs.InodeID, at time.Time) { t.c.masters.Accesses.Add(inode, at) }

// AccessedAt returns when this client has read an inode's content, if the master has not been told
// yet: the zero time otherwise.
func (t Inodes) AccessedAt(inode dfs.InodeID) time.Time { return t.c.masters.Accesses.At(inode) }

// Forget drops what is remembered about where a file's chunks are, so that the next read asks.
func (t Inodes) Forget(inode dfs.InodeID) { t.c.cache.InvalidateFrom(inode, 0) }

// Unrecorded reports whether chunks were written through the file since its modification time was
// last recorded.
func (f *File) Unrecorded() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.modified || f.telling != nil
}

// Leave is Record for who closes a descriptor, and then calls it again for the last one. Of a small
// file that is on its way it leaves a copy with the master the first time, which outlives this
// client, and does not wait.
func (f *File) Leave(ctx context.Context, modifiedAt func() time.Time) error {
	if err := f.use("close"); err != nil {
		return err
	}
	left, before := f.leaveWhole(ctx)
	if left {
		return nil
	}
	if before { // nobody waits, so it may be told of together with others
		if err := awaitFlights(ctx, f.c.behind.under(f.inode, 0, dfs.MaxFileLength, nil)); err != nil {
			return pathErr("close", f.name, err)
		}
	}
	return f.Record(ctx, modifiedAt)
}

// Record tells the master how long the file is and when it was last modified, if there is something
// to tell, and returns the error of an earlier write, as Close does. modifiedAt is asked when no
// write is left to wait for. The File stays open.
func (f *File) Record(ctx context.Context, modifiedAt func() time.Time) error {
	if err := f.use("close"); err != nil {
		return err
	}
	if err := f.awaitLanding(ctx); err != nil {
		return pathErr("close", f.name, err)
	}
	defer f.endGivenUp(ctx)
	modified, tells, err := f.beginTelling(ctx, false) // whoever sets the time next must come after that
	if !tells {
		return pathErr("close", f.name, cmp.Or(err, f.failure()))
	}
	p := f.pause(false)
	at := modifiedAt()
	if p == nil || !f.c.names.commitLength(ctx, f.file, at) {
		err = f.commitLength(ctx, lastCommit{modified: modified, at: at, settles: p != nil})
	}
	p.end()
	if errors.Is(err, dfserr.ErrStaleInode) {
		err = nil // it has gone, and its times with it
	}
	f.endTelling(err != nil)
	return pathErr("close", f.name, cmp.Or(f.failure(), err))
}

// Unsynced returns the chunks, by index in the file, that this client has written and not synced
// since.
//
// Deprecated: Sync covers them, through whatever File.
func (f *File) Unsynced() []int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	indexes := make([]int64, 0, len(f.chunks))
	for i, k := range f.chunks {
		if k.unsynced {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// SyncOwn is Sync for what this client has written. The master is not asked.
func (f *File) SyncOwn(ctx context.Context) error {
	if err := f.use("sync"); err != nil {
		return err
	}
	return f.syncAll(ctx, false)
}

// SyncChunks makes chunks durable that were written through other Files, as Sync does for those of
// this one. Indexes without a chunk are passed over.
//
// Deprecated: Sync covers them.
func (f *File) SyncChunks(ctx context.Context, indexes []int64) error {
	for _, index := range indexes {
		reply, err := f.c.getChunks(ctx, f.inode, index, 1, false)
		if err != nil {
			return pathErr("sync", f.name, err)
		}
		for _, k := range reply.GetChunks() {
			if err := f.c.chunks.Sync(ctx, locationOf(k)); err != nil && !errors.Is(err, dfserr.ErrNotExist) {
				return pathErr("sync", f.name, err)
			}
		}
	}
	return nil
}
