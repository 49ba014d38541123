package fsm

import (
	"encoding/binary"
	"math"
	"strings"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file makes a file agree with the logs that are left of it, and lists the files that have
// lost writes (docs/design/power-failures.md).

// LossOf returns the record that a file has lost writes, or nil.
func (r *reader) LossOf(id dfs.InodeID) (*dfsv1.LossRecord, error) {
	loss := schema.Record[*dfsv1.LossRecord](r.load, schema.AppendLossKey(nil, id))
	return loss, r.err
}

// Losses calls fn with each file that has such a record. Some may have been deleted.
func (v *View) Losses(fn func(dfs.InodeID)) error {
	return v.scanIDs(schema.KeyLosses, 0, func(id uint64, _ any) bool {
		fn(dfs.InodeID(id))
		return true
	})
}

// losses returns the files whose records of lost writes have changed.
func (c *changes) losses() (list []dfs.InodeID) {
	for _, change := range c.list {
		if id, ok := strings.CutPrefix(change.key, string(schema.KeyLosses)); ok {
			list = append(list, dfs.InodeID(binary.BigEndian.Uint64([]byte(id))))
		}
	}
	return list
}

// ChunksAfterLoss returns how many chunks a file keeps if one of them has only length bytes left.
// The chunks after it go if the lost bytes were appended before them, because no program can have
// synced them then. An empty last chunk goes too, unless a writer may need it to learn of its loss.
func (m Mark) ChunksAfterLoss(n *namespace.Inode, id dfs.ChunkID, r *chunks.Record, length int64) int64 {
	c := m.Chunk(id)
	switch {
	case c == nil, length >= c.GetAppended() && r.Index < n.Chunks-1, m.GetMinLength() > r.Start()+n.ChunkSize():
		return n.Chunks
	case length == 0 && !n.TailOpen && m.GetMinLength() <= r.Start():
		return r.Index
	}
	return r.Index + 1
}

// cutFile applies a CutFileCommand.
func (o op) cutFile(cmd *dfsv1.CutFileCommand) (*dfsv1.Result, error) {
	id := dfs.ChunkID(cmd.GetChunk())
	r, _, _ := o.t.Chunk(id)
	if uint64(r.Version) != cmd.GetExpectVersion() || r.Inode == 0 {
		return nil, dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s has changed since its loss was found", id)
	}
	n, err := namespace.GetFile(o.t, r.Inode)
	if err != nil {
		return nil, err
	}
	mark, err := o.t.MarkOf(r.Inode)
	f, keep, res := fileOf(r.Inode, &n), mark.ChunksAfterLoss(&n, id, &r, cmd.GetLength()), &dfsv1.Result{}
	if err != nil || keep >= n.Chunks {
		return res, err
	}
	if res.More, res.Dropped, err = o.truncateFile(&f, keep<<f.ChunkSizeLog2); err != nil {
		return nil, err
	}
	f.Length = min(f.Length, n.Length)
	f.Length = o.survivingLength(mark, &f)
	return res, o.recordLoss(n, f, false)
}

// restartChunk prepares the reconfiguration of a chunk that has no log: the given servers will
// create empty ones. A synced log may return with its disk, so a truncation supersedes it.
func (o op) restartChunk(id dfs.ChunkID, replicas []dfs.ServerID) {
	if r, ok, _ := o.t.Chunk(id); ok && r.Replicated() && len(replicas) > 0 {
		r.Born, r.Replicas, r.Joining = false, replicas, nil
		if m, _ := o.t.MarkOf(r.Inode); m.Chunk(id) == nil || m.Chunk(id).GetLogSynced() {
			r.TruncateLength, r.TruncateVersion = int64(len(r.Seed)), dfs.Version(o.t.index)
		}
		o.t.SetChunk(id, r)
	}
}

// acceptLoss makes a chunk that the command has reconfigured require only its surviving log. If the
// lost bytes were appended to the file, it cuts them off. It returns the new record.
func (o op) acceptLoss(id dfs.ChunkID, log *dfsv1.SurvivingLog) (chunks.Record, error) {
	r, _, _ := o.t.Chunk(id)
	r.RequiredSeq, r.RequiredLength = dfs.Seq(log.GetSeq()), log.GetLength()
	r.Counted = chunks.Mutation{Version: r.Version} // a writer that has survived may still count what is lost
	if o.t.SetChunk(id, r); r.Inode == 0 {
		return r, nil
	}
	n, err := namespace.GetFile(o.t, r.Inode)
	if err != nil {
		return r, err
	}
	f, was := fileOf(r.Inode, &n), o.t.storedChunk(id)
	lacksSeq, lacksLength := log.GetSeq() < uint64(was.RequiredSeq), log.GetLength() < was.RequiredLength
	o.t.editMark(r.Inode, n.Length, n.TailOpen, func(m markEdit) {
		c := m.Chunk(id)
		if c == nil {
			return
		}
		// A later snapshot would have synced the recorded writes, so their servers were out of its
		// reach.
		if written := dfs.Index(c.GetRequiredAt()); (lacksSeq || lacksLength) && len(o.t.holdersSince(r.Inode, written)) > 0 {
			r.Lose(written, o.t.index)
			o.t.SetChunk(id, r)
		}
		c.RequiredAt, c.Accepted, c.Damaged, c.Appended = uint64(o.t.index), true, false, 0
		c.LogSynced, c.SyncedSeq = c.GetLogSynced() && log.GetExists(), min(c.GetSyncedSeq(), log.GetSeq())
		f.Length = o.survivingLength(m.Mark, &f)
	})
	o.t.keepChunk(r.Inode, r.Index, id) // the bytes change, which diffs must show
	if err := chunks.CountLost(o.t, &f, id); err != nil {
		return r, err
	}
	if err := o.recordLoss(n, f, lacksSeq && !lacksLength || f.Length > r.Start()+log.GetLength()); err != nil {
		return r, err
	}
	r, _, err = o.t.Chunk(id)
	return r, err
}

// survivingLength returns the length of a file without the accepted losses at its end.
func (o op) survivingLength(m Mark, f *chunks.File) int64 {
	length := f.Length
	for length > m.GetMinLength() {
		id, ok, _ := o.t.FileChunk(f.Inode, (length-1)>>f.ChunkSizeLog2)
		if !ok || !m.Chunk(id).GetAccepted() {
			break
		}
		r, _, _ := o.t.Chunk(id)
		if length = min(length, r.Start()+r.RequiredLength); r.RequiredLength > 0 {
			break
		}
	}
	return min(f.Length, max(length, m.GetMinLength()))
}

// recordLoss stores a file that has lost writes, and lists it. If its length does not show the
// loss, a new modification time does, so that programs such as rsync replace the file.
func (o op) recordLoss(n namespace.Inode, f chunks.File, inside bool) error {
	o.listLoss(&f, n.Length, inside)
	if n.Ctime = max(n.Ctime, o.env.Now); inside {
		o.dateAbandoned(&n)
	}
	_, err := o.storeFile(f.Inode, n, f)
	return err
}

// recordWritersLoss handles a loss that only the writer has noticed, because it has written on. A
// chunk that still has its first servers then requires more than any log has, so that the leader
// judges the cause. For any other the cause is unknown, and the file is just listed.
func (o op) recordWritersLoss(m markEdit, f *chunks.File, id dfs.ChunkID) {
	if r, ok, _ := o.t.Chunk(id); ok && r.Version == dfs.Version(r.Birth) && !o.t.inSnapshot(id) {
		m.require(id, math.MaxUint64, 0)
	} else if known, _ := o.t.LossOf(f.Inode); known.GetIndex() < m.GetSince() {
		o.listLoss(f, f.Length, true)
	}
}

// listLoss adds a loss to a file's record. It replaces one that was acknowledged.
func (o op) listLoss(f *chunks.File, oldLength int64, inside bool) {
	known, _ := o.t.LossOf(f.Inode)
	if known.GetAcknowledged() {
		known = nil
	}
	mark, _ := o.t.MarkOf(f.Inode)
	o.t.dirty.set(schema.AppendLossKey(nil, f.Inode), &dfsv1.LossRecord{
		Index: uint64(o.t.index), TimeNs: o.env.Now, OldLength: max(oldLength, known.GetOldLength()), Length: f.Length,
		Inside: (inside || known.GetInside()) && f.Length > 0, WrittenAt: mark.GetSince(),
	})
}

// forgetLosses applies a ForgetLossesCommand.
func (o op) forgetLosses(r *dfsv1.ForgetLossesCommand) error {
	if n := len(r.GetInodes()); n > maxItems {
		return dfserr.Errorf(dfserr.ErrTooBig, "forget the losses of %d files, the limit is %d", n, maxItems)
	}
	for _, id := range r.GetInodes() {
		if r.GetAcknowledge() {
			o.t.acknowledgeLoss(dfs.InodeID(id), dfs.Index(r.GetUpTo()))
		} else {
			o.t.forgetLoss(dfs.InodeID(id), dfs.Index(r.GetUpTo()))
		}
	}
	return nil
}

func (t *txn) acknowledgeLoss(id dfs.InodeID, upTo dfs.Index) {
	if loss, _ := t.LossOf(id); loss != nil && loss.GetIndex() <= uint64(upTo) {
		loss = proto.CloneOf(loss)
		loss.Acknowledged = true
		t.dirty.set(schema.AppendLossKey(nil, id), loss)
	}
}

func (t *txn) forgetLoss(id dfs.InodeID, upTo dfs.Index) {
	if loss, _ := t.LossOf(id); loss != nil && loss.GetIndex() <= uint64(upTo) {
		t.dirty.set(schema.AppendLossKey(nil, id), nil)
	}
}
