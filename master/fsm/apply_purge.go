package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A deleted snapshot's w/ keys are worked off in steps, like the contents of an orphan. No command
// adds keys to a deleted snapshot, so each step resumes after the last key of the previous one.

// purgeStep is a running PurgeCommand.
type purgeStep struct {
	op
	limit   int           // how many keys it may change
	changed []dfs.ChunkID // the chunks whose pins it has changed; may repeat
}

// purge releases the old values of deleted snapshots until it reaches the command's limit. It takes
// the oldest snapshot first. Once none is left, it reviews the replication factors (pinfactors.go).
func (o op) purge(r *dfsv1.PurgeCommand) (*dfsv1.Result, error) {
	p := purgeStep{op: o, limit: min(max(int(r.GetLimit()), 1), maxReclaimKeys)}
	var inner error
	err := o.t.scanSnapshots(schema.KindDeleted, 0, func(s Snapshot) bool {
		inner = p.purgeSnapshot(s)
		return inner == nil && !p.full()
	})
	if err := cmp.Or(err, inner); err != nil {
		return nil, err
	}
	if o.t.snapshots.GetDeleting() == 0 { // the review's scans would not see what this command has purged
		if err := p.reviewFactors(); err != nil {
			return nil, err
		}
	}
	res := &dfsv1.Result{More: NeedsPurge(o.t.snapshotTotals())}
	slices.Sort(p.changed)
	for _, id := range slices.Compact(p.changed) {
		if rec, ok, _ := o.t.Chunk(id); ok {
			res.Chunks = append(res.Chunks, ConfigOf(id, &rec))
		}
	}
	return res, nil
}

// NeedsPurge reports whether a PurgeCommand has work to do.
func NeedsPurge(totals *dfsv1.SnapshotTotals) bool {
	return totals.GetDeleting() > 0 || len(totals.GetReviewAfter()) > 0
}

func (p *purgeStep) full() bool {
	return len(p.t.dirty.list) >= p.limit || p.t.dirty.bytes >= maxReclaimBytes
}

// purgeSnapshot works off a deleted snapshot's w/ keys, and deletes its record after the last.
func (p *purgeStep) purgeSnapshot(s Snapshot) (err error) {
	t, rest, done := p.t, proto.CloneOf(s.SnapshotRecord), true
	t.references(s.Index, s.GetPurged(), func(oldKey []byte, first dfs.Index) bool {
		if done = !p.full(); !done {
			return false
		}
		rest.Purged = bytes.Clone(oldKey)
		old := schema.Record[*dfsv1.OldValue](t.load, oldKey)
		if old == nil {
			err = dfserr.Errorf(dfserr.ErrCorrupt, "snapshot %d needs the old value %q, which does not exist", s.Index, oldKey)
			return false
		}
		rest.RetainedBytes -= old.GetBytes()
		t.dirty.set(schema.AppendReferenceKey(nil, s.Index, oldKey), nil)
		if heir := t.previous(s.Dir(), first, s.Index); heir != 0 {
			t.addReference(heir, oldKey, first, old.GetBytes())
		} else {
			err = p.release(oldKey, old)
		}
		return err == nil
	})
	if !done {
		t.dirty.set(schema.AppendDeletedKey(nil, s.Index), rest)
		return err
	}
	t.dirty.set(schema.AppendDeletedKey(nil, s.Index), nil)
	t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) { totals.Deleting-- })
	return err
}

// release drops one reference to an old value. The value and its pin go with the last.
func (p *purgeStep) release(oldKey []byte, old *dfsv1.OldValue) error {
	if old.GetReferences() > 1 {
		old = proto.CloneOf(old)
		old.References--
		p.t.dirty.set(oldKey, old)
		return nil
	}
	p.t.dirty.set(oldKey, nil)
	if old.GetPin() == 0 {
		return nil
	}
	key, _ := schema.SplitOldKey(oldKey)
	id, err := schema.PinnedChunk(key, old)
	if err != nil || p.t.unpinGivenUp(id) {
		return err
	}
	p.changed = append(p.changed, id)
	return chunks.Unpin(p.t, p.chunkEnv(), id, dfs.Index(old.GetPin()))
}
