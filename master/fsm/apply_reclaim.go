package fsm

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// Orphans are deleted in steps. Each step is one command, which the leader sizes by the duration of
// the previous one, so that other commands wait only briefly.
//
// A step resumes at the position stored in the orphan's record. Deleted keys leave tombstones in
// the store, and skipping a directory's tombstones in every step would make the removal of a large
// directory quadratic. Files that no client can have open are deleted together with their names.
// All others become orphans first.

// reclaim deletes orphans until it reaches the command's limit. It skips inodes that are not, or no
// longer, orphans.
func (o op) reclaim(r *dfsv1.ReclaimCommand) (*dfsv1.Result, error) {
	if len(r.GetInodes()) > maxItems {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "reclaim %d inodes, the limit is %d", len(r.GetInodes()), maxItems)
	}
	if !o.t.rules.resumeReclaim {
		return o.reclaimFromStart(r)
	}
	s := reclaimStep{op: o, limit: min(max(int(r.GetLimit()), 1), maxReclaimKeys), below: make(map[dfs.InodeID]struct{}, len(r.GetBelow()))}
	for _, number := range r.GetBelow() {
		s.below[dfs.InodeID(number)] = struct{}{}
	}
	for _, number := range r.GetInodes() {
		s.queue = append(s.queue, dfs.InodeID(number))
	}
	res := &dfsv1.Result{}
	for i := 0; i < len(s.queue); i++ {
		if s.full(nil) && i > 0 {
			res.More = true
			break
		}
		orphan, ok, err := o.t.Orphan(s.queue[i])
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		done, err := s.reclaimOrphan(s.queue[i], orphan)
		if err != nil {
			return nil, err
		}
		res.More = res.More || !done
	}
	return res, nil
}

// reclaimStep is a running ReclaimCommand.
type reclaimStep struct {
	op
	limit int                      // how many keys it may change
	below map[dfs.InodeID]struct{} // inodes below the orphans that no client has open
	queue []dfs.InodeID            // orphans to delete, including those that this command creates
}

// keysLeft returns how many more keys the command may change.
func (s *reclaimStep) keysLeft() int { return s.limit - len(s.t.dirty.list) }

// full reports whether the command has reached its limits.
func (s *reclaimStep) full(*namespace.Inode) bool {
	return s.keysLeft() <= 0 || s.t.dirty.bytes >= maxReclaimBytes
}

// reclaimOrphan deletes an orphan or part of its contents, and reports whether the orphan is gone.
func (s *reclaimStep) reclaimOrphan(id dfs.InodeID, orphan namespace.Orphan) (bool, error) {
	n, err := namespace.Get(s.t, id)
	if err != nil {
		return false, err
	}
	switch {
	case n.IsDir() && n.Entries > 0:
		done, err := namespace.ReclaimEntries(s.t, s.env, id, namespace.Reclaim{
			After: orphan.NamesGone, Limit: max(1, s.keysLeft()), Full: s.full, Drop: s.drop,
		})
		if err != nil {
			return false, err
		}
		if !done.Empty {
			orphan.NamesGone = done.Last
			s.t.SetOrphan(id, orphan)
			return false, nil
		}
	case n.IsRegular() && n.Chunks > 0:
		keys := keysOfChunk
		if s.t.rules.serverIndex {
			keys += dfs.MaxReplication
		}
		if s.t.hasStripes() {
			keys += keysOfStripe
		}
		_, next, err := chunks.Reclaim(s.t, s.chunkEnv(), id, orphan.ChunksGone, max(1, s.keysLeft()/keys))
		if err != nil {
			return false, err
		}
		if next >= 0 {
			orphan.ChunksGone = next
			s.t.SetOrphan(id, orphan)
			return false, nil
		}
	}
	if int(n.Xattrs) > max(1, s.keysLeft()) {
		if n, err = namespace.Get(s.t, id); err != nil {
			return false, err
		}
		if _, _, err := namespace.DropXattrs(s.t, id, &n, max(1, s.keysLeft())); err != nil {
			return false, err
		}
		orphan.ChunksGone = max(orphan.ChunksGone, n.Chunks, 1)
		s.t.SetOrphan(id, orphan)
		n.Chunks, n.Holes, n.TailOpen, n.DelegatedTo, n.DelegationIndex = 0, 0, false, 0, 0
		s.t.SetInode(id, n)
		return false, nil
	}
	if err := locks.Drop(s.t, id); err != nil {
		return false, err
	}
	_, err = namespace.Drop(s.t, id)
	return err == nil, err
}

