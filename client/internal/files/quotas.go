package files

import (
	"slices"
	"sync"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Far from a quota, each file's limit covers all the free space, and the leader sees no growth
// within a chunk. Many open files could therefore each take the same space. This file adds up their
// growth, so that the client has their lengths recorded before they exceed the quota together.

// maxOthers is how many lengths of other files one call has recorded.
const maxOthers = 1024

// quotas accounts for the client's open files below limits on space. Its lock follows inode.mu.
type quotas struct {
	mu    sync.Mutex
	byDir map[dfs.InodeID]*quota // guarded by mu; each has a file
}

// quota is the account of one directory. quotas.mu guards it.
type quota struct {
	dir    dfs.InodeID
	left   int64 // what the leader last called free, less the growth that it had not seen
	unseen int64 // the sum of the files' unseen space
	files  map[*share]struct{}
}

// share is one file's part of a quota. quotas.mu guards it.
type share struct {
	quota    *quota // nil if no quota limits the file
	id       dfs.InodeID
	copies   int64
	recorded int64 // the length that the leader knows
	reach    int64 // the length that admitted writes give the file
}

// unseen returns the space that the leader has not seen, beyond the step that any file may take.
func (s *share) unseen() int64 { return max(0, s.reach-s.recorded-dfs.WriteStep) * s.copies }

// set changes the lengths of a file that has a quota.
func (s *share) set(recorded, reach int64) {
	s.quota.unseen -= s.unseen()
	s.recorded, s.reach = recorded, reach
	s.quota.unseen += s.unseen()
}

// learn stores what a reply says about a file that reaches a length. w is nil if no quota limits
// the file, or if it is closed.
func (all *quotas) learn(s *share, id dfs.InodeID, w *dfsv1.WriteLimit, reach int64) {
	if w == nil && s.id == 0 { // most files; only this method, under inode.mu, writes s.id
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if q := s.quota; q != nil {
		s.set(0, 0)
		if delete(q.files, s); len(q.files) == 0 {
			delete(all.byDir, q.dir)
		}
	}
	if *s = (share{}); w == nil {
		return
	}
	dir := dfs.InodeID(w.GetDirectory())
	q := all.byDir[dir]
	if q == nil {
		q = &quota{dir: dir, files: map[*share]struct{}{}}
		all.byDir[dir] = q
	}
	q.files[s] = struct{}{}
	s.quota, s.id, s.copies = q, id, w.GetCopies()
	s.set(w.GetLength(), reach)
	q.left = w.GetSpaceLeft() - q.unseen
}

// grow accounts for a write that ends at an offset, and reports true. It refuses the write if
// other files may have taken the space, unless the leader has just agreed to it.
func (all *quotas) grow(s *share, end int64, agreed bool) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	q, space := s.quota, (end-s.reach)*s.copies
	if q == nil || space <= 0 {
		return true
	}
	if !agreed && space > q.left && (q.unseen > 0 || end > s.recorded+dfs.WriteStep) {
		return false
	}
	q.left -= space
	s.set(s.recorded, end)
	return true
}

// shrink accounts for a truncation, which the leader has recorded.
func (all *quotas) shrink(s *share, size int64) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s.quota != nil {
		s.set(size, size)
	}
}

// others returns the other files of a file's quota that have unseen space, apart from some. The
// caller calls seen once the leader has recorded their lengths.
func (all *quotas) others(s *share, except []dfs.InodeID) (ids []dfs.InodeID, seen func()) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s.quota == nil || s.quota.unseen == s.unseen() {
		return nil, func() {}
	}
	reached := map[*share]int64{}
	for other := range s.quota.files {
		if other != s && other.unseen() > 0 && len(ids) < maxOthers && !slices.Contains(except, other.id) {
			ids, reached[other] = append(ids, other.id), other.reach
		}
	}
	return ids, func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		for other, reach := range reached {
			if other.quota != nil {
				other.set(max(other.recorded, min(reach, other.reach)), other.reach)
			}
		}
	}
}
