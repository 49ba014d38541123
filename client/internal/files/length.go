package files

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/pending"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file records a file's length and modification time at the leader.

// beginRecord waits until no other call is recording the length. modified reports unrecorded
// writes. needed is also true when the last write handle closes with an open tail, which can then
// be finalized. If needed is true, the caller must call endRecord.
func (f *File) beginRecord(ctx context.Context, last bool) (modified, needed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.recording != nil {
		over := f.recording
		f.mu.Unlock()
		select {
		case <-over:
		case <-ctx.Done():
			err = ctx.Err()
		}
		f.mu.Lock()
		if err != nil {
			return f.modified, false, err
		}
	}
	if f.restoreError() != nil { // Any unrecorded writes are those of newer handles.
		return false, false, nil
	}
	if modified = f.modified; !modified && !(f.tailOpen && last) {
		return false, false, nil
	}
	f.modified, f.wasModified, f.recording = false, modified, make(chan struct{})
	return modified, true, nil
}

// endRecord ends what beginRecord began. unrecorded says that the writes are still unrecorded.
func (f *File) endRecord(unrecorded bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.modified = f.modified || unrecorded
	close(f.recording)
	f.recording, f.wasModified = nil, false
}

// Unrecorded reports whether chunks were written since the modification time was last recorded.
func (f *File) Unrecorded() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.modified || f.wasModified
}

// Record sends the file's length and modification time to the leader, if they have changed, and
// returns the handle's Failure. It calls modifiedAt once no write is left to wait for.
func (f *File) Record(ctx context.Context, modifiedAt func() time.Time) error {
	if err := f.t.Pending.Await(ctx, masters.Logged, f.id); err != nil {
		return err
	}
	return f.record(ctx, modifiedAt)
}

// record is Record without its barrier.
func (f *File) record(ctx context.Context, modifiedAt func() time.Time) error {
	defer f.Locks.Fence(ctx)
	modified, needed, err := f.beginRecord(ctx, false) // a later change of the mtime must follow any record in progress
	if !needed {
		return cmp.Or(err, f.Failure(), f.checkRestoreAtClose(ctx))
	}
	p := f.pause(false)
	at := modifiedAt()
	if p == nil || !f.recordWriteBack(ctx, at) {
		err = f.commitLength(ctx, lastCommit{modified: modified, at: at, finalizes: p != nil})
	}
	p.end()
	if errors.Is(err, dfserr.ErrStaleInode) {
		err = nil // the file is gone, so its times do not matter
	}
	f.endRecord(err != nil)
	return cmp.Or(f.Failure(), err)
}

// BeforeRecord calls fn, and blocks recording of the length meanwhile. It does nothing if a
// recording is already in progress.
func (f *File) BeforeRecord(fn func()) {
	f.mu.Lock()
	free := f.recording == nil
	if free {
		f.recording = make(chan struct{})
	}
	f.mu.Unlock()
	if free {
		defer f.endRecord(false)
		fn()
	}
}

// recordWriteBack records a private file's length by write-back, during a pause, so that the next
// write locates its chunk again. It returns false if the caller must ask the leader.
func (f *File) recordWriteBack(ctx context.Context, at time.Time) bool {
	if !f.t.Caches || f.t.Tree.InDoubt().Has(f.id) || f.inFlight.Load() > 0 || f.t.atRisk.inDoubt(f.id) {
		return false
	}
	r := f.denseCommit(at)
	if r == nil || !f.pending.Record(ctx, f.Caller, r, func(closed bool) { f.recordFallback(at, r.GetCounts(), closed) }) {
		return false
	}
	f.t.atRisk.setRecorded(f.id, r.GetCounts(), true)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tailOpen = false
	for _, k := range f.chunks {
		k.count = holeCount{}
	}
	return true
}

// denseCommit returns the request that records the length and finalizes the tail. It returns nil if
// the chunks have holes, or are too many for one message.
func (f *File) denseCommit(at time.Time) *dfsv1.CommitLengthRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := &dfsv1.CommitLengthRequest{
		Inode: uint64(f.id), Length: f.maxWritten.off, Chunk: uint64(f.maxWritten.chunk),
		Version: uint64(f.maxWritten.version), Modified: true, ModifiedNs: at.UnixNano(),
		Closing: true, Handle: f.handle,
	}
	for _, k := range f.chunks {
		switch {
		case k.count == (holeCount{}):
		case k.count.holes > 0, k.knowsLoss(), len(r.GetCounts()) == countsPerCall:
			return nil
		default:
			r.Counts = append(r.Counts, k.countLocked())
		}
	}
	return r
}

