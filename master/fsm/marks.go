package fsm

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A command can make a chunk's record require writes that are only in the chunkservers' memory. It
// then marks the chunk, and the leader accepts a loss only where it finds such a mark
// (docs/design/power-failures.md). The functions here return no errors of reading, because the
// transaction keeps those, and they stop the replica.

// Mark is the mark of an unsynced file. The record is shared, and nil if the file has no mark.
type Mark struct {
	Inode dfs.InodeID
	*dfsv1.UnsyncedFile
}

// Chunk returns the mark of one of the file's chunks, or nil.
func (m Mark) Chunk(id dfs.ChunkID) *dfsv1.UnsyncedChunk {
	if at, ok := m.search(id); ok {
		return m.Chunks[at]
	}
	return nil
}

func (m Mark) search(id dfs.ChunkID) (at int, found bool) {
	return slices.BinarySearchFunc(m.GetChunks(), uint64(id), func(c *dfsv1.UnsyncedChunk, id uint64) int { return cmp.Compare(c.GetChunk(), id) })
}

// Covers reports whether a record is that of a chunk of the file whose logs could lose writes.
func (m Mark) Covers(r *chunks.Record) bool {
	return r.Inode == m.Inode && r.Replicated()
}

// MarkOf returns a file's mark.
func (r *reader) MarkOf(id dfs.InodeID) (Mark, error) {
	record := schema.Record[*dfsv1.UnsyncedFile](r.load, schema.AppendUnsyncedKey(nil, id))
	return Mark{id, record}, r.err
}

// UnsyncedFiles calls fn with each mark.
func (v *View) UnsyncedFiles(fn func(Mark)) error {
	return v.scanIDs([]byte{schema.KindUnsynced, '/'}, 0, func(id uint64, value any) bool {
		fn(Mark{dfs.InodeID(id), value.(*dfsv1.UnsyncedFile)})
		return true
	})
}

// marks returns the marks that have changed.
func (c *changes) marks() (list []Mark) {
	for _, change := range c.list {
		if change.key[0] == schema.KindUnsynced {
			record, _ := change.value.(*dfsv1.UnsyncedFile)
			list = append(list, Mark{schema.InodeOfKey([]byte(change.key)), record})
		}
	}
	return list
}

// A markEdit is a copy of a mark, which a command changes.
type markEdit struct {
	Mark
	t *txn
}

// editMark changes a file's mark, which begins with the given length if it is new. The file has a
// mark afterwards if it is open, is being rewritten, or has a marked chunk.
func (t *txn) editMark(id dfs.InodeID, length int64, open bool, change func(m markEdit)) {
	if !t.rules.marks {
		return
	}
	was, _ := t.MarkOf(id)
	now := proto.CloneOf(was.UnsyncedFile)
	if now == nil {
		now = &dfsv1.UnsyncedFile{Since: uint64(t.index), MinLength: length}
	}
	change(markEdit{Mark{id, now}, t})
	switch needed := open || now.GetRewritten() || len(now.GetChunks()) > 0; {
	case needed && !proto.Equal(was.UnsyncedFile, now):
		t.dirty.set(schema.AppendUnsyncedKey(nil, id), now)
	case !needed && was.UnsyncedFile != nil:
		t.dirty.set(schema.AppendUnsyncedKey(nil, id), nil)
	}
}

// storedChunk returns a chunk's record as it was before the command, or an empty one.
func (t *txn) storedChunk(id dfs.ChunkID) *chunks.Record {
	return cmp.Or(schema.Record[*chunks.Record](t.stored, schema.AppendChunkKey(nil, id)), &chunks.Record{})
}

// add marks a chunk, unless it has a mark. Whatever its record required until now is synced, and so
// is a seed.
func (m markEdit) add(id dfs.ChunkID) *dfsv1.UnsyncedChunk {
	at, ok := m.search(id)
	if !ok {
		was := m.t.storedChunk(id)
		m.Chunks = slices.Insert(m.Chunks, at, &dfsv1.UnsyncedChunk{
			Chunk: uint64(id), RequiredAt: uint64(was.Version), LogSynced: was.Born || len(was.Seed) > 0, SyncedSeq: uint64(was.RequiredSeq),
		})
	}
	return m.Chunks[at]
}