// drop deletes an inode that has just lost its last name, if no client has it open and it has no
// entries, chunks or xattrs. If it has, drop queues it for this command to delete as far as the
// limits allow.
func (s *reclaimStep) drop(id dfs.InodeID, n *namespace.Inode) (bool, error) {
	if _, ok := s.below[id]; !ok {
		return false, nil
	}
	if n.Entries > 0 || n.Chunks > 0 || n.Xattrs > 0 {
		s.queue = append(s.queue, id)
		return false, nil
	}
	if err := locks.Drop(s.t, id); err != nil {
		return false, err
	}
	return true, namespace.Delete(s.t, id, n)
}

// reclaimFromStart is reclaim at apply level 0. It starts at the first name and chunk of each
// orphan, and every inode that loses its name becomes an orphan.
func (o op) reclaimFromStart(r *dfsv1.ReclaimCommand) (*dfsv1.Result, error) {
	left := int(min(r.GetLimit(), chunks.MaxPerCommand))
	if left == 0 {
		left = defaultReclaim
	}
	res := &dfsv1.Result{}
	for _, number := range r.GetInodes() {
		if left <= 0 || o.t.dirty.bytes >= maxReclaimBytes {
			res.More = true
			break
		}
		id := dfs.InodeID(number)
		if _, ok, err := o.t.Orphan(id); err != nil {
			return nil, err
		} else if !ok {
			continue
		}
		used, done, err := o.reclaimOne(id, left)
		if err != nil {
			return nil, err
		}
		left -= used
		res.More = res.More || !done
	}
	return res, nil
}

// reclaimOne deletes an orphan or part of its contents: up to limit values, and about as many bytes
// as the command may still write. It returns how many values it processed, and whether the orphan
// is gone.
func (o op) reclaimOne(id dfs.InodeID, limit int) (int, bool, error) {
	n, err := namespace.Get(o.t, id)
	if err != nil {
		return 0, false, err
	}
	used, empty := 0, true
	budget := maxReclaimBytes - o.t.dirty.bytes
	switch {
	case n.IsDir() && n.Entries > 0:
		var done namespace.Reclaimed
		done, err = namespace.ReclaimEntries(o.t, o.env, id, namespace.Reclaim{Limit: min(limit, maxReclaimNames), Full: func(n *namespace.Inode) bool {
			budget -= reclaimedName + int64(len(n.Inline)+len(n.Target))
			return budget < 0
		}})
		used, empty = done.Names, done.Empty
	case n.IsRegular() && n.Chunks > 0:
		var next int64
		used, next, err = chunks.Reclaim(o.t, o.chunkEnv(), id, 0, min(limit, 1+int(budget/reclaimedChunk)))
		empty = next < 0
	}
	if err != nil || !empty {
		return used, false, err
	}
	if n.Xattrs > 0 && o.t.dirty.bytes > 0 && o.t.dirty.bytes+reclaimedXattr*int64(n.Xattrs) > maxReclaimBytes {
		return limit, false, nil // leave the rest to a command of its own
	}
	if err := locks.Drop(o.t, id); err != nil {
		return used, false, err
	}
	dropped, err := namespace.Drop(o.t, id)
	return used + dropped, err == nil, err
}
