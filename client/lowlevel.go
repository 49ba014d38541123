package client

import (
	"cmp"
	"context"
	"time"

	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/internal/dfs"
)

// WriteBehindAt is WriteAt with write-back, for a client with Config.CacheNames. It may return
// while p is still in flight, with up to 8 MiB per file (24 MiB on a fast link with long round
// trips) and 32 MiB in total not yet replicated. It does so only while no other session has the
// file open. Another client that opens or asks about the file waits until the replicas have the
// data, so write-back is invisible to it. This client's Sync, Record, Close, Truncate, locks and
// reads also wait. Data in flight is lost if this process dies, or if it cannot reach the leader
// for three seconds while another client wants the file.
//
// An error may be that of an earlier write. It is sticky on every File of this client that has the
// file open for writing: later writes, Sync and Close return it.
func (f *File) WriteBehindAt(p []byte, off int64) (int, error) {
	return f.writeAt(p, off, f.open.WriteBack)
}

// WriteNow is a non-blocking WriteBehindAt. It accepts an inline write to a file that no other
// session knows, or a write that can be sent as write-back at once. If the write might block or
// fail, WriteNow writes nothing and returns false. A non-nil outcome means that the write was sent
// but must be awaited after all: outcome waits for it, and returns the error that WriteBehindAt
// would.
func (f *File) WriteNow(p []byte, off int64) (taken bool, outcome func(context.Context) error) {
	if len(p) == 0 || len(p) > dfs.FrameSize || f.appends || f.mayWriteAt(off, len(p)) != nil {
		return false, nil
	}
	taken, made := f.open.WriteNow(p, off)
	if made != nil {
		outcome = func(ctx context.Context) error { return pathErr("write", f.name, made(ctx)) }
	}
	return taken, outcome
}

// Land flushes write-back without syncing. It waits until the replicas have everything that this
// client has written to the file through any File (see WriteBehindAt), and until the leader has
// logged its inline writes. It returns the File's sticky error.
func (f *File) Land(ctx context.Context) error {
	return pathErr("write", f.name, f.open.Await(ctx, masters.Logged))
}

// Unrecorded reports whether chunks were written through the file since its modification time was
// last recorded.
func (f *File) Unrecorded() bool {
	return f.open.Unrecorded()
}

// SetAttrNow is Inodes.SetAttr for a file with Unrecorded writes, without waiting for them. If it
// would have to wait, it changes nothing and returns false. If it sets the modification time, it
// calls dated with that time before any Record asks for one. The caller must give that time to
// Record until the file is written again.
func (f *File) SetAttrNow(ctx context.Context, who Caller, change AttrChange, dated func(time.Time)) (_ Attr, ok bool) {
	// Record treats the epoch as "now", and would also use a future mtime as the ctime.
	if at := change.Mtime; at != nil && (dfs.UnixNano(*at) == 0 || at.After(f.c.masters.Clock.Now())) {
		return Attr{}, false
	}
	var a metacache.Attr
	f.open.BeforeRecord(func() {
		a, ok, _ = f.c.pending.SetAttrWriteBack(ctx, callerMessage(who), change.request(f.open.ID())) // SetAttr reports the same error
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

// Record sends the file's length and modification time to the leader, if they have changed, and
// returns the error of any earlier write, as Close does. It calls modifiedAt once no write is left
// to wait for. The File stays open.
func (f *File) Record(ctx context.Context, modifiedAt func() time.Time) error {
	if err := f.use("close"); err != nil {
		return err
	}
	return pathErr("close", f.name, f.open.Record(ctx, modifiedAt))
}

// Unsynced returns the chunks, by index in the file, that this client has written and not synced
// since.
//
// Deprecated: Sync covers them, through any File.
func (f *File) Unsynced() []int64 {
	return f.open.Unsynced()
}

// SyncOwn is Sync for this client's writes only. It does not ask the leader about other writers.
func (f *File) SyncOwn(ctx context.Context) error {
	return f.sync(ctx, false)
}

// SyncChunks makes chunks durable that were written through other Files, as Sync does for those of
// this one. It skips indexes that have no chunk.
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

// HasHoles reports whether a chunk written since the modification time was last recorded has holes.
func (f *File) HasHoles() bool { return f.open.HasHoles() }

// Changes returns a counter that grows whenever this client changes the file's bytes.
func (f *File) Changes() uint64 { return f.open.Changes() }

// RecordAsync is Record, except that with Config.AsyncClose it does not wait for a new file that no
// other client knows.
func (f *File) RecordAsync(ctx context.Context, modifiedAt func() time.Time) error {
	if err := f.use("close"); err != nil {
		return err
	}
	if ok, err := f.open.RecordAsync(ctx, modifiedAt, func() {}); ok {
		return pathErr("close", f.name, err)
	}
	return f.Record(ctx, modifiedAt)
}

// CloseAsync is RecordAsync followed by Close. The File stays open until its length is recorded,
// which may be after CloseAsync has returned. CloseAsync calls closed once the File is closed.
func (f *File) CloseAsync(ctx context.Context, modifiedAt func() time.Time, closed func()) error {
	if f.use("close") == nil && len(f.bufferedWriters()) == 0 {
		ok, err := f.open.RecordAsync(ctx, modifiedAt, func() {
			defer closed()
			last := f.WithContext(f.c.tasks.Life)
			_ = last.unlocked(last.close(masters.Replicated, nil)) // it could only repeat the error of the record
		})
		if ok {
			return pathErr("close", f.name, err)
		}
	}
	defer closed()
	return cmp.Or(f.Record(ctx, modifiedAt), f.WithContext(ctx).Close())
}

// MayChange returns nil if the state of locks permits changing the file, and ErrLocksLost if this
// client has lost locks on it.
func (f *File) MayChange(ctx context.Context) error {
	return f.UnderLocks(ctx, func(context.Context) error { return nil })
}

// UnderLocks runs a change of the file that does not go through the File, such as Inodes.Truncate.
// Like a write, the change waits while the masters are down, and has no effect once this client's
// locks on the file have passed to another client. If the locks are lost, its context ends and the
// error is ErrLocksLost.
func (f *File) UnderLocks(ctx context.Context, change func(context.Context) error) error {
	return pathErr("write", f.name, f.open.Locks.Change(ctx, change))
}