func (m markEdit) remove(id dfs.ChunkID) {
	if at, ok := m.search(id); ok {
		m.Chunks = slices.Delete(m.Chunks, at, at+1)
	}
}

// require makes a chunk's record require a mutation and a length. It marks the chunk if that is
// more than before, or if the command has made the chunk born.
func (m markEdit) require(id dfs.ChunkID, seq dfs.Seq, length int64) {
	r, _, _ := m.t.Chunk(id)
	switch {
	case !m.Covers(&r) || !r.Born && length == 0:
	case seq > r.RequiredSeq || length > r.RequiredLength:
		c := m.add(id)
		c.RequiredAt, c.Accepted = uint64(m.t.index), false
		r.RequiredSeq, r.RequiredLength = max(r.RequiredSeq, seq), max(r.RequiredLength, length)
		m.t.SetChunk(id, r)
	case r.Born && !m.t.storedChunk(id).Born:
		m.add(id)
	}
}

// requireEnd requires the last byte of a file, if writes have made it longer than n says.
func (m markEdit) requireEnd(n *namespace.Inode, f *chunks.File) {
	if f.Length <= n.Length {
		return
	}
	index := (f.Length - 1) >> f.ChunkSizeLog2
	if id, ok, _ := m.t.FileChunk(f.Inode, index); ok {
		m.require(id, 0, f.Length-index<<f.ChunkSizeLog2)
	}
}

// synced records that all replicas of a chunk have synced a mutation. It removes the chunk's mark
// if that covers all that the record requires.
func (m markEdit) synced(id dfs.ChunkID, r *chunks.Record, seq dfs.Seq, length int64) {
	switch c := m.Chunk(id); {
	case c == nil:
	case seq >= r.RequiredSeq && length >= max(r.RequiredLength, c.GetAppended()):
		m.remove(id)
	case seq > 0:
		c.LogSynced, c.SyncedSeq = true, max(c.GetSyncedSeq(), uint64(seq))
	}
}

// endAppends withdraws the evidence on which a loss in one chunk would cut off the later ones.
func (m markEdit) endAppends() {
	m.Appender = 0
	for _, c := range m.Chunks {
		c.Appended = 0
	}
}

// markFile marks a file while its tail is open. A power failure must not undo a new length.
func (o op) markFile(n *namespace.Inode, f *chunks.File) {
	if f.Chunks == 0 {
		return
	}
	o.t.editMark(f.Inode, f.Length, f.TailOpen, func(m markEdit) {
		if f.Length != n.Length || n.Chunks == 0 {
			m.MinLength = f.Length
		}
	})
}

// markTruncated follows the truncation of a file that was n.
func (o op) markTruncated(n *namespace.Inode, f *chunks.File) {
	o.t.editMark(f.Inode, f.Length, f.TailOpen, func(m markEdit) {
		m.endAppends()
		if m.MinLength = f.Length; f.Length == 0 {
			m.Chunks, m.Since = nil, uint64(o.t.index)
			m.Rewritten = m.Rewritten || n.Length > 0
			o.t.forgetLoss(f.Inode, o.t.index)
		}
	})
}

// markAdded follows the creation of a chunk in a file that was n.
func (o op) markAdded(n *namespace.Inode, f *chunks.File, r *dfsv1.AddChunkRequest) {
	o.t.editMark(f.Inode, n.Length, f.TailOpen, func(m markEdit) {
		if n.Chunks == 0 {
			m.MinLength = n.Length
		}
		if m.requireEnd(n, f); m.Appender != uint64(o.env.Session) {
			m.endAppends()
		}
		if r.GetAppended() <= 0 || r.GetIndex() != n.Chunks {
			return
		}
		if before, ok, _ := o.t.FileChunk(f.Inode, n.Chunks-1); ok && uint64(o.t.storedChunk(before).Version) == r.GetAppendedVersion() {
			c := m.add(before)
			m.Appender, c.Appended, c.AppendedAt = uint64(o.env.Session), min(r.GetAppended(), f.ChunkSize()), uint64(o.t.index)
		}
	})
}

