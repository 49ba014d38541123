package chunkconfigs

import (
	"context"
	"time"

	"dfs/internal/dfs"
)

// Until a file may get its next watch, clients see the present time. If that differed at each stat,
// programs such as tar would conclude that the file changes while they read it. So the leader keeps
// the time that it has shown until the next write, with a watch that commits nothing.

// maxInterims bounds the interim times between two watches, because each makes the writer wait for
// the leader.
const maxInterims = 8

// interimTime is a time that clients see instead of the stored one.
type interimTime struct {
	*timeWatch
	storedNs int64 // it is valid only while the file has this time
	shownNs  int64 // set before ready is closed
}

// interimOf returns a file's valid interim time, or nil. With create, it tries to make a new one.
func (ws *timeWatches) interimOf(inode dfs.InodeID, storedNs int64, create bool) (t *interimTime, isNew bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.files[inode]
	switch {
	case w == nil || !w.over.Load():
		return nil, false
	case w.interim != nil && !w.interim.over.Load() && w.interim.storedNs == storedNs:
		return w.interim, false
	case !create || w.interims == maxInterims:
		return nil, false
	}
	w.interims++
	w.interim = &interimTime{timeWatch: newTimeWatch(true), storedNs: storedNs}
	return w.interim, true
}

// HasInterimTime reports whether a file has not changed since InterimTime. It then needs no watch.
func (co *Coordinator) HasInterimTime(inode dfs.InodeID, storedNs int64) bool {
	t, _ := co.watches.interimOf(inode, storedNs, false)
	return t != nil
}

// InterimTime returns the time to show for a file without a watch: a result of now that no write
// has followed.
func (co *Coordinator) InterimTime(ctx context.Context, inode dfs.InodeID, storedNs int64, now func() time.Time) (ns int64) {
	t, isNew := co.watches.interimOf(inode, storedNs, storedNs <= now().UnixNano()) // it must not hide a later second for long
	if isNew {
		co.Go(func(ctx context.Context) {
			defer close(t.ready)
			if err := co.HoldWrites(ctx, inode); err != nil {
				t.over.Store(true)
			}
			t.shownNs = now().UnixNano()
		})
	}
	if t != nil && t.await(ctx) {
		return t.shownNs
	}
	return now().UnixNano()
}
