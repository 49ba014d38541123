package fsm

import (
	"encoding/binary"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	"dfs/master/internal/state/schema"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// changes are what the running command has written, in the order of first writes, so that every
// replica hands the same sequence to kv.
type changes struct {
	list  []change
	pos   map[string]int
	bytes int64 // their total weight
	sets  int   // number of calls to set
}

type change struct {
	key   string
	value any // nil: deleted
}

func (c *changes) get(key []byte) (any, bool) {
	i, ok := c.pos[string(key)]
	if !ok {
		return nil, false
	}
	return c.list[i].value, true
}

func (c *changes) set(key []byte, value any) {
	c.sets++
	c.bytes += weight(key, value)
	if i, ok := c.pos[string(key)]; ok {
		c.bytes -= weight(key, c.list[i].value)
		c.list[i].value = value
		return
	}
	k := string(key)
	c.pos[k] = len(c.list)
	c.list = append(c.list, change{k, value})
}

func (c *changes) reset() {
	clear(c.list)
	c.list = c.list[:0]
	clear(c.pos)
	c.bytes, c.sets = 0, 0
}

// txn is the state as the running command sees and changes it. It buffers the decoded changes until
// commit, so that a failed command leaves none. It implements namespace.Txn, chunks.Txn and
// locks.Txn.
type txn struct {
	reader
	rules        rules
	index        dfs.Index
	store        *kv.Txn
	touched      []dfs.InodeID // buffer for FSM.notifyWatcher
	truncated    dfs.InodeID   // the file whose chunks the command truncated
	newChunks    []dfs.ChunkID // chunks that it added
	unlinkedDirs []uint64      // for Result.Unnames
	ledger       ledger        // reused by each command
	bound        dfs.InodeID   // SessionRecord.mirror of the command's session

	snapshots *dfsv1.SnapshotTotals // as of before the command; nil if the cluster has never used snapshots
	ownerless []dfs.ChunkID         // chunks that lost their owner in the command, and that snapshots need
	lowered   []dfs.ChunkID         // those of them that may need fewer replicas

	watched  []uint64      // for Result.Watched
	recorded []dfs.InodeID // for Change.Recorded
	dated    dfs.InodeID   // the file that the command dated for a write that is about to happen

	keyRemoved bool // for Change.Access
}

// begin starts the command of an index.
func (f *FSM) begin(index dfs.Index) *txn {
	t := &f.txn
	t.index = index
	t.store = f.db.Begin(index)
	t.reader.kv, t.reader.cache, t.reader.at, t.reader.err = t.store, f.cache.Load(), index-1, nil
	if t.dirty == nil {
		t.dirty = &changes{pos: make(map[string]int)}
	}
	t.dirty.reset()
	t.track, t.seen, t.truncated, t.newChunks = true, t.seen[:0], 0, nil
	t.checkHeld, t.requester, t.held, t.unlinkedDirs = false, 0, nil, nil
	t.bound = 0
	t.snapshots, t.ownerless, t.lowered, t.holdersOfDirs = nil, nil, nil, nil
	t.watched, t.recorded, t.dated = nil, t.recorded[:0], 0
	t.keyRemoved = false
	return t
}

// inodes appends the changed inodes to list, without consecutive duplicates.
func (c *changes) inodes(list []dfs.InodeID) []dfs.InodeID {
	for i := range c.list {
		switch key := c.list[i].key; key[0] {
		case schema.KindInode, schema.KindDentry, schema.KindXattr:
			id := dfs.InodeID(binary.BigEndian.Uint64([]byte(key[schema.PrefixLen : schema.PrefixLen+8])))
			if n := len(list); n == 0 || list[n-1] != id {
				list = append(list, id)
			}
		}
	}
	return list
}

// discard forgets the changes.
func (t *txn) discard() {
	t.dirty.reset()
	t.truncated, t.newChunks, t.ownerless, t.lowered = 0, nil, nil, nil
	t.watched, t.recorded, t.dated = nil, t.recorded[:0], 0
}

// stage hands the changes to kv. It returns ErrTooBig if they exceed the limit for one index.
func (t *txn) stage() error {
	for i := range t.dirty.list {
		c := &t.dirty.list[i]
		key := []byte(c.key)
		if c.value == nil {
			if err := t.store.Delete(key); err != nil {
				return err
			}
			continue
		}
		value, err := schema.EncodeSince(c.value, t.since())
		if err != nil {
			return err
		}
		if err := t.store.Set(key, value); err != nil {
			return err
		}
	}
	return nil
}

// commit gives the staged changes to the cache and commits them.
func (t *txn) commit(orphans *orphanList) error {
	orphans.collect(t.dirty.list)
	for i := range t.dirty.list {
		if c := &t.dirty.list[i]; cached([]byte(c.key)) {
			t.cache.put(c.key, c.value, t.index)
		}
	}
	return t.store.Commit()
}

func (t *txn) SetInode(id dfs.InodeID, n namespace.Inode) {
	if t.snapshots != nil {
		t.beforeInodeChange(id, &n)
		t.trackDate(id, &n)
	}
	t.forgetReadAfter(id, n.Atime)
	t.buf = schema.AppendInodeKey(t.buf[:0], id)
	t.dirty.set(t.buf, &n)
}

func (t *txn) DeleteInode(id dfs.InodeID) {
	if t.snapshots != nil {
		t.beforeInodeChange(id, nil)
	}
	t.forgetReadAfter(id, 0)
	t.buf = schema.AppendInodeKey(t.buf[:0], id)
	t.dirty.set(t.buf, nil)
}

func (t *txn) SetDentry(dir dfs.InodeID, name []byte, d namespace.Dentry) {
	t.buf = schema.AppendDentryKey(t.buf[:0], dir, name)
	t.setPreserving(t.buf, d)
}

func (t *txn) DeleteDentry(dir dfs.InodeID, name []byte) {
	t.buf = schema.AppendDentryKey(t.buf[:0], dir, name)
	t.setPreserving(t.buf, nil)
}

func (t *txn) SetXattr(id dfs.InodeID, name, value []byte) {
	t.buf = schema.AppendXattrKey(t.buf[:0], id, name)
	t.setPreserving(t.buf, schema.XattrValue(value))
}

func (t *txn) DeleteXattr(id dfs.InodeID, name []byte) {
	t.buf = schema.AppendXattrKey(t.buf[:0], id, name)
	t.setPreserving(t.buf, nil)
}

func (t *txn) SetOrphan(id dfs.InodeID, o namespace.Orphan) {
	t.buf = schema.AppendOrphanKey(t.buf[:0], id)
	t.dirty.set(t.buf, o)
}

func (t *txn) DeleteOrphan(id dfs.InodeID) {
	t.buf = schema.AppendOrphanKey(t.buf[:0], id)
	t.dirty.set(t.buf, nil)
}

// SetTotals stores the namespace's part of the counters. The command has already read them, unless
// they do not exist yet.
func (t *txn) SetTotals(n namespace.Totals) {
	c, err := t.counters()
	if err != nil {
		return // fail has kept the error, which stops the replica
	}
	c.Totals = n
	t.dirty.set(schema.KeyCounters, c)
}

func (t *txn) SetChunk(id dfs.ChunkID, r chunks.Record) {
	if r.Inode == 0 && !id.IsStripe() {
		t.noteOwnerless(id, &r)
		t.forgetUnsynced(id, &r)
	}
	t.updateServerIndex(id, r.Replicas)
	t.buf = schema.AppendChunkKey(t.buf[:0], id)
	t.dirty.set(t.buf, &r)
}

func (t *txn) DeleteChunk(id dfs.ChunkID) {
	t.updateServerIndex(id, nil)
	t.buf = schema.AppendChunkKey(t.buf[:0], id)
	t.dirty.set(t.buf, nil)
}

func (t *txn) SetFileChunk(inode dfs.InodeID, index int64, id dfs.ChunkID) {
	t.buf = schema.AppendFileKey(t.buf[:0], inode, index)
	t.setPreserving(t.buf, schema.FileChunk(id))
}

func (t *txn) DeleteFileChunk(inode dfs.InodeID, index int64) {
	t.buf = schema.AppendFileKey(t.buf[:0], inode, index)
	t.setPreserving(t.buf, nil)
}

func (t *txn) SetGarbage(index dfs.Index, id dfs.ChunkID, g chunks.Garbage) {
	t.buf = schema.AppendGarbageKey(t.buf[:0], index, id)
	t.dirty.set(t.buf, g)
}

func (t *txn) DeleteGarbage(index dfs.Index, id dfs.ChunkID) {
	t.buf = schema.AppendGarbageKey(t.buf[:0], index, id)
	t.dirty.set(t.buf, nil)
}

// SetChunkTotals stores the chunks' part of the counters.
func (t *txn) SetChunkTotals(n chunks.Totals) {
	c, err := t.counters()
	if err != nil {
		return // fail has kept the error, which stops the replica
	}
	c.Chunk = n
	t.dirty.set(schema.KeyCounters, c)
}

func (t *txn) SetLocks(inode dfs.InodeID, r locks.Record) {
	t.buf = schema.AppendLocksKey(t.buf[:0], inode)
	t.dirty.set(t.buf, &r)
}

func (t *txn) DeleteLocks(inode dfs.InodeID) {
	t.buf = schema.AppendLocksKey(t.buf[:0], inode)
	t.dirty.set(t.buf, nil)
}

func (t *txn) Mark(id dfs.SessionID, inode dfs.InodeID) {
	t.buf = schema.AppendMarkKey(t.buf[:0], id, inode)
	t.dirty.set(t.buf, &dfsv1.LockMark{})
}

func (t *txn) Unmark(id dfs.SessionID, inode dfs.InodeID) {
	t.buf = schema.AppendMarkKey(t.buf[:0], id, inode)
	t.dirty.set(t.buf, nil)
}

// SetLockedFiles stores the number of files on which a session holds locks.
func (t *txn) SetLockedFiles(id dfs.SessionID, n int64) {
	t.setSession(id, func(s *dfsv1.SessionRecord) { s.LockedFiles = n })
}

// setSession changes a copy of a session's record, if there is one.
func (t *txn) setSession(id dfs.SessionID, fn func(s *dfsv1.SessionRecord)) {
	old, err := t.Session(id)
	if err != nil || old == nil {
		return // fail has kept any error, which stops the replica
	}
	s := &dfsv1.SessionRecord{}
	proto.Merge(s, old)
	fn(s)
	t.buf = schema.AppendSessionKey(t.buf[:0], id)
	t.dirty.set(t.buf, s)
}

// reply returns the cached reply in a request's slot, or nil if the slot is empty.
func (t *txn) reply(session dfs.SessionID, seq uint64) (*dfsv1.CachedReply, error) {
	t.buf = schema.AppendReplyKey(t.buf[:0], session, seq)
	v, err := t.load(t.buf)
	if v == nil {
		return nil, err
	}
	r, ok := v.(*dfsv1.CachedReply)
	if !ok {
		return nil, t.fail(dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q", t.buf))
	}
	return r, nil
}

func (t *txn) setReply(session dfs.SessionID, r *dfsv1.CachedReply) {
	t.buf = schema.AppendReplyKey(t.buf[:0], session, r.GetSeq())
	t.dirty.set(t.buf, r)
}
