package session

import (
	"dfs/internal/dfs"
)

// This file decides when an inode without names may be freed.

// BeginCreate registers a create that will open its new inode. No inode that is orphaned meanwhile
// is reclaimed before EndCreate.
func (t *Table) BeginCreate() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ticket++
	t.creates[t.ticket] = struct{}{}
	return t.ticket
}

// EndCreate completes the create that got a ticket from BeginCreate.
func (t *Table) EndCreate(ticket uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.creates, ticket)
}

// ClaimOrphans returns the orphans that no session has open or can be about to open, and marks them
// so that open rejects them. An orphan is claimed only after all creates have finished that were in
// progress when it was first seen. again reports that some orphans must wait for that.
func (t *Table) ClaimOrphans(orphans []dfs.InodeID) (claimed []dfs.InodeID, again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	oldest := t.ticket + 1
	for ticket := range t.creates {
		oldest = min(oldest, ticket)
	}
	for _, ino := range orphans {
		if _, kept := t.kept[ino]; kept || t.inodes[ino] != nil {
			delete(t.orphans, ino)
			continue
		}
		seen, ok := t.orphans[ino]
		if !ok {
			seen = t.ticket
			t.orphans[ino] = seen
		}
		if oldest <= seen {
			again = true
			continue
		}
		delete(t.orphans, ino)
		t.reclaiming[ino] = struct{}{}
		claimed = append(claimed, ino)
	}
	return claimed, again
}

// ForgetOrphan forgets that an inode was seen as an orphan, because it has been linked or freed.
func (t *Table) ForgetOrphan(ino dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.orphans, ino)
	delete(t.kept, ino)
}

// IsReclaiming reports whether an inode is being reclaimed.
func (t *Table) IsReclaiming(ino dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, dying := t.reclaiming[ino]
	return dying
}

// ReleaseOrphans removes the marks of ClaimOrphans, after the inodes were freed or could not be.
func (t *Table) ReleaseOrphans(inodes []dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ino := range inodes {
		delete(t.reclaiming, ino)
	}
}