// recordFallback records the length synchronously after the leader has refused a write-back record,
// because the chunk got a new version or the delegation under which the file was created ended. If
// the handle is closed, recordFallback then reports the close.
func (f *File) recordFallback(at time.Time, counts []*dfsv1.HoleCount, closed bool) {
	ctx, cancel := f.t.Tasks.Op(f.t.Tasks.Life)
	defer cancel()
	f.t.atRisk.setRecorded(f.id, counts, false)
	err := f.commitLength(ctx, lastCommit{modified: true, at: at, refused: counts})
	if err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
		f.t.Logger.Warn("cannot commit a file's length; the master will get it from the chunkservers", "inode", f.id, "error", err)
	}
	if closed {
		f.t.Masters.Handles.Release(ctx, f.id, f.handle, true)
	}
}

// replaceSetTime runs before a write. If write-back has set the file's time, it records the present
// one. Otherwise the leader would keep the set time if this client died after the write.
func (f *File) replaceSetTime(ctx context.Context) error {
	if !f.pending.TimeSet() {
		return nil
	}
	if err := f.Await(ctx, masters.Flushed); err != nil { // a record ends the wait for a small file's first bytes
		return err
	}
	_, err := f.byInode(ctx, true,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
			return m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h, Inode: uint64(f.id), Modified: true})
		})
	if err == nil {
		f.pending.TimeReplaced()
	}
	return err
}

// SetCloseTime sets the modification time that Close records.
func (f *File) SetCloseTime(at time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeTime = at
}

// closeWriter is Close for a write handle.
func (f *File) closeWriter(ctx context.Context, r *dfsv1.RenameRequest) (renamed bool, refusal, err error) {
	last := f.pending.Closing()
	if last && f.inFlight.Load() > 0 {
		f.t.Tree.InDoubt().Add(f.id)
	}
	f.mu.Lock()
	at := f.closeTime
	f.modified = f.modified || !at.IsZero()
	f.mu.Unlock()
	modified, needed, err := f.beginRecord(ctx, last)
	if !needed {
		if err != nil {
			f.t.Tree.InDoubt().Add(f.id)
		}
		f.release(ctx)
		if !modified {
			err = f.checkRestoreAtClose(ctx)
		}
		return false, nil, err
	}
	c := lastCommit{modified: modified, at: at, release: true, rename: r}
	var p *pause
	if last {
		p = f.pause(true)
		c.finalizes = p != nil
	}
	err = f.commitLength(ctx, c)
	if err != nil && r != nil && masters.Refused(err) {
		// Nothing was applied. Retry without the rename, to find out whether that was the cause.
		c.rename = nil
		if retryErr := f.commitLength(ctx, c); retryErr == nil {
			refusal, err = err, nil
		}
	}
	p.end()
	f.endRecord(modified && err != nil && !last)
	if err == nil {
		f.t.Masters.Handles.Closed(f.id) // the same RPC released the handle at the leader
	} else {
		f.release(ctx)
	}
	renamed = r != nil && refusal == nil && err == nil
	if !modified {
		err = f.restoreError()
	} else {
		err = cmp.Or(err, f.Loss())
	}
	return renamed, refusal, err
}

// lastCommit holds the options of commitLength.
type lastCommit struct {
	modified  bool                 // the file was written since the last record
	at        time.Time            // the modification time; zero means now
	finalizes bool                 // further writes will ask the leader first, so it may finalize the tail
	release   bool                 // also release the handle
	rename    *dfsv1.RenameRequest // also apply this rename, unless nil
	refused   []*dfsv1.HoleCount   // the counts of a refused record, which are sent again
}

