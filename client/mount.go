package client

import (
	"context"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file holds what a mount needs beyond the ordinary API: recording times without a close,
// syncing the chunks of earlier handles, and detecting other writers.

// GetAttrShared returns an inode's attributes, and reports whether other sessions may have it open
// for writing. If so, its bytes can change before the modification time that this call returns.
func (i Inodes) GetAttrShared(ctx context.Context, inode InodeID) (a Attr, others bool, err error) {
	return i.getAttr(ctx, inode, true)
}

func (i Inodes) getAttr(ctx context.Context, inode InodeID, ignoresTime bool) (a Attr, others bool, err error) {
	if a, ok := i.Known(inode); ok {
		return a, false, nil // another writer would have caused a recall
	}
	if err := i.c.pending.Await(ctx, masters.Replicated, inode); err != nil { // before the mark is taken
		return Attr{}, false, err
	}
	session, mark := i.c.lease()
	asked := i.c.boot.Now()
	req := &dfsv1.GetAttrRequest{Caller: i.c.caller, Ref: inodeRef(inode), MinIndex: i.c.masters.Seen(), Lease: session != 0, Session: i.c.masters.SessionID()}
	req.IgnoresTime = ignoresTime
	reply, err := masters.Ask(ctx, i.c.masters, masters.Committed, dfsv1.MasterClient.GetAttr, req, inode)
	attr := metacache.AttrOf(reply.GetAttr())
	if reply.GetLeased() {
		i.c.tree.PutAttr(mark, inode, attr)
	}
	if err == nil {
		i.c.keepSnapshotRoot(asked, Caller{}, metacache.Name{}, &attr)
	}
	a, err = attrResult(attr, err)
	return a, reply.GetOtherWriters(), err
}

// nobodyUID stands in for root without its privileges.
const nobodyUID = 65534

// DropPrivileges clears setuid and setgid, as write(2) does, for a write at the given time by a
// caller that may not keep them. It leaves the other mode bits alone, even under a concurrent
// chmod.
func (i Inodes) DropPrivileges(ctx context.Context, who Caller, inode InodeID, at time.Time) error {
	if who.UID == 0 {
		who.UID = nobodyUID
	}
	_, err := i.c.pending.ByInode(ctx, callerMessage(who), inode, true,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
			return m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h, Inode: uint64(inode), Modified: true, ModifiedNs: at.UnixNano()})
		})
	return err
}

// Lease returns the number of the inode's cache lease, or 0 if there is none. While it stays the
// same, no other client has changed the inode or its bytes.
func (i Inodes) Lease(inode InodeID) uint64 {
	return i.c.tree.Serial(inode)
}

// MastersAway reports whether the masters have been silent for so long that the client no longer
// trusts its cache. It never blocks.
func (i Inodes) MastersAway() bool {
	return i.c.masters.Silence() >= dfs.CacheTrust
}

// AwaitsChunkserver reports whether a read or a write waits for a chunkserver that has failed or is
// silent. It never blocks.
func (i Inodes) AwaitsChunkserver() bool { return i.c.files.Chunks.Stalled() }

// ReachesAll reports whether the client may name any inode by its number alone. A client that is
// limited to some users, to one directory or to reading has to look an inode up first.
func (i Inodes) ReachesAll() bool { return !i.c.masters.Users().Limited() }

// Keep pins an inode's permit until a matching call of Drop, so that the inode can be used at any
// time, as a kernel that knows it requires. This matters only to clients that may act for only some
// users. They eventually evict the permits of other inodes, which must then be looked up again
// (ErrStaleInode).
func (i Inodes) Keep(inode InodeID) { i.c.masters.Permits.Keep(inode) }

// Drop undoes one Keep.
func (i Inodes) Drop(inode InodeID) { i.c.masters.Permits.Drop(inode) }

// Now returns the cluster's time, as the timestamp for a change of a file. changed is the time of
// the file's last change, or the zero time. The result is later than changed, unless that is more
// than a minute ahead.
func (i Inodes) Now(changed time.Time) time.Time {
	return masters.Later(i.c.masters.Clock.Now(), changed)
}

// Accessed records that an inode's content was read at the given time. The client reports it about
// a second later, and the leader ignores it unless it is newer than the stored time. Unreported
// times are lost if the client dies.
func (i Inodes) Accessed(inode InodeID, at time.Time) {
	if !InSnapshot(inode) {
		i.c.masters.Accesses.Add(inode, at)
	}
}

// AccessedAt returns the inode's unreported access time, or the zero time if there is none.
func (i Inodes) AccessedAt(inode InodeID) time.Time { return i.c.masters.Accesses.At(inode) }

// Forget drops a file's cached chunk locations, so that the next read asks the leader.
func (i Inodes) Forget(inode InodeID) { i.c.files.Forget(inode) }

// LiveNumbers returns LiveInode if dir is in a snapshot, so that no two inodes below it have
// the same live number. It returns nil for a live directory and for a .snapshot directory.
func (i Inodes) LiveNumbers(dir InodeID) func(InodeID) InodeID {
	if !InSnapshot(dir) || i.c.masters.Snapshots.IsList(dir) {
		return nil
	}
	return i.LiveInode
}
