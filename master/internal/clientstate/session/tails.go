package session

import (
	"context"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// This file keeps the finalizing of a file's tail apart from the calls that use the tail.

// BeginFinalize reserves the finalizing of the tail of an inode that no session has open for
// writing. Until the caller calls done, once, BeginUse blocks.
func (t *Table) BeginFinalize(ino dfs.InodeID) (done func(), ok bool) {
	return t.claimFinalize(ino, func(total *handles) bool { return total == nil || total.writers == 0 })
}

// BeginFinalizeBy is BeginFinalize for a session that is about to close the only write handle. No
// other session may have written since the tail was last finalized: a session that has ended may
// still have writes in flight, and only finalizeTail fences them.
func (t *Table) BeginFinalizeBy(id dfs.SessionID, ino dfs.InodeID) (done func(), ok bool) {
	return t.claimFinalize(ino, func(total *handles) bool {
		s := t.sessions[id]
		return s != nil && s.opens[ino] != nil && s.opens[ino].writers == 1 && total.writers == 1 && t.soleWriterLocked(ino) == id
	})
}

// claimFinalize calls alone with mu held.
func (t *Table) claimFinalize(ino dfs.InodeID, alone func(total *handles) bool) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.unannounced) > 0 || !alone(t.inodes[ino]) {
		return nil, false
	}
	return t.stopUseLocked(ino)
}

// BeginTrimming is BeginFinalize for a caller that removes a chunk, regardless of open handles.
func (t *Table) BeginTrimming(ino dfs.InodeID) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stopUseLocked(ino)
}

// stopUseLocked blocks BeginUse until done is called. It fails if the tail is in use or already
// blocked.
func (t *Table) stopUseLocked(ino dfs.InodeID) (done func(), ok bool) {
	if t.finalizing[ino] != nil || t.using[ino] > 0 {
		return nil, false
	}
	ch := make(chan struct{})
	t.finalizing[ino] = ch
	return func() {
		t.mu.Lock()
		delete(t.finalizing, ino)
		t.mu.Unlock()
		close(ch)
	}, true
}

// BeginUse waits until the inode's tail is not being finalized, and prevents that until done is
// called. So the write locations in a reply are still valid when it is sent.
func (t *Table) BeginUse(ctx context.Context, ino dfs.InodeID) (done func(), err error) {
	for {
		t.mu.Lock()
		ch := t.finalizing[ino]
		if ch == nil {
			t.using[ino]++
			t.mu.Unlock()
			return func() { t.endUse(ino) }, nil
		}
		t.mu.Unlock()
		async.BeforeWait(ctx)
		select {
		case <-ch:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (t *Table) endUse(ino dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.using[ino]--; t.using[ino] == 0 {
		delete(t.using, ino)
	}
}