// commitLength records the written length and the modification at the leader. After an error the
// file is in doubt, so no handle of this client finalizes its tail.
func (f *File) commitLength(ctx context.Context, last lastCommit) (err error) {
	defer func() {
		if err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
			f.t.Tree.InDoubt().Add(f.id)
		}
	}()
	if last.finalizes && f.inFlight.Load() > 0 {
		f.t.Tree.InDoubt().Add(f.id)
	}
	losses := f.lossCount()
	if err := f.t.verify(ctx, f.id); err != nil {
		return err
	}
	f.mu.Lock()
	end, handle := f.maxWritten, f.handle // completeOpen may replace the handle
	f.mu.Unlock()
	closing := last.finalizes && !f.t.Tree.InDoubt().Has(f.id)
	counts, err := f.reportCounts(ctx)
	if err != nil {
		return err
	}
	counts = slices.Concat(last.refused[:min(len(last.refused), countsPerCall-len(counts))], counts)
	if slices.ContainsFunc(counts, (*dfsv1.HoleCount).GetLost) {
		f.t.lose(f.t.atRisk.of(f.id))
		losses = f.lossCount() // No known power failure explains this loss, so the record must require the writes.
	}
	modifiedNS := int64(0)
	if !last.at.IsZero() {
		modifiedNS = last.at.UnixNano()
	}
	canVerify := last.rename == nil // a rename must not be repeated
	verify := func() error {
		canVerify = false
		return unlessLost(f.awaitRound(ctx, false))
	}
	for attempt := 0; ; attempt++ {
		if f.lossCount() != losses { // The acknowledgements no longer describe the file.
			if last.rename != nil {
				return errLostWrites(f.id)
			}
			end, counts, closing = written{}, nil, false
		}
		_, err := f.byInode(ctx, true,
			func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (pending.Reply, error) {
				reply, err := m.CommitLength(ctx, &dfsv1.CommitLengthRequest{
					Header: h, Inode: uint64(f.id), Length: end.off, Chunk: uint64(end.chunk),
					Version: uint64(end.version), Modified: last.modified, ModifiedNs: modifiedNS,
					Closing: closing, Release: last.release, Rename: last.rename, Handle: handle, Counts: counts, CanVerify: canVerify,
				})
				if err == nil {
					f.mu.Lock()
					f.tailOpen = reply.GetAttr().GetTailOpen()
					f.mu.Unlock()
				}
				return reply, err
			})
		if errors.Is(err, dfserr.ErrUnsyncedLost) && canVerify {
			if err := verify(); err != nil {
				return err
			}
			continue
		}
		if err == nil {
			f.t.atRisk.setRecorded(f.id, counts, true)
		}
		if err == nil || !errors.Is(err, dfserr.ErrStaleVersion) || attempt >= commitAttempts {
			return err
		}
		wrote := end.off
		if end, err = f.remaining(ctx, end); err != nil {
			return err
		}
		if end.off < wrote { // the cause may have been no truncation
			if err := verify(); err != nil {
				return err
			}
		}
		if end.off == 0 {
			// Writes since the truncation may end anywhere below the old end. Only the leader can
			// determine the length.
			f.t.Tree.InDoubt().Add(f.id)
			closing = false
		}
	}
}

func (in *inode) lossCount() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.losses
}

// remaining returns what is left of a write after its chunk got a newer configuration. That is all
// of it unless the file has been truncated since, in which case recording the old end would extend
// the file again.
func (f *File) remaining(ctx context.Context, end written) (written, error) {
	reply, err := f.t.Locate(ctx, f.id, end.index, 1, false)
	if err != nil {
		return end, err
	}
	k := reply.GetChunks()
	if len(k) == 0 || dfs.ChunkID(k[0].GetChunk()) != end.chunk {
		return written{}, nil // only the time is left to record
	}
	l := locationOf(k[0])
	n := l.Stripe.Length
	if !l.Coded() { // asking for a primary would decode the chunk
		n, err = f.t.Chunks.Length(ctx, l)
	}
	switch {
	case errors.Is(err, dfserr.ErrNotExist), err == nil && n == 0:
		return written{}, nil
	case err != nil:
		return end, err
	}
	end.off = min(end.off, end.index*f.chunkSize+n)
	end.version = dfs.Version(k[0].GetVersion())
	return end, nil
}

// commitAttempts bounds the retries of commitLength after changes of configuration.
const commitAttempts = 20
