package chunkio

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// What is acknowledged and not synced is gone when all machines that have the chunk lose power.
// They cannot know that, so a Writer remembers what it needs to notice, and its next Sync says so.

// unsynced is what a Writer has had acknowledged since it was synced.
type unsynced struct {
	last acked // the one to ask for: with it, all before it are there
	from int64 // where the changed bytes begin, in the chunk
	lost bool  // the primary began anew without some of it
}

// acked is an acknowledgement; the zero value is none.
type acked struct {
	request    uint64
	seq        dfs.Seq
	version    dfs.Version
	activation uint64  // of the primary; 0: not said
	began      dfs.Seq // the last mutation in its log when that began
}

// record takes an acknowledgement. Those of one version come in order of their activations, because
// they come from one server; those of an older version may be late.
func (u *unsynced) record(a acked, off int64) {
	if u.last == (acked{}) {
		u.last, u.from = a, off
		return
	}
	u.from = min(u.from, off)
	before, after := u.last, a
	if a.version < u.last.version {
		before, after = a, u.last
	}
	switch {
	case before.activation != after.activation:
		u.lost = u.lost || after.activation != 0 && after.began < before.seq
		u.last = after
	case a.seq > u.last.seq:
		u.last = a
	}
}

// Sync returns when everything acknowledged before the call is on stable storage on every replica,
// and tells whether the file is known to have had no chunk after this one at some moment of the
// call. ErrUnsyncedLost, which is returned once: some of what this Writer has had acknowledged
// since the last Sync is gone.
func (w *Writer) Sync(ctx context.Context) (last bool, err error) {
	w.mu.Lock()
	l, u := w.loc, w.unsynced
	w.mu.Unlock()
	req := new(dfsv1.SyncRequest)
	if u.last != (acked{}) {
		req.AckedWriter, req.AckedRequest, req.AckedSeq = w.id, u.last.request, uint64(u.last.seq)
	}
	if u.lost {
		err = dfserr.Errorf(dfserr.ErrUnsyncedLost, "sync chunk %s", l.Chunk)
	} else {
		last, err = w.x.sync(ctx, l, req)
	}
	if err == nil || errors.Is(err, dfserr.ErrUnsyncedLost) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.unsynced.lost = w.unsynced.lost && !u.lost; w.unsynced.last == u.last {
			w.unsynced = unsynced{}
		}
	}
	return last, err
}

// BeginTruncate says that the chunk is about to be cut off at an offset. The caller calls done when it
// has been: what had been acknowledged before, if it was all behind there, is not missed any more.
func (w *Writer) BeginTruncate(off int64) (done func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	u := w.unsynced
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if u.from >= off && w.unsynced.last == u.last {
			w.unsynced = unsynced{}
		}
	}
}

// Use has the Writer go on with a configuration that was learnt elsewhere, unless it knows a newer
// one.
func (w *Writer) Use(l Location) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l.Version >= w.loc.Version {
		w.loc = l
	}
}
