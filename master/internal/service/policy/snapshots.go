package policy

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/state/retained"
)

// A stripe that only snapshots have must not keep a cluster from shrinking. It therefore follows
// the policy of the directory in which its file was, if that has a narrower code or none. Nothing
// else changes, so the policies of several snapshots cannot undo each other's work.

// keptChunk is what the workers must know of a chunk that no file has.
type keptChunk struct {
	dir  dfs.InodeID      // the live directory whose policy it follows
	file *namespace.Inode // as in the snapshot
}

// snapshotsAround returns the snapshots that may have files of a directory's tree. The newest comes
// first, because the chunks of one that is deleted during the pass go to an older one.
func snapshotsAround(v *fsm.View, dir dfs.InodeID) []fsm.Snapshot {
	all, _ := retained.Lists(v.Records()) // the view keeps all errors
	slices.Reverse(all)
	return slices.DeleteFunc(all, func(s fsm.Snapshot) bool {
		above, _ := v.IsBelow(dir, s.Dir())
		below, _ := v.IsBelow(s.Dir(), dir)
		return !above && !below
	})
}

// readKept goes on with the chunks that the first of the remaining snapshots keeps.
func (p *page) readKept() error {
	kept, err := retained.KeptChunks(p.v.Records(), p.snapshots[0], p.keptAfter, pageItems)
	if p.left -= len(kept); len(kept) == pageItems {
		p.keptAfter = kept[len(kept)-1].Cursor
	} else {
		p.snapshots, p.keptAfter = p.snapshots[1:], nil
	}
	for i := 0; i < len(kept) && err == nil; i++ {
		err = p.countKept(&kept[i])
	}
	return err
}

// countKept counts and queues a chunk of a snapshot if the tree's policy should change it. The
// chunk counts as a file of its own.
func (p *page) countKept(k *retained.KeptChunk) error {
	r, ok, err := p.v.Chunk(k.Chunk)
	_, begun := p.work.kept.Load(k.Chunk)
	if !ok || k.Last == 0 || r.Inode != 0 || !narrows(p.policy, &r) || r.Coded == nil && !begun {
		return err
	}
	c, err := originOf(p.v, k)
	if err != nil || c.dir == 0 {
		return err
	}
	policy, err := p.v.PolicyAt(c.dir)
	if below, belowErr := p.v.IsBelow(c.dir, p.top); !below || policy.Dir != p.policy.Dir {
		return cmp.Or(err, belowErr)
	}
	s := &subject{k.Chunk, &r, c.file}
	if r.Coded != nil { // the snapshot may not have recorded its length
		c.file.Length = r.Index*c.file.ChunkSize() + r.Coded.Length
	}
	why, step := p.judge.form(s, done)
	if step != leave {
		p.work.kept.LoadOrStore(k.Chunk, c)
		if !p.work.converting.add(p.top, k.Chunk) && !begun {
			p.work.kept.Delete(k.Chunk)
		}
	}
	p.file = &position{path: dfs.SnapshotDir}
	p.add(why, s.length())
	p.endFile(&namespace.Inode{})
	return nil
}

// narrows reports whether a policy has fewer fragments than a chunk's stripe. For a chunk that has
// been decoded already, it reports whether the policy has a code.
func narrows(p fsm.Policy, r *chunks.Record) bool {
	if r.Coded == nil {
		return p.Code() != dfs.Code{}
	}
	return p.Dir != 0 && p.Code().Fragments() < r.Coded.Code.Fragments()
}

// originOf finds a chunk's file in its snapshot, and the nearest directory above it that still
// exists. That is 0 if the snapshot does not have the file.
func originOf(v *fsm.View, k *retained.KeptChunk) (keptChunk, error) {
	past, err := v.AsOf(k.Last)
	if err != nil {
		return keptChunk{}, err
	}
	file, _, err := past.Inode(k.Inode)
	c := keptChunk{file.Home, &file}
	for c.dir != 0 && err == nil {
		n, exists, liveErr := v.Inode(c.dir)
		if exists || liveErr != nil {
			return c, liveErr
		}
		n, _, err = past.Inode(c.dir)
		c.dir = n.Parent
	}
	return c, err
}

// decideKept is decide for a chunk that no file has.
func (w *workers) decideKept(v *fsm.View, id dfs.ChunkID, r *chunks.Record) (*judge, *subject, action) {
	found, _ := w.kept.Load(id)
	k, ok := found.(keptChunk)
	if !ok {
		return nil, nil, leave
	}
	p, err := v.PolicyAt(k.dir)
	if err != nil || !narrows(p, r) {
		w.kept.Delete(id)
		return nil, nil, leave
	}
	j, c := &judge{Policy: p, now: w.meta.Now(), storage: w.storage, setbacks: &w.setbacks}, &subject{id, r, k.file}
	_, step := j.form(c, done)
	return j, c, step
}
