package files

import (
	"context"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Below a limit on space, the leader tells a writer up to which length it may write
// (docs/design/quotas.md). Every reply that makes a Writer usable has that limit. The client checks
// it before it sends or acknowledges any byte, so a quota never refuses an acknowledged write.

// writeLimit is what the client knows of a file's limit. inode.mu guards it.
type writeLimit struct {
	set   bool  // if false, no quota limits the file
	near  bool  // as in dfsv1.WriteLimit
	limit int64 // the greatest length that writes may give the file

	// The offset of an append is unknown until it is acknowledged, so appends are counted.
	reach     int64 // the file's length, if only this client has written since the leader told it
	appending int64 // bytes of admitted appends that have not ended
}

// learnLimit stores the limit of a reply. nil means that there is none.
func (in *inode) learnLimit(w *dfsv1.WriteLimit) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.learnLimitLocked(w)
}

func (in *inode) learnLimitLocked(w *dfsv1.WriteLimit) {
	in.limit.learn(w)
	in.t.quotas.learn(&in.share, in.id, w, in.limit.reach)
}

func (l *writeLimit) learn(w *dfsv1.WriteLimit) {
	l.set, l.near, l.limit, l.reach = w != nil, w.GetNear(), w.GetLimit(), max(l.reach, w.GetLength())
}

// truncated lowers the limit by the bytes that a truncation has freed, which others may now use.
func (l *writeLimit) truncated(size int64) {
	if freed := l.reach - size; freed > 0 {
		l.limit, l.reach = l.limit-freed, size
	}
}

// NearQuota makes the writers of files ask for a new limit, unless they know that little is left.
func (t *Table) NearQuota(files []dfs.InodeID) {
	for _, id := range files {
		if in, ok := t.Pending.UserOf(id).(*inode); ok {
			in.mu.Lock()
			if !in.limit.near {
				in.limit.learn(&dfsv1.WriteLimit{Near: true})
			}
			in.mu.Unlock()
		}
	}
}

// admitsLocked reports whether a write may end at an offset, and if so counts it. asked says that
// the leader has just been asked about this write.
func (in *inode) admitsLocked(end int64, asked bool) bool {
	if in.limit.set && (end > in.limit.limit || !in.t.quotas.grow(&in.share, end, asked)) {
		return false
	}
	in.limit.reach = max(in.limit.reach, end)
	return true
}

func (in *inode) admits(end int64, asked bool) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.admitsLocked(end, asked)
}

// admit returns nil once a write of n bytes at off is within the limit, and ErrSpaceQuota if it
// does not fit. n is at most a frame. The caller must have no frames of its own in flight, apart
// from write-back.
func (f *File) admit(ctx context.Context, off, n int64) error {
	for attempt := 0; !f.admits(off+n, attempt > 0); attempt++ {
		switch {
		case attempt == vanishedTries:
			return dfserr.Errorf(dfserr.ErrBusy, "the file keeps being truncated")
		case attempt > 0:
			// The write fits, but begins far beyond the end. The hole must be in the sums before
			// the write, or the holes of many open files could each take the same free space.
			grow := &dfsv1.TruncateRequest{Ref: f.ref(), Length: off, HandleInode: uint64(f.id), Grow: true}
			if _, err := f.t.TruncateInode(ctx, f.Caller, grow); err != nil {
				return err
			}
		}
		if err := f.askLimit(ctx, off/f.chunkSize, &dfsv1.WantedLength{End: off + n}); err != nil {
			return err
		}
	}
	return nil
}

// admitAppend is admit for an append to the chunk at an index. The caller calls done when the
// append has ended.
func (f *File) admitAppend(ctx context.Context, index, n int64) (done func(appended int64), err error) {
	for asked := false; ; asked = true {
		f.mu.Lock()
		admitted := f.admitsLocked(f.limit.reach+n, asked)
		if admitted {
			f.limit.appending += n
		}
		f.mu.Unlock()
		if admitted {
			return func(appended int64) {
				f.mu.Lock()
				defer f.mu.Unlock()
				f.limit.appending -= n
				f.limit.reach -= n - appended
			}, nil
		}
		if err := f.askLimit(ctx, index, &dfsv1.WantedLength{Appended: n}); err != nil {
			return nil, err
		}
	}
}

// askLimit has the leader record the exact lengths of the file and of those that share its quota,
// and learns the resulting limit.
func (f *File) askLimit(ctx context.Context, index int64, wanted *dfsv1.WantedLength) error {
	others, seen := f.t.quotas.others(&f.share, nil)
	if err := f.awaitReplicated(ctx); err != nil {
		return err
	}
	if len(others) > 0 && !f.t.Pending.AwaitBriefly(ctx, masters.Replicated, others...) { // Their chunkservers may be down.
		others, seen = f.t.quotas.others(&f.share, f.t.Pending.Written())
	}
	wanted.Others = dfs.Recast[uint64](others)
	reply, err := f.t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: uint64(f.id), First: index, Count: 1, ForWrite: true, Wanted: wanted})
	if err != nil {
		return err
	}
	seen()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.limit.reach = reply.GetWriteLimit().GetLength() + f.limit.appending
	f.learnLimitLocked(reply.GetWriteLimit())
	return nil
}
