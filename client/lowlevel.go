package client

import (
	"cmp"
	"context"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
)

// LowLevelFile has the calls on an open file that a file server such as a mount needs, beside those
// of [Inodes]: it controls write-back, and records the length and modification time without a
// close. Ordinary programs do not need it. Its methods are safe for concurrent use.
type LowLevelFile struct{ f *File }

// LowLevel returns the calls for file servers on the same open file, under the same context. It
// costs nothing.
func (f *File) LowLevel() LowLevelFile { return LowLevelFile{f} }

// WriteBackAt is File.WriteAt with write-back, for a client with Config.CacheNames. It may return
// while p is still in flight, with up to 8 MiB per file (24 MiB on a fast link with long round
// trips) and 32 MiB in total not yet replicated. It does so only while no other session has the
// file open. Another client that opens or asks about the file waits until the replicas have the
// data, so write-back is invisible to it. This client's Sync, Record, Close, Truncate, locks and
// reads also wait. Data in flight is lost if this process dies, or if it cannot reach the leader
// for three seconds while another client wants the file.
//
// An error may be that of an earlier write. It is sticky on every File of this client that has the
// file open for writing: later writes, Sync and Close return it.
func (l LowLevelFile) WriteBackAt(p []byte, off int64) (int, error) {
	return l.f.writeAt(p, off, l.f.open.WriteBack)
}

// TryWriteBackAt is a non-blocking WriteBackAt. It accepts an inline write to a file that no
// other session knows, or a write that can be sent as write-back at once. If the write might block
// or fail, it writes nothing and returns false. A non-nil outcome means that the write was
// sent but must be awaited after all: outcome waits for it, and returns the error that
// WriteBackAt would.
func (l LowLevelFile) TryWriteBackAt(p []byte, off int64) (taken bool, outcome func(context.Context) error) {
	if len(p) == 0 || len(p) > dfs.FrameSize || l.f.appends || l.f.mayWriteAt(off, len(p)) != nil {
		return false, nil
	}
	taken, made := l.f.open.WriteNow(p, off)
	if made != nil {
		outcome = func(ctx context.Context) error { return pathErr("write", l.f.name, made(ctx)) }
	}
	return taken, outcome
}

// Flush flushes write-back without syncing. It waits until the replicas have everything that this
// client has written to the file through any File (see WriteBackAt), and until the leader has
// logged its inline writes. It returns the File's sticky error.
func (l LowLevelFile) Flush(ctx context.Context) error {
	return pathErr("write", l.f.name, l.f.open.Await(ctx, masters.Logged))
}

// Unrecorded reports whether chunks were written through the file since its modification time was
// last recorded.
func (l LowLevelFile) Unrecorded() bool {
	return l.f.open.Unrecorded()
}

// TrySetAttr is Inodes.SetAttr for a file with Unrecorded writes, without waiting for them. If it
// would have to wait, it changes nothing and returns false. If it sets the modification time, it
// calls dated with that time before any Record asks for one. The caller must give that time to
// Record until the file is written again.
func (l LowLevelFile) TrySetAttr(ctx context.Context, who Caller, change AttrChange, dated func(time.Time)) (_ Attr, ok bool) {
	// Record treats the epoch as "now", and would also use a future mtime as the ctime.
	if at := change.Mtime; at != nil && (dfs.UnixNano(*at) == 0 || at.After(l.f.c.masters.Clock.Now())) {
		return Attr{}, false
	}
	var a metacache.Attr
	l.f.open.BeforeRecord(func() {
		a, ok, _ = l.f.c.pending.SetAttrWriteBack(ctx, callerMessage(who), change.request(l.f.open.ID())) // SetAttr reports the same error
		if ok && (change.Mtime != nil || change.MtimeNow) {
			dated(time.Unix(0, a.Mtime))
		}
	})
	return attrOf(a), ok
}

// Record sends the file's length and modification time to the leader, if they have changed, and
// returns the error of any earlier write, as Close does. It calls modifiedAt once no write is left
// to wait for. The File stays open.
func (l LowLevelFile) Record(ctx context.Context, modifiedAt func() time.Time) error {
	if err := l.f.use("close"); err != nil {
		return err
	}
	return pathErr("close", l.f.name, l.f.open.Record(ctx, modifiedAt))
}

// SyncOwnWrites is File.Sync for this client's writes only. It does not ask the leader about other
// writers.
func (l LowLevelFile) SyncOwnWrites(ctx context.Context) error {
	return l.f.sync(ctx, false)
}

// HasHoles reports whether a chunk written since the modification time was last recorded has holes.
func (l LowLevelFile) HasHoles() bool { return l.f.open.HasHoles() }

// ChangeCount returns a counter that grows whenever this client changes the file's bytes.
func (l LowLevelFile) ChangeCount() uint64 { return l.f.open.Changes() }

// RecordAsync is Record, except for a new file that no other client knows. With Config.AsyncClose
// it does not wait for such a file at all. Otherwise, if the file is small and the cluster has
// several masters, it waits only until they have logged it. A mount calls it for each close of a
// descriptor, and CloseAsync when the kernel releases the open file.
func (l LowLevelFile) RecordAsync(ctx context.Context, modifiedAt func() time.Time) error {
	if err := l.f.use("close"); err != nil {
		return err
	}
	if ok, err := l.f.open.RecordAsync(ctx, modifiedAt, func() {}); ok {
		return pathErr("close", l.f.name, err)
	}
	return l.Record(ctx, modifiedAt)
}

// CloseAsync is RecordAsync followed by File.Close. The File stays open until its length is
// recorded, which may be after CloseAsync has returned. CloseAsync calls closed once the File is
// closed.
func (l LowLevelFile) CloseAsync(ctx context.Context, modifiedAt func() time.Time, closed func()) error {
	if l.f.use("close") == nil && len(l.f.bufferedWriters()) == 0 {
		ok, err := l.f.open.RecordAsync(ctx, modifiedAt, func() {
			defer closed()
			last := l.f.WithContext(l.f.c.tasks.Life)
			_ = last.unlocked(last.close(masters.Replicated, nil)) // it could only repeat the error of the record
		})
		if ok {
			return pathErr("close", l.f.name, err)
		}
	}
	defer closed()
	return cmp.Or(l.Record(ctx, modifiedAt), l.f.WithContext(ctx).Close())
}

// UnderLocks runs a change of the file that does not go through the File, such as Inodes.Truncate.
// Like a write, the change waits while the masters are down, and has no effect once this client's
// locks on the file have passed to another client. If the locks are lost, its context ends and the
// error is ErrLocksLost.
func (l LowLevelFile) UnderLocks(ctx context.Context, change func(context.Context) error) error {
	if err := l.f.open.CheckRestore(ctx); err != nil {
		return pathErr("write", l.f.name, err)
	}
	return pathErr("write", l.f.name, l.f.open.Locks.Change(ctx, change))
}
