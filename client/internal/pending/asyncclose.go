package pending

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/statefile/saved"
)

// With Config.AsyncClose, the close of a new private file returns before the cluster has the file
// (docs/design/delegations.md). If writes are in flight, the rest of the close runs in the
// background, as a Write without bytes. Every barrier that waits for the file's writes therefore
// waits for its close too. That Write holds the delegation on the file's directory, so no other
// session finds the file before its length and modification time are committed.

const (
	// closesMax bounds the closes that run in the background. Further closes wait.
	closesMax = 1024
	// lostFilesMax bounds the lost files whose next sync fails. The loss of further files is only
	// counted, logged and reported by their directory.
	lostFilesMax = 1 << 16
)

// asyncCloses is the state of the closes that have returned early.
type asyncCloses struct {
	seq        uint64                // changes up to this seq may belong to closed files
	running    int                   // closes that run in the background; each has a Write
	witnessed  int                   // the same for witnessed closes, which the client's death would not lose
	lost       int                   // closed files that have ever been lost
	unreported map[dfs.InodeID]error // those of them that TakeLoss has not returned
}

// Close is the part of a close that runs in the background.
type Close struct {
	write *Write
	after []*Write // the file's earlier writes and closes
}

// BeginClose reports whether a close of the file may return early. It also returns a Close if
// writes are in flight. The caller must then call Wait, record the length, and call Finish.
func (f *File) BeginClose() (c *Close, ok bool) {
	l := f.l
	if !l.cfg.AsyncClose {
		return nil, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	home := l.delegations.homeLocked(f.inode)
	if f.creation == nil || !l.delegations.usableLocked(home) || len(f.inFlight) > 0 && l.queue.closes.running >= closesMax {
		return nil, false
	}
	defer l.queue.saveRiskLocked()
	f.closedEarly, l.queue.closes.seq = true, l.queue.seq
	if len(f.inFlight) == 0 {
		return nil, true
	}
	c = &Close{}
	for w := range f.inFlight {
		c.after = append(c.after, w)
	}
	c.write = l.writes.addLocked(f, 0, 0, home)
	c.write.closes, c.write.awaited = true, true
	l.queue.closes.running++
	return c, true
}

// Wait waits for the writes that preceded the close. Unlike a barrier, it lets their batch fill.
func (c *Close) Wait(ctx context.Context) error { return awaitDone(ctx, c.after) }

// Finish ends the close. err is the error that it would have returned if it had waited.
func (c *Close) Finish(err error) {
	f, l := c.write.f, c.write.f.l
	if err != nil {
		l.queue.loseClosed(f, err)
	}
	l.mu.Lock()
	l.queue.closes.running--
	l.queue.closes.seq = max(l.queue.closes.seq, f.written) // a Move may have put the bytes back into the queue
	l.queue.saveRiskLocked()
	l.mu.Unlock()
	c.write.Finish(err)
}

// awaitCloses waits for the closes that run in the background.
func (s *writeSet) awaitCloses(ctx context.Context) error {
	s.mu.Lock()
	none := s.queue.closes.running+s.queue.closes.witnessed == 0
	s.mu.Unlock()
	if none {
		return nil
	}
	return s.await(ctx, slices.DeleteFunc(s.of(nil), func(w *Write) bool { return !w.closes }))
}

// loseClosed records that some of a file is lost, if its close has returned early. No handle may be
// left to report that.
func (q *changeQueue) loseClosed(f *File, err error) {
	q.mu.Lock()
	if !f.closedEarly || f.lostClosed {
		q.mu.Unlock()
		return
	}
	f.lostClosed = true
	dir, name := f.creation.delegations[0].inode, string(f.creation.msg.GetCreate().GetName())
	if q.closes.lost++; len(q.closes.unreported) < lostFilesMax {
		q.closes.unreported[f.inode] = err
		q.records.lostFiles.Put(f.inode, saved.Code(err))
	}
	q.records.counters.Set(saved.LostFileCount, uint64(q.closes.lost))
	if len(q.lost) < changesMax {
		q.loseInLocked(dir, err)
	}
	q.mu.Unlock()
	q.cfg.Logger.Error("a closed file is lost or incomplete", "name", name, "directory", dir, "inode", f.inode, "error", err)
}

// TakeLoss returns the error by which a file was lost after its close had returned, once. It
// returns nil for all other files.
func (l *Log) TakeLoss(inode dfs.InodeID) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.queue.closes.unreported[inode]
	delete(l.queue.closes.unreported, inode)
	l.records.lostFiles.Delete(inode)
	return err
}
