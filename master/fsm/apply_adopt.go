package fsm

import (
	"cmp"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file applies the commands that give a live file the use of a chunk that a snapshot needs.

// keep makes a chunk writable that is held, or whose file must first be dated.
func (o op) keep(r *dfsv1.KeepCommand) (*dfsv1.Result, error) {
	id := dfs.ChunkID(r.GetChunk())
	rec, _, err := o.t.Chunk(id)
	if err != nil || rec.Inode == 0 {
		return nil, cmp.Or(err, dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id))
	}
	if err := o.t.CheckFrozen(rec.Inode); err != nil {
		return nil, err
	}
	held, err := o.t.Held(&rec)
	if held && err == nil {
		o.t.keepChunk(rec.Inode, rec.Index, id)
		rec, err = chunks.Renew(o.t, o.chunkEnv(), id)
	}
	if err == nil && o.t.rules.times {
		err = o.dateWrite(rec.Inode)
	}
	return &dfsv1.Result{Chunks: []*dfsv1.ChunkConfig{ConfigOf(id, &rec)}}, err
}

// adopt gives a file the ownerless chunks of a file in a snapshot.
func (o op) adopt(r *dfsv1.AdoptCommand) (*dfsv1.Result, error) {
	if r.GetFirst() < 0 || r.GetCount() > dfs.AdoptMax {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "adopt %d chunks from index %d: the limit is %d", r.GetCount(), r.GetFirst(), dfs.AdoptMax)
	}
	id, sourceID := dfs.InodeID(r.GetInode()), dfs.InodeID(r.GetSource())
	n, err := o.fileToWrite(id)
	if err != nil {
		return nil, err
	}
	s, err := o.t.Snapshot(dfs.Index(r.GetSnapshot()))
	if err != nil {
		return nil, err
	}
	past := o.t.pastReader(s)
	past.cache = nil // it may remember an inode outside the snapshot that other replicas no longer find
	source, err := namespace.GetFile(&past, sourceID)
	if o.t.err = cmp.Or(o.t.err, past.err); err != nil {
		return nil, err
	}
	res, c := attrs(id, &n), o.env.Caller
	if !c.IsRoot() && (c.UID != source.UID || c.UID != n.UID) ||
		n.ChunkSizeLog2 != source.ChunkSizeLog2 || len(n.Inline) > 0 || n.TailOpen || n.Chunks > r.GetFirst() {
		return res, nil
	}
	f, pins := fileOf(id, &n), 0
	for index := r.GetFirst(); index < source.Chunks && index-r.GetFirst() < int64(r.GetCount()) && pins < chunks.MaxPinsPerCommand; index++ {
		chunk, ok := o.t.adoptable(past.past, sourceID, index)
		end := dataEnd(&source, index, o.cmd.GetTailLength())
		if !ok || end <= index<<source.ChunkSizeLog2 {
			continue
		}
		rec, err := chunks.Adopt(o.t, o.chunkEnv(), &f, chunk, end)
		if err != nil {
			return nil, err
		}
		res.Chunks, pins = append(res.Chunks, ConfigOf(chunk, &rec)), pins+len(rec.Pins)
	}
	if len(res.GetChunks()) == 0 {
		return res, nil
	}
	if err := namespace.Modified(o.t, o.env, id, &n); err != nil {
		return nil, err
	}
	if n, err = o.putFile(id, n, f); err != nil {
		return nil, err
	}
	res.Attr = AttrOf(id, &n)
	if n.Nlink == 0 { // the ledger checks the quotas of a file that has a name
		err = o.t.checkLength(c.Within, &n, n.Length, false)
	}
	return res, err
}

// dataEnd returns the offset at which a file's data in one chunk ends, or 0 if that is unknown.
func dataEnd(n *namespace.Inode, index, tailLength int64) int64 {
	end := (index + 1) << n.ChunkSizeLog2
	switch {
	case !n.TailOpen:
		return min(end, n.Length)
	case tailLength > 0:
		return min(end, max(n.Length, tailLength))
	case n.Length >= end:
		return end
	}
	return 0
}

// adoptable returns the chunk at an index of a file in a snapshot, if it is ownerless and still has
// the bytes that it had then.
func (t *txn) adoptable(p *past, inode dfs.InodeID, index int64) (dfs.ChunkID, bool) {
	key := schema.AppendFileKey(nil, inode, index)
	old, err := p.oldValue(key)
	var id dfs.ChunkID
	if old != nil {
		id, err = schema.PinnedChunk(key, old)
	}
	if err != nil {
		_ = t.fail(err)
	}
	rec, ok, _ := t.Chunk(id)
	unwritten := uint64(rec.Adoptable) == old.GetPin()
	return id, ok && rec.Inode == 0 && unwritten && !rec.Lost(p.index)
}
