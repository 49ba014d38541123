package client

import (
	"context"
	"time"

	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/client/pending"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// What a mount needs of files beyond what programs do: times recorded without closing, chunks
// synced that an earlier handle wrote, and whether others write.

// GetAttrShared describes an inode, and tells whether other sessions have it open for writing, or
// may have: then its bytes can change without its modification time doing so at once.
func (t Inodes) GetAttrShared(ctx context.Context, inode dfs.InodeID) (a Attr, others bool, err error) {
	if a, ok := t.Known(inode); ok {
		return a, false, nil // another writer would have had it recalled
	}
	if err := t.c.pending.Await(ctx, masters.Replicated, inode); err != nil { // before the mark is taken
		return Attr{}, false, err
	}
	session, mark := t.c.lease()
	req := &dfsv1.GetAttrRequest{Caller: t.c.caller, Ref: inodeRef(inode), MinIndex: t.c.masters.Seen(), Lease: session != 0, Session: t.c.masters.SessionID()}
	reply, err := masters.Ask(ctx, t.c.masters, masters.Committed, dfsv1.MasterClient.GetAttr, req, inode)
	attr := metacache.AttrOf(reply.GetAttr())
	if reply.GetLeased() {
		t.c.tree.PutAttr(mark, inode, attr)
	}
	a, err = attrResult(attr, err)
	return a, reply.GetOtherWriters(), err
}

// nobodyUID stands for root without its privileges.
const nobodyUID = 65534

// DropPrivileges takes setuid and setgid off a file that somebody without the right to keep them
// writes at a time, as write(2) does. The rest of the mode stays, whoever changes it.
func (t Inodes) DropPrivileges(ctx context.Context, who Caller, inode dfs.InodeID, at time.Time) error {
	if who.UID == 0 {
		who.UID = nobodyUID
	}
	_, err := t.c.pending.ByInode(ctx, callerMessage(who), inode, true, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
		return m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h, Inode: uint64(inode), Modified: true, ModifiedNs: at.UnixNano()})
	})
	return err
}

// Lease returns a number that stays the same as long as nobody but this client can have changed an
// inode, or its bytes; 0 when that is not known.
func (t Inodes) Lease(inode dfs.InodeID) uint64 {
	return t.c.tree.Serial(inode)
}

// MastersAway reports whether no master has answered the client's questions for so long that it
// trusts nothing in its memory any more. It never waits.
func (t Inodes) MastersAway() bool {
	return t.c.masters.Silence() >= dfs.CacheTrust
}

// ReachesAll reports whether the client may name any inode by its number alone. A client that is
// limited to some users, to one directory or to reading has to look an inode up first.
func (t Inodes) ReachesAll() bool { return !t.c.masters.Users().Limited() }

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
func (t Inodes) Forget(inode dfs.InodeID) { t.c.files.Forget(inode) }

// Unrecorded reports whether chunks were written through the file since its modification time was
// last recorded.
func (f *File) Unrecorded() bool {
	return f.open.Unrecorded()
}

// SetAttrNow is Inodes.SetAttr for a file with writes that are Unrecorded, unless that would have
// to wait for them: then ok is false, and nothing has changed. If it sets the modification time it
// calls dated, before any Record asks for one: that has to be given this time, until more is
// written.
func (f *File) SetAttrNow(ctx context.Context, who Caller, change AttrChange, dated func(time.Time)) (_ Attr, ok bool) {
	// A record takes the epoch for now, and a time to come for that of the change, too.
	if at := change.Mtime; at != nil && (dfs.UnixNano(*at) == 0 || at.After(f.c.masters.Clock.Now())) {
		return Attr{}, false
	}
	var a metacache.Attr
	f.open.BeforeRecord(func() {
		a, ok, _ = f.c.pending.SetAttrWriteBack(ctx, callerMessage(who), change.request(f.open.ID())) // SetAttr meets the error again
		if ok && (change.Mtime != nil || change.MtimeNow) {
			dated(time.Unix(0, a.Mtime))
		}
	})
	return attrOf(a), ok
}

// Leave does the same as Record.
//
// Deprecated: Use Record.
func (f *File) Leave(ctx context.Context, modifiedAt func() time.Time) error {
	return f.Record(ctx, modifiedAt)
}

// Record tells the master how long the file is and when it was last modified, if there is something
// to tell, and returns the error of an earlier write, as Close does. modifiedAt is asked when no
// write is left to wait for. The File stays open.
func (f *File) Record(ctx context.Context, modifiedAt func() time.Time) error {
	if err := f.use("close"); err != nil {
		return err
	}
	return pathErr("close", f.name, f.open.Record(ctx, modifiedAt))
}

// Unsynced returns the chunks, by index in the file, that this client has written and not synced
// since.
//
// Deprecated: Sync covers them, through whatever File.
func (f *File) Unsynced() []int64 {
	return f.open.Unsynced()
}

// SyncOwn is Sync for what this client has written. The master is not asked.
func (f *File) SyncOwn(ctx context.Context) error {
	return f.sync(ctx, false)
}

// SyncChunks makes chunks durable that were written through other Files, as Sync does for those of
// this one. Indexes without a chunk are passed over.
//
// Deprecated: Sync covers them.
func (f *File) SyncChunks(ctx context.Context, indexes []int64) error {
	for _, index := range indexes {
		if err := f.open.SyncChunk(ctx, index); err != nil {
			return pathErr("sync", f.name, err)
		}
	}
	return nil
}

// HasHoles reports whether a chunk that was written through the file since its modification time
// was last recorded has bytes that hold nothing.
func (f *File) HasHoles() bool { return f.open.HasHoles() }

// Changes returns a number that stays the same as long as this client changes nothing of the file's
// bytes.
func (f *File) Changes() uint64 { return f.open.Changes() }
