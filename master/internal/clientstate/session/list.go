package session

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/meter"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file describes the sessions and their handles to administrators.

// SetStatus records the address of a session's keep-alive stream, and what the client says of
// itself. It drops a status that is not valid.
func (t *Table) SetStatus(id dfs.SessionID, address string, status *dfsv1.ClientStatus) {
	status = meter.CleanStatus(status)
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sessions[id]; s != nil {
		s.address, s.status = address, status
	}
}

// List describes up to limit sessions above after, as far as the table knows them, in ascending
// order.
func (t *Table) List(after dfs.SessionID, limit int) (list []*dfsv1.ListClientsReply_Session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range lowestKeys(t.sessions, after, limit) {
		s := t.sessions[id]
		list = append(list, &dfsv1.ListClientsReply_Session{
			Id: uint64(id), Address: s.address, Status: s.status, OpenFiles: int64(len(s.opens)),
			SilentMs: max(0, t.ttl-time.Until(s.deadline)).Milliseconds(),
		})
	}
	return list
}

// OpenInodes returns the lowest open and the lowest kept inodes above after, up to limit of each.
func (t *Table) OpenInodes(after dfs.InodeID, limit int) []dfs.InodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append(lowestKeys(t.inodes, after, limit), lowestKeys(t.kept, after, limit)...)
}

// HandlesBetween returns the handles on the inodes from first to last, in no order.
func (t *Table) HandlesBetween(first, last dfs.InodeID) map[dfs.InodeID][]*dfsv1.ListOpenFilesReply_Handles {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := map[dfs.InodeID][]*dfsv1.ListOpenFilesReply_Handles{}
	for id, s := range t.sessions {
		mayWrite := map[dfs.InodeID]bool{}
		for _, h := range s.named.byName {
			if h.mayWrite && !h.ended && len(h.opens) > 0 {
				mayWrite[h.opens[0].inode] = true
			}
		}
		for ino, h := range s.opens {
			if first <= ino && ino <= last {
				found[ino] = append(found[ino], &dfsv1.ListOpenFilesReply_Handles{
					Session: uint64(id), Count: int64(h.readers + h.writers), Writes: h.writers > 0 || mayWrite[ino],
					Unsure: h.announced > 0 && h.writers > 0,
				})
			}
		}
	}
	return found
}

// lowestKeys returns the lowest keys above after, up to limit and in ascending order. It sorts only
// few keys of a large map.
func lowestKeys[K cmp.Ordered, V any](m map[K]V, after K, limit int) []K {
	var keys []K
	var bound *K // no higher key can be among the lowest
	for k := range m {
		if k <= after || bound != nil && k > *bound {
			continue
		}
		if keys = append(keys, k); len(keys) == 2*limit {
			slices.Sort(keys)
			keys, bound = keys[:limit], new(keys[limit-1])
		}
	}
	slices.Sort(keys)
	return keys[:min(len(keys), limit)]
}
