package chunkio

import (
	"context"
	"errors"
	"math"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Acknowledged but unsynced writes are lost if all of a chunk's servers lose power. The servers
// cannot detect that, so a Writer keeps enough state to detect it, and its next Sync reports it.

// unsynced summarizes a Writer's acknowledgements since its last sync.
type unsynced struct {
	last acked // the latest one; if the replicas have it, they have all earlier ones
	from int64 // lowest chunk offset written
	lost bool  // a later activation of the primary lacks some of them
}

// acked is an acknowledgement; the zero value is none.
type acked struct {
	writer     uint64
	request    uint64
	seq        dfs.Seq
	version    dfs.Version
	activation uint64  // of the primary; 0 if not reported
	began      dfs.Seq // the last mutation in the primary's log at that activation
}

// record adds an acknowledgement. Those of one version come from one server, so their activations
// arrive in order. Those of an older version may arrive late.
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

// Sync returns when everything acknowledged before the call is on stable storage on every replica.
// last reports that this was the file's last chunk at some moment during the call. If writes
// acknowledged to this Writer since the last Sync are lost, Sync returns ErrUnsyncedLost, once.
func (w *Writer) Sync(ctx context.Context) (last bool, err error) {
	w.mu.Lock()
	l, u := w.loc, w.unsynced
	w.mu.Unlock()
	req := new(dfsv1.SyncRequest)
	if u.last != (acked{}) {
		req.AckedWriter, req.AckedRequest, req.AckedSeq = u.last.writer, u.last.request, uint64(u.last.seq)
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

// UnsyncedSeq returns the mutation that a log must reach to have all of the Writer's unsynced
// writes, or 0 if there are none. If some are known to be lost, no log reaches it.
func (w *Writer) UnsyncedSeq() dfs.Seq {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unsynced.lost {
		return math.MaxUint64
	}
	return w.unsynced.last.seq
}

// BeginTruncate announces a truncation of the chunk at off. The caller calls done after it has
// succeeded. If it removed all unsynced writes, Sync then no longer checks for them.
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

// Use switches the Writer to configuration l, unless it has a newer one.
func (w *Writer) Use(l Location) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l.Version >= w.loc.Version {
		w.loc = l
	}
}
