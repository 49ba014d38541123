package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A held chunk has the replication factor that its snapshots show, because a change of the factor
// pins it first (docs/design/snapshots.md). That was not so below levelPinFactors. After the
// upgrade, PurgeCommands therefore review the chunks, and take the factors from the files' old
// inodes. They pin the held chunks whose factor has changed, and then correct the pins. In that
// order they also find each pin that another command copies from a record not yet reviewed.

// setReplication copies a file's factor to its chunks, and reports whether more remain.
func (o op) setReplication(f *chunks.File) (more bool, err error) {
	return chunks.SetReplication(o.t, o.chunkEnv(), f, func(index int64, id dfs.ChunkID) bool {
		if !o.t.rules.pinFactors || !o.t.hasSnapshots() {
			return true
		}
		if o.t.dirty.bytes >= maxReclaimBytes {
			return false
		}
		if _, _, h := o.t.heldValue(schema.AppendFileKey(nil, f.Inode, index)); len(h) > 0 {
			o.pin(f.Inode, index, id)
		}
		return true
	})
}

// pin pins a held chunk, and gives it the new version that tells its replicas.
func (o op) pin(inode dfs.InodeID, index int64, id dfs.ChunkID) {
	o.t.keepChunk(inode, index, id)
	_, _ = chunks.Renew(o.t, o.chunkEnv(), id) // fail has kept any error, which stops the replica
}

// The prefixes that the review reads, in its order.
var (
	presentChunks = []byte{schema.KindFile, '/'}
	oldChunks     = []byte{schema.KindOld, '/', schema.KindFile, '/'}
)

// beginReview runs when the level reaches levelPinFactors.
func (t *txn) beginReview() {
	if t.hasSnapshots() {
		t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) { totals.ReviewAfter = presentChunks })
	}
}

// factorSince is the factor that a file had from one index until another.
type factorSince struct {
	since, until dfs.Index
	factor       uint32
}

// review is the part of a PurgeCommand that continues the review.
type review struct {
	*purgeStep
	read    int           // the values read so far
	inode   dfs.InodeID   // the file that history describes
	history []factorSince // those of its inodes that snapshots may contain
}

// reviewFactors continues the review until it reaches the command's limit.
func (p *purgeStep) reviewFactors() error {
	after := p.t.snapshotTotals().GetReviewAfter()
	if len(after) == 0 {
		return nil
	}
	prefix, next := presentChunks, oldChunks
	if bytes.HasPrefix(after, oldChunks) {
		prefix, next = oldChunks, nil
	}
	r := review{purgeStep: p}
	var inner error
	err := p.t.scan(prefix, after[len(prefix):], func(suffix []byte, value any) bool {
		key := slices.Concat(prefix, suffix)
		if old, ok := value.(*dfsv1.OldValue); ok {
			inner = r.correctPin(key, old)
		} else {
			r.pinIfChanged(key, dfs.ChunkID(value.(schema.FileChunk)))
		}
		if r.read++; r.read >= p.limit || p.full() {
			next = key
			return false
		}
		return inner == nil
	})
	p.t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) { totals.ReviewAfter = next })
	return cmp.Or(err, inner)
}

// pinIfChanged pins the chunk under a c/ key if a snapshot that holds it shows another factor.
func (r *review) pinIfChanged(key []byte, id dfs.ChunkID) {
	_, since, h := r.t.heldValue(key)
	if len(h) == 0 {
		return
	}
	rec, _, _ := r.t.Chunk(id)
	differs := func(n uint32) bool { return n != rec.Replication }
	if slices.ContainsFunc(r.factors(schema.InodeOfKey(key), since, dfs.Index(r.t.snapshots.GetNewest())), differs) {
		r.pin(schema.InodeOfKey(key), int64(binary.BigEndian.Uint64(key[schema.PrefixLen+8:])), id)
		r.changed = append(r.changed, id)
	}
}

// correctPin gives the pin of an old c/ value the highest factor that its snapshots show.
func (r *review) correctPin(oldKey []byte, old *dfsv1.OldValue) error {
	key, _ := schema.SplitOldKey(oldKey)
	id, err := schema.PinnedChunk(key, old)
	pin := dfs.Index(old.GetPin())
	factors := r.factors(schema.InodeOfKey(key), dfs.Index(old.GetSince()), pin)
	if rec, ok, _ := r.t.Chunk(id); ok && len(factors) > 0 && rec.SetPinReplication(pin, slices.Max(factors)) {
		r.t.SetChunk(id, rec)
		r.changed = append(r.changed, id)
	}
	return err
}

// factors returns the factors that a file had in the snapshots from one index up to another.
func (r *review) factors(inode dfs.InodeID, first, last dfs.Index) (factors []uint32) {
	if inode != r.inode {
		r.readHistory(inode)
	}
	for _, h := range r.history {
		if h.since <= last && h.until > first {
			factors = append(factors, h.factor)
		}
	}
	return factors
}

func (r *review) readHistory(inode dfs.InodeID) {
	r.inode, r.history = inode, nil
	key := schema.AppendInodeKey(nil, inode)
	if n := schema.Record[*namespace.Inode](r.t.stored, key); n != nil && n.Nlink > 0 && len(r.t.holdersSince(inode, n.Version)) > 0 {
		r.history = append(r.history, factorSince{n.Version, r.t.index, n.Replication})
	}
	first := schema.AppendOldKey(nil, key, 0)
	_ = r.t.scan(first[:len(first)-8], nil, func(until []byte, value any) bool {
		old := value.(*dfsv1.OldValue)
		v, err := schema.Decode(key, old.GetValue())
		if err != nil {
			_ = r.t.fail(err)
			return false
		}
		if n := v.(*namespace.Inode); n.Nlink > 0 {
			r.history = append(r.history, factorSince{dfs.Index(old.GetSince()), dfs.Index(binary.BigEndian.Uint64(until)), n.Replication})
		}
		r.read++
		return true
	})
}
