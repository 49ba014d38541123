package client

import (
	"context"
	"slices"
	"time"

	"dfs/client/internal/files"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has what tells a job, or the programs of a file server, that a power failure of the
// chunkservers has taken their unsynced writes (docs/design/power-failures.md).

// ConfirmWrites returns ErrUnsyncedLost if a power failure or a restore of the masters has taken
// writes of this client, also to closed files, and no Sync has reported that. It suits the end of a
// job that does not sync its files. It costs no call unless the client has heard of such an event,
// so it makes nothing durable.
func (c *Client) ConfirmWrites(ctx context.Context) error {
	lost, err := c.files.ConfirmAll(ctx)
	if lost > 0 {
		return dfserr.Errorf(dfserr.ErrUnsyncedLost, "a power failure or a restore of the servers has damaged %d of the written files", lost)
	}
	return err
}

// Program is a program for which a file server writes.
type Program struct {
	ID  uint64 // the server chooses it, and a successor must understand it; 0 only for a reader
	UID uint32
}

// SetProgram names the program that makes the File's next writes. If a power failure takes them,
// new Files fail only while that program runs. Without SetProgram, the writer is the client itself.
// A Sync ends only the losses of the File's program or user, unless that is root.
func (l LowLevelFile) SetProgram(p Program) { l.f.open.SetProgram(files.Program(p)) }

// WatchPrograms sets the function that tells whether a Program is still running. The client calls
// it without holding any lock.
func (i Inodes) WatchPrograms(runs func(id uint64) bool) { i.c.files.WatchPrograms(runs) }

// AssumeLocks says that the server keeps its programs' locks to itself. A Program with a failed
// File for writing then always counts as holding one, which keeps new Files failing.
func (i Inodes) AssumeLocks() { i.c.files.AssumeLocks() }

// Confirm returns ErrUnsyncedLost if the File must fail because writes of this client are lost.
// After a power failure it waits until it can tell, and otherwise it costs no call. Reads and
// writes do this themselves. A file server calls it after it has fetched the length on which a read
// depends.
func (l LowLevelFile) Confirm(ctx context.Context) error {
	return pathErr("read", l.f.name, l.f.open.Confirm(ctx))
}

// Lost reports that a write has failed whose program cannot get the error, as with the write-back
// of a mapped page. The file's Files then fail as if a power failure had taken the write.
func (l LowLevelFile) Lost(err error) {
	if l.f.open.Loss() == nil { // Otherwise the write has only repeated a known loss.
		l.f.open.Lost(err)
	}
}

// MayHaveLostWrites reports whether LowLevelFile.Confirm could wait or fail for an inode. It never
// blocks.
func (i Inodes) MayHaveLostWrites(inode InodeID) bool { return i.c.files.MayHaveLost(inode) }

// RenameLost reports whether a rename from a name had returned, and has been lost since some time.
// The file then has that name again. It first waits until the earlier changes are committed or
// lost.
func (i Inodes) RenameLost(ctx context.Context, parent InodeID, name string, since time.Time) (bool, error) {
	return i.c.pending.RenameLost(ctx, metacache.Name{Dir: parent, Name: name}, since)
}

// TakeLostWrites completes SyncFS for the writes of Programs. It calls report once for each file in
// which a program of the user has lost writes, or any program if the user is root.
func (i Inodes) TakeLostWrites(ctx context.Context, uid uint32, report func(InodeID, Program)) {
	i.c.files.TakeLosses(ctx,
		func(p files.Program) bool { return uid == 0 || p.UID == uid },
		func(inode dfs.InodeID, p files.Program) { report(inode, Program(p)) })
}

// guardRenames is files.Table.GuardRenames for requests by path.
func (c *Client) guardRenames(ctx context.Context, renames []*dfsv1.RenameRequest, send func() error) error {
	return c.files.GuardRenames(ctx, renames, func(parent *dfsv1.Ref, name []byte) (dfs.InodeID, error) {
		path := name
		if dir := parent.GetPath(); len(dir) > 0 {
			path = slices.Concat(dir, []byte("/"), name)
		}
		a, err := c.getAttr(ctx, &dfsv1.Ref{Inode: parent.GetInode(), Path: path, NoFollow: true})
		return dfs.InodeID(a.GetInode()), err
	}, send)
}

// rename sends a request by inode.
func (i Inodes) rename(ctx context.Context, who Caller, r *dfsv1.RenameRequest) error {
	return i.c.files.GuardRenames(ctx, []*dfsv1.RenameRequest{r}, func(parent *dfsv1.Ref, name []byte) (dfs.InodeID, error) {
		a, err := i.Lookup(ctx, who, dfs.InodeID(parent.GetInode()), name)
		return a.Inode, err
	}, func() error { return i.c.pending.Rename(ctx, callerMessage(who), r) })
}
