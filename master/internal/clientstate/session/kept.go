package session

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
)

// A client whose session has expired may only be suspended or cut off. No other client needs its
// unlinked files, so the leader keeps them until the client announces them in its next session.

// TTL returns how long a session lives after its last renewal.
func (t *Table) TTL() time.Duration { return t.ttl }

// OpenIn returns the inodes that a session has open.
func (t *Table) OpenIn(id dfs.SessionID) (inodes []dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		for ino := range s.opens {
			inodes = append(inodes, ino)
		}
	}
	return inodes
}

// Announced reports whether a session has told this leader its handles.
func (t *Table) Announced(id dfs.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, unannounced := t.unannounced[id]
	return !unannounced
}

// Unannounced returns the sessions from earlier terms that have not told this leader their handles.
func (t *Table) Unannounced() []dfs.SessionID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.unannounced))
}

// Kept says for whom an orphan waits.
type Kept struct {
	Clients int       // how many have not returned; it may be too high
	Since   time.Time // when the last of them lost its session
	Machine string    // the host name of that one; "" if it is unknown
}

// MachineOf returns the host name or else the address of a session's client, or "".
func (t *Table) MachineOf(id dfs.SessionID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		return cmp.Or(s.status.GetMachine(), s.address)
	}
	return ""
}

// KeepOrphan makes ClaimOrphans skip an inode until k.Clients more clients have returned for it, or
// until DropKeptOrphans drops it. The clients of several calls add up.
func (t *Table) KeepOrphan(ino dfs.InodeID, k Kept) {
	t.mu.Lock()
	defer t.mu.Unlock()
	clients := k.Clients + t.kept[ino].Clients
	if earlier := t.kept[ino]; earlier.Since.After(k.Since) {
		k = earlier
	}
	k.Clients = clients
	t.kept[ino] = k
}

// returnedLocked counts a client that has come back for an inode.
func (t *Table) returnedLocked(ino dfs.InodeID) {
	k := t.kept[ino]
	if k.Clients--; k.Clients > 0 {
		t.kept[ino] = k
	} else {
		delete(t.kept, ino)
	}
}

// KeptOrphan returns for whom an inode is kept, if it is.
func (t *Table) KeptOrphan(ino dfs.InodeID) (k Kept, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k, ok = t.kept[ino]
	return k, ok
}

// IsOpenOrKept reports whether a session has a handle of an inode, or a silent client may have one.
func (t *Table) IsOpenOrKept(ino dfs.InodeID) bool {
	_, kept := t.KeptOrphan(ino)
	return kept || t.IsOpen(ino)
}

// KeptOrphans returns the number of inodes for which KeepOrphan is in effect.
func (t *Table) KeptOrphans() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.kept)
}

// DropKeptOrphans stops keeping the orphans that have waited for at least age.
func (t *Table) DropKeptOrphans(age time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.kept, func(_ dfs.InodeID, k Kept) bool { return time.Since(k.Since) >= age })
}
