package files

import (
	"context"
	"slices"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A restore of the masters can take even synced bytes from a file (docs/design/power-failures.md).
// The client cannot tell which, so every handle that was open for writing fails for good, together
// with the other handles of its file. Handles that are opened afterwards work.

// closeCheckTimeout bounds the wait of a close that needs the leader only to rule out a restore.
const closeCheckTimeout = 2 * time.Second

func errRestored(id dfs.InodeID) error {
	return dfserr.Errorf(dfserr.ErrUnsyncedLost, "inode %d was open for writing when the masters were restored from a backup", id)
}

// predatesRestore reports whether the handle is older than a known restore. It takes no lock.
func (f *File) predatesRestore() bool {
	since := f.since.Load()
	return since != 0 && since < f.t.Masters.RestoredAt()
}

// restoreError returns an error for a write handle that is older than a known restore.
func (f *File) restoreError() error {
	if f.writes && f.predatesRestore() {
		return errRestored(f.id)
	}
	return nil
}

// Restored fails the handles that a restore has outdated. It never waits for a server.
func (t *Table) Restored() {
	for _, user := range t.Pending.Users() {
		in := user.(*inode)
		if writers := in.handlesWith(func(f *File) bool { return f.restoreError() != nil }); len(writers) > 0 {
			in.loseToRestore(writers)
		}
		in.forgetLayout()
	}
}

// loseToRestore fails the old handles of a file that some of them may write.
func (in *inode) loseToRestore(writers []*File) {
	t := in.t
	t.Logger.Error("the masters were restored from a backup while a file was open for writing; restart its program", "inode", in.id)
	t.atRisk.remove(in.id, func(programs []Program) {
		for _, f := range writers {
			programs = append(programs, f.writingFor())
		}
		if t.Caches { // A shell ignores the error of a close. Other clients have no Flush.
			t.losses.add(in.id, programs, byEndOfJob)
		}
	})
	in.loseHandles(errRestored(in.id), (*File).predatesRestore)
}

// forgetLayout drops what the handles know of the file. Its later chunks may now belong to
// lost+found, where their primaries would still accept writes.
func (in *inode) forgetLayout() {
	in.t.Forget(in.id)
	in.t.Contents.Drop(in.id)
	in.mu.Lock()
	defer in.mu.Unlock()
	clear(in.chunks)
	in.inline, in.known, in.tail, in.maxWritten, in.limit = true, 0, -1, written{}, writeLimit{appending: in.limit.appending}
	in.modified, in.tailOpen, in.synced, in.made = false, false, 0, false
	in.changes++
	in.losses++
}

// byInode is Log.ByInode for a change through the handle. The request may have waited for a
// restore, and must not reach the restored file.
func (f *File) byInode(ctx context.Context, keepsLength bool, do pending.Request) (metacache.Attr, error) {
	return f.t.Pending.ByInode(ctx, f.Caller, f.id, keepsLength,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
			if err := f.restoreError(); err != nil {
				return nil, err
			}
			return do(ctx, m, h)
		})
}

// explainStamp asks the leader whether the latest power failure is a restore, unless that is known.
func (t *Table) explainStamp(ctx context.Context) error {
	if !t.Masters.MayBeRestored() {
		return nil
	}
	return t.Masters.CheckRestore(ctx)
}

// catchUp is explainStamp that also asks if the client could have missed a restore altogether.
func (t *Table) catchUp(ctx context.Context) error {
	if t.Masters.OutOfTouch() {
		return t.Masters.CheckRestore(ctx)
	}
	return t.explainStamp(ctx)
}

// CheckRestore precedes a change of the file by a call to the leader, and returns Loss.
func (f *File) CheckRestore(ctx context.Context) error {
	if err := f.t.catchUp(ctx); err != nil {
		return err
	}
	return f.Loss()
}

// checkRestoreAtClose returns restoreError for a close that has nothing to record. An ordinary
// outage must not hold such a close up for long, or fail it.
func (f *File) checkRestoreAtClose(ctx context.Context) error {
	if f.wrote.Load() && f.restoreError() == nil && (f.t.Masters.OutOfTouch() || f.t.Masters.MayBeRestored()) {
		ctx, cancel := context.WithTimeout(ctx, closeCheckTimeout)
		defer cancel()
		_ = f.t.catchUp(ctx)
	}
	return f.restoreError()
}

// catchUpForFlush is catchUp for a flush, which need not wait if nothing was written.
func (t *Table) catchUpForFlush(ctx context.Context) error {
	written := func(user pending.User) bool {
		return len(user.(*inode).handlesWith(func(f *File) bool { return f.wrote.Load() })) > 0
	}
	if !slices.ContainsFunc(t.Pending.Users(), written) {
		return nil
	}
	return t.catchUp(ctx)
}

// predates reports whether some writes of a risk are older than a known restore.
func (r risk) predates(m *masters.Conn) bool { return r.file != nil && r.since < m.RestoredAt() }

// vanished handles the unsynced writes to a closed file that is gone. After a restore, the file may
// simply be newer than the backup. It may also be one of thousands that were removed long ago, so
// each user hears of only one.
func (t *Table) vanished(r risk) {
	if !r.predates(t.Masters) {
		return
	}
	t.atRisk.remove(r.id, func(writers []Program) {
		t.losses.add(r.id, slices.DeleteFunc(writers, func(p Program) bool { return t.losses.awaitsEndOfJob(p.UID) }), byEndOfJob)
	})
}