// markCommitted follows the recording of the length of a file that was n. r is nil unless a writer
// has sent it.
func (o op) markCommitted(n *namespace.Inode, f *chunks.File, r *dfsv1.CommitLengthRequest) {
	o.t.editMark(f.Inode, n.Length, f.TailOpen, func(m markEdit) {
		m.Appender = 0
		m.requireEnd(n, f)
		if r.GetChunk() != 0 {
			m.require(dfs.ChunkID(r.GetChunk()), 0, 0)
		}
		for _, c := range r.GetCounts() {
			if m.counted(c); c.GetLost() || c.GetRequiredSeq() == math.MaxUint64 {
				o.recordWritersLoss(m, f, dfs.ChunkID(c.GetChunk()))
			}
		}
	})
}

// counted requires the mutation of a writer's count, if chunks.Counted has taken that. The count of
// an earlier version requires nothing, because an activation may have gone on without it.
func (m markEdit) counted(c *dfsv1.HoleCount) {
	id, at := dfs.ChunkID(c.GetChunk()), chunks.Mutation{Version: dfs.Version(c.GetVersion()), Seq: dfs.Seq(c.GetSeq())}
	r, _, _ := m.t.Chunk(id)
	if at != r.Counted || at.Version != r.Version || len(m.Chunks) >= maxMarkedChunks {
		m.require(id, 0, 0)
		return
	}
	m.require(id, at.Seq, c.GetChunkLength())
	r, _, _ = m.t.Chunk(id)
	m.synced(id, &r, min(dfs.Seq(c.GetSyncedSeq()), at.Seq), c.GetChunkLength())
}

// markActivated marks a chunk that an activation has made born, because that syncs no written log.
func (o op) markActivated(id dfs.ChunkID, r *chunks.Record) {
	if !o.t.rules.marks || r.Inode == 0 || o.t.storedChunk(id).Born {
		return
	}
	n, _, _ := o.t.Inode(r.Inode)
	o.t.editMark(r.Inode, n.Length, n.TailOpen, func(m markEdit) { m.require(id, 0, 0) })
}

// forgetUnsynced makes a chunk that leaves its file require no writes that are newer than its pins
// and may be unsynced. Their loss would otherwise block the snapshots.
func (t *txn) forgetUnsynced(id dfs.ChunkID, r *chunks.Record) {
	if !t.rules.marks || len(r.Pins) == 0 {
		return
	}
	m, _ := t.MarkOf(t.storedChunk(id).Inode)
	if c := m.Chunk(id); c.GetRequiredAt() > uint64(slices.Max(r.Pins)) {
		r.RequiredSeq, r.RequiredLength = dfs.Seq(c.GetSyncedSeq()), 0
	}
}

// synced applies a SyncedCommand.
func (o op) synced(r *dfsv1.SyncedCommand) error {
	size := 0
	for _, file := range r.GetFiles() {
		if size += 1 + len(file.GetChunks()); size > MaxSynced {
			return dfserr.Errorf(dfserr.ErrTooBig, "more than %d synced files and chunks", MaxSynced)
		}
		id := dfs.InodeID(file.GetInode())
		n, _, err := o.t.Inode(id)
		if err != nil {
			return err
		}
		o.t.editMark(id, n.Length, n.TailOpen, func(m markEdit) {
			if m.Rewritten = m.Rewritten && n.TailOpen; file.GetEndsAppends() {
				m.endAppends()
			}
			for _, c := range file.GetChunks() {
				m.reported(c)
			}
		})
	}
	return nil
}

// reported applies what the leader has learned of a marked chunk.
func (m markEdit) reported(c *dfsv1.SyncedCommand_Chunk) {
	id, seq := dfs.ChunkID(c.GetChunk()), dfs.Seq(c.GetSeq())
	r, _, _ := m.t.Chunk(id)
	switch mark := m.Chunk(id); {
	case mark == nil:
	case !m.Covers(&r):
		m.remove(id)
	case c.GetVersion() != uint64(r.Version):
	case c.GetDamaged():
		mark.Damaged = true
	default:
		if m.Appender == 0 { // writes that have not arrived by now have failed
			mark.Appended = min(mark.GetAppended(), r.RequiredLength)
		}
		m.synced(id, &r, seq, c.GetLength())
		if seq > r.RequiredSeq && r.Born && len(r.Pins) <= maxSyncedPins { // so that the writer's close need not mark the chunk again
			r.RequiredSeq, r.RequiredLength = seq, max(r.RequiredLength, c.GetLength())
			m.t.SetChunk(id, r)
		}
	}
}
