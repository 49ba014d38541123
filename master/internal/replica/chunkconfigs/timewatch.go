package chunkconfigs

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Once a client has seen the modification time of a file that another one is writing, the next
// write must change it. The leader watches for that write through read-only leases
// (docs/design/write-path.md). Forgetting a watch is safe, because the next one dates the file.

const (
	// watchEvery is the least time between two watches on a file, each of which costs two commits.
	// It also bounds how long a client waits for one.
	watchEvery = time.Second
	maxWatches = 100_000
)

// timeWatches holds the latest watch on each file. The zero value is ready for use.
type timeWatches struct {
	mu    sync.Mutex
	files map[dfs.InodeID]*timeWatch // guarded by mu
	// recorded says when a sole writer has recorded a time that no other client has seen. Guarded
	// by mu.
	recorded map[dfs.InodeID]time.Time
	// unseen is true for a file that was dated for a snapshot, until another client may see its
	// live time. The first write after each snapshot dates it again. Guarded by mu.
	unseen map[dfs.InodeID]bool
}

type timeWatch struct {
	beganAt time.Time
	quiet   bool          // it commits nothing, as after such a record
	ready   chan struct{} // closed once the leases are read-only and the file is dated, or over is set
	over    atomic.Bool   // the file may have been written since beganAt

	// The latest interim time since the watch was over, and their number. timeWatches.mu guards
	// both.
	interim  *interimTime
	interims int
}

func newTimeWatch(quiet bool) *timeWatch {
	return &timeWatch{beganAt: time.Now(), quiet: quiet, ready: make(chan struct{})}
}

// begin returns a file's watch, after replacing it if it is over and old enough.
func (ws *timeWatches) begin(inode dfs.InodeID) (w *timeWatch, isNew bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	quiet := time.Since(ws.recorded[inode]) < watchEvery
	delete(ws.recorded, inode)
	delete(ws.unseen, inode)
	if w = ws.files[inode]; w != nil && (!w.over.Load() || !quiet && time.Since(w.beganAt) < watchEvery) {
		return w, false
	}
	if ws.files == nil || len(ws.files) >= maxWatches {
		ws.files = map[dfs.InodeID]*timeWatch{}
	}
	w = newTimeWatch(quiet)
	ws.files[inode] = w
	return w, true
}

// active returns a file's watch, or nil if it has none or that is over.
func (ws *timeWatches) active(inode dfs.InodeID) *timeWatch {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.files[inode]
	if w != nil && w.interim != nil {
		w = w.interim.timeWatch
	}
	if w != nil && !w.over.Load() {
		return w
	}
	return nil
}

// TimeRecorded reports that a file's sole writer has recorded its writes, and keeps its handle. A
// mount releases that only after close(2) has returned, and a stat meanwhile should not replace the
// time.
func (co *Coordinator) TimeRecorded(inode dfs.InodeID) {
	ws := &co.watches
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.recorded == nil || len(ws.recorded) >= maxWatches {
		ws.recorded = map[dfs.InodeID]time.Time{}
	}
	if w := ws.files[inode]; w == nil || w.over.Load() { // otherwise it may have repeated a date
		ws.recorded[inode] = time.Now()
	}
}

// ForgetRecord undoes TimeRecorded. Once the handle is released, clients see the time without a
// watch, so the next writer's bytes need a new one.
func (co *Coordinator) ForgetRecord(inode dfs.InodeID) {
	co.watches.mu.Lock()
	defer co.watches.mu.Unlock()
	delete(co.watches.recorded, inode)
}

// WatchTime reports whether a client may see the stored time of a file with an open tail: no client
// has seen it with other bytes, and the leader will notice the next write. It tries to make that
// so.
//
// The watch exists before HoldWrites lists the leases, and a lease is in the table before accessOf
// looks for a watch. So one of the two makes each lease read-only.
func (co *Coordinator) WatchTime(ctx context.Context, inode dfs.InodeID) bool {
	w, isNew := co.watches.begin(inode)
	if isNew {
		co.Go(func(ctx context.Context) {
			defer close(w.ready)
			if co.HoldWrites(ctx, inode) != nil || w.over.Load() || !w.quiet && co.date(inode, false) != nil {
				w.over.Store(true)
			}
		})
	}
	return w.await(ctx)
}

// await waits for the watch to start, and reports whether it is in force.
func (w *timeWatch) await(ctx context.Context) bool {
	_, _ = async.WaitFor(ctx, w.ready, watchEvery-time.Since(w.beganAt)) // A timeout may hide that it is ready.
	return w.inForce()
}

func (w *timeWatch) inForce() bool {
	select {
	case <-w.ready:
		return !w.over.Load()
	default:
		return false
	}
}

// watchedAccess is accessOf for a lease that nothing but a watch could make read-only.
func (co *Coordinator) watchedAccess(inode dfs.InodeID, forWrite bool) access {
	switch w := co.watches.active(inode); {
	case w == nil:
		return writable
	case !forWrite:
		return readOnly
	case !w.over.Swap(true) && !w.quiet:
		_ = co.date(inode, true) // The write need not fail, because the next watch dates the file too.
	}
	return askAgain
}

func (co *Coordinator) date(inode dfs.InodeID, forWrite bool) error {
	cmd := &dfsv1.DateCommand{Inode: uint64(inode), ForWrite: forWrite}
	_, err := co.Meta.Propose(co.Context, &dfsv1.Command{Op: &dfsv1.Command_Date{Date: cmd}})
	return err
}
