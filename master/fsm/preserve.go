package fsm

import (
	"bytes"
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Before a command first changes an i/, d/, x/ or c/ key whose value a snapshot contains, the
// setters of txn copy that value to a v/ key (docs/design/snapshots.md). No operation knows about
// that, and the copies count towards the bounds of the commands that work in steps.

// hasSnapshots reports whether any snapshot existed when the command began.
func (t *txn) hasSnapshots() bool { return t.snapshots.GetSnapshots() > 0 }

// since returns the index with which the command dates the values that it writes. While there are
// no snapshots that is 0, which takes no space and is just as old for every later snapshot.
func (t *txn) since() dfs.Index {
	if t.hasSnapshots() {
		return t.index
	}
	return 0
}

// setPreserving changes a d/, x/ or c/ key.
func (t *txn) setPreserving(key []byte, value any) {
	if t.hasSnapshots() {
		key = bytes.Clone(key) // it may be in t.buf
		if _, changed := t.dirty.get(key); !changed && (key[0] == schema.KindXattr || schema.Record[any](t.stored, key) != nil) {
			t.preserve(key)
		}
	}
	t.dirty.set(key, value)
}

// beforeInodeChange runs before an inode is set to n, or deleted if n is nil. A change that keeps
// the version is not preserved: it concerns access times, delegations, fences, locks or sums.
func (t *txn) beforeInodeChange(id dfs.InodeID, n *namespace.Inode) {
	key := schema.AppendInodeKey(nil, id)
	was := schema.Record[*namespace.Inode](t.load, key)
	if was == nil {
		return
	}
	if t.hasSnapshots() && uint64(was.Version) <= t.snapshots.GetNewest() && (n == nil || n.Version != was.Version) {
		t.preserve(key)
	}
	switch {
	case !was.IsDir():
	case n == nil:
		t.keepSettings(id)
		t.forgetSnapshotDir(id)
	case n.Parent != was.Parent:
		dirs := snapshotDirsIn(t.dirSnapshots(id))
		t.addSnapshotDirs(was.Parent, -dirs)
		t.addSnapshotDirs(n.Parent, dirs)
	}
}

// heldValue returns the stored value of a key, its date, and the snapshots that contain it.
func (r *reader) heldValue(key []byte) (value []byte, since dfs.Index, h holders) {
	value, ok, err := r.kv.Get(key)
	if ok {
		since, err = schema.SinceOf(key, value)
	}
	if err != nil {
		_ = r.fail(err)
	}
	if err != nil || !ok {
		return nil, 0, nil
	}
	return value, since, r.holdersSince(schema.InodeOfKey(key), since)
}

// preserve copies the stored value of a key if a snapshot contains it. The chunk that a c/ value
// names gets a pin.
func (t *txn) preserve(key []byte) {
	value, since, h := t.heldValue(key)
	oldKey := schema.AppendOldKey(nil, key, t.index)
	if _, done := t.dirty.get(oldKey); done || len(h) == 0 {
		return
	}
	old := &dfsv1.OldValue{Value: value, Since: uint64(since), References: uint32(len(h)), Bytes: t.dataOf(key)}
	for _, s := range h {
		t.addReference(s.Last, oldKey, s.First, old.GetBytes())
		if key[0] == schema.KindFile {
			old.Pin = max(old.GetPin(), uint64(s.Last))
		}
	}
	t.dirty.set(oldKey, old)
	if key[0] != schema.KindFile {
		return
	}
	id := dfs.ChunkID(schema.Record[schema.FileChunk](t.stored, key))
	if r, ok, _ := t.Chunk(id); ok {
		r.Pin(dfs.Index(old.GetPin()))
		t.SetChunk(id, r)
	}
}

// dataOf returns how many bytes of file data the stored value of a key stands for.
func (t *txn) dataOf(key []byte) int64 {
	n := schema.Record[*namespace.Inode](t.stored, schema.AppendInodeKey(nil, schema.InodeOfKey(key)))
	switch key[0] {
	case schema.KindInode:
		return int64(len(n.Inline))
	case schema.KindFile:
		index := int64(binary.BigEndian.Uint64(key[schema.PrefixLen+8:]))
		return min(max(0, n.Length-index<<n.ChunkSizeLog2), n.ChunkSize())
	}
	return 0
}

// addReference makes a snapshot the newest of its directory that needs an old value.
func (t *txn) addReference(index dfs.Index, oldKey []byte, first dfs.Index, bytes int64) {
	t.dirty.set(schema.AppendReferenceKey(nil, index, oldKey), &dfsv1.OldValueReference{First: uint64(first)})
	if bytes > 0 {
		s := proto.CloneOf(t.snapshot(index).SnapshotRecord)
		s.RetainedBytes += bytes
		t.dirty.set(schema.AppendSnapshotKey(nil, index), s)
	}
}

// keepChunk pins the chunk at an index of a file if a snapshot holds it, so that it may be changed.
// The caller must give the chunk a new version.
func (t *txn) keepChunk(inode dfs.InodeID, index int64, id dfs.ChunkID) {
	if t.hasSnapshots() {
		t.SetFileChunk(inode, index, id)
	}
}

// keepTruncated calls keepChunk if the command has ordered a truncation of the chunk at an index.
func (t *txn) keepTruncated(inode dfs.InodeID, index int64) {
	if !t.hasSnapshots() {
		return
	}
	id, ok, _ := t.FileChunk(inode, index)
	if r, _, _ := t.Chunk(id); ok && r.TruncateVersion == dfs.Version(t.index) {
		t.keepChunk(inode, index, id)
	}
}

// noteOwnerless runs before a chunk's record is stored without an owner.
func (t *txn) noteOwnerless(id dfs.ChunkID, r *chunks.Record) {
	was, _, _ := t.Chunk(id)
	if was.Inode == 0 {
		return
	}
	t.ownerless = append(t.ownerless, id)
	if was.Replication > min(r.Replication, dfs.DefaultReplication) { // a higher factor is capped from now on
		t.lowered = append(t.lowered, id)
	}
}

// Held reports whether a lease on a chunk must be read-only. A KeepCommand makes it false, unless
// the chunk is ownerless. Without snapshots, it costs one lookup in the cache.
//
// A chunk is held while it is being coded, so that a write abandons the encode first.
//
// A chunk also counts as held if its version is older than a deleted snapshot. A restore from a
// backup can bring that snapshot back, and writes under the old version would then appear in it.
func (r *reader) Held(rec *chunks.Record) (bool, error) {
	totals := r.snapshotTotals()
	if rec.Inode == 0 || rec.Encoding != 0 || uint64(rec.Version) < totals.GetNewestDeleted() {
		return true, r.err
	}
	if totals.GetSnapshots() == 0 {
		return false, r.err
	}
	_, _, h := r.heldValue(schema.AppendFileKey(nil, rec.Inode, rec.Index))
	return len(h) > 0, r.err
}

// inSnapshot reports whether a snapshot may have a chunk. The transaction keeps any error.
func (t *txn) inSnapshot(id dfs.ChunkID) bool {
	if !t.hasSnapshots() {
		return false
	}
	rec, _, _ := t.Chunk(id)
	held, _ := t.Held(&rec)
	return held || len(rec.Pins) > 0
}

// Preserve does for a restore what the setters do for a command with an index that changes some
// chunks and inodes of a backup. state is the part of the backup that concerns them, and at is its
// index. Preserve stores nothing, and returns the decoded new values by key.
func Preserve(state schema.Store, at, index dfs.Index, changed []schema.ChangedChunk, inodes []dfs.InodeID) (map[string]any, error) {
	t := &txn{reader: reader{kv: state, at: at, dirty: &changes{pos: map[string]int{}}}, index: index}
	t.snapshots = t.snapshotTotals()
	for _, c := range changed {
		_, _, h := t.heldValue(schema.AppendFileKey(nil, c.At.Inode, c.At.Index))
		written := slices.ContainsFunc(h, func(s namespace.SnapshotRange) bool { return s.Last < c.Written })
		if c.Dropped || written {
			t.keepChunk(c.At.Inode, c.At.Index, c.ID)
		}
	}
	for _, id := range inodes {
		t.preserve(schema.AppendInodeKey(nil, id))
	}
	values := map[string]any{}
	for _, c := range t.dirty.list {
		values[c.key] = c.value
	}
	return values, t.err
}
