package fsm

import (
	"cmp"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Commands on a file's data identify it by inode number. The client has the file open, and the
// master checked permissions at open.

// MayWrite checks whether a session that has a file open for writing may modify it now. It returns
// ErrWouldBlock while another session holds a guarded lock, and ErrNotPermitted if the file is
// immutable.
func (r *reader) MayWrite(session dfs.SessionID, id dfs.InodeID, n *namespace.Inode) error {
	if n.Guarded {
		held, _, err := r.Locks(id)
		if err != nil {
			return err
		}
		if g := held.Guard(); g != 0 && g != session {
			return dfserr.Errorf(dfserr.ErrWouldBlock, "inode %d is guarded", id)
		}
	}
	return namespace.CheckFlags(id, n, namespace.Immutable)
}

func (o op) fileToWrite(id dfs.InodeID) (namespace.Inode, error) {
	n, err := namespace.GetFile(o.t, id)
	if err != nil {
		return n, err
	}
	return n, cmp.Or(o.t.mayChange(id), o.t.MayWrite(o.env.Session, id, &n))
}

func (o op) writeInline(r *dfsv1.WriteInlineRequest) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := o.fileToWrite(id)
	if err != nil {
		return nil, err
	}
	f := fileOf(id, &n)
	off, err := chunks.WriteInline(&f, r.GetOffset(), r.GetAppend(), r.GetData())
	if err != nil {
		return nil, err
	}
	if len(r.GetData()) > 0 {
		if err := namespace.Modified(o.t, o.env, id, &n); err != nil {
			return nil, err
		}
		if n, err = o.putFile(id, n, f); err != nil {
			return nil, err
		}
	}
	res := attrs(id, &n)
	res.Offset = off
	return res, nil
}

// content stores a small file's initial data from the client's intent, unless the data has already
// arrived by another path.
func (o op) content(r *dfsv1.ContentCommand) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(o.t, id)
	if err != nil {
		return nil, err
	}
	if len(r.GetData()) > dfs.SmallMax {
		return nil, dfserr.Errorf(dfserr.ErrFileTooLarge, "%d bytes for inode %d, the limit is %d", len(r.GetData()), id, dfs.SmallMax)
	}
	f := fileOf(id, &n)
	if !n.Awaits || f.Length > 0 {
		return &dfsv1.Result{}, nil
	}
	f.Class = o.t.newDataPolicy(n.Home).GetClass()
	added, err := chunks.Refill(o.t, o.chunkEnv(), &f, dfs.ChunkID(r.GetChunk()), dfs.Version(r.GetVersion()), schema.ServerIDs(o.cmd.GetPlacement()), r.GetData())
	if err != nil || !added.New {
		return &dfsv1.Result{}, err
	}
	o.t.newChunks = append(o.t.newChunks, added.Chunk)
	n.Awaits = false
	if o.t.rules.finalContent { // The file is complete, and must keep its time if its writer is gone.
		f.TailOpen = false
	}
	if n, err = o.putFile(id, n, f); err != nil {
		return nil, err
	}
	res := attrs(id, &n)
	if r.GetChunk() != 0 { // readers that know the replaced chunk see a truncation
		o.recordTruncation(id)
		res.Dropped = 1
	}
	return res, nil
}

func (o op) addChunk(r *dfsv1.AddChunkRequest) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := o.fileToWrite(id)
	if err != nil {
		return nil, err
	}
	f := fileOf(id, &n)
	f.Class = o.t.newDataPolicy(n.Home).GetClass()
	added, err := chunks.Add(o.t, o.chunkEnv(), &f, r.GetIndex(), schema.ServerIDs(o.cmd.GetPlacement()), o.cmd.GetTailLength())
	if err != nil {
		return nil, err
	}
	if added.New {
		o.t.newChunks = append(o.t.newChunks, added.Chunk)
		if r.GetBehind() != 0 {
			n.DelegatedTo, n.DelegationIndex = dfs.SessionID(o.cmd.GetHeader().GetSession()), o.env.Index
		}
		o.markAdded(&n, &f, r)
		if n, err = o.storeFile(id, n, f); err != nil {
			return nil, err
		}
	}
	res := attrs(id, &n)
	res.Created = added.New
	res.Chunks = []*dfsv1.ChunkConfig{ConfigOf(added.Chunk, &added.Record)}
	return res, nil
}

func (o op) commitLength(r *dfsv1.CommitLengthRequest) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(o.t, id)
	if err != nil {
		return nil, err
	}
	f := fileOf(id, &n)
	if len(r.GetCounts()) > chunks.MaxCounts {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "counts of %d chunks, the limit is %d", len(r.GetCounts()), chunks.MaxCounts)
	}
	counts := make([]chunks.Count, len(r.GetCounts()))
	for i, c := range r.GetCounts() {
		counts[i] = chunks.Count{
			Chunk: dfs.ChunkID(c.GetChunk()), At: chunks.Mutation{Version: dfs.Version(c.GetVersion()), Seq: dfs.Seq(c.GetSeq())},
			Length: c.GetChunkLength(), Holes: c.GetHoles(),
		}
		if o.t.rules.requiredSeqs && c.GetRequiredSeq() != 0 && !o.t.inSnapshot(counts[i].Chunk) { // a loss must not block a snapshot
			counts[i].RequiredSeq = dfs.Seq(c.GetRequiredSeq())
		}
	}
	err = chunks.CommitLength(o.t, &f, chunks.Commit{
		Length: r.GetLength(), Chunk: dfs.ChunkID(r.GetChunk()), Version: dfs.Version(r.GetVersion()), Modified: r.GetModified(), Closing: r.GetClosing(),
	})
	if err != nil {
		return nil, err
	}
	if err := chunks.Counted(o.t, &f, counts); err != nil {
		return nil, err
	}
	if o.t.rules.bornByCount {
		if err := chunks.Acknowledged(o.t, &f, counts); err != nil {
			return nil, err
		}
	}
	o.markCommitted(&n, &f, r)
	if f.TailOpen && r.GetModified() {
		o.t.recorded = append(o.t.recorded, id)
	}
	if r.GetModified() {
		if err := o.recordTime(id, &n, r, f.TailOpen); err != nil {
			return nil, err
		}
	}
	closes := (r.GetClosing() || r.GetRelease()) && n.Unclosed // the tail may stay open until the leader finalizes it
	closes = closes && !o.cmd.GetOthersWrite()
	n.Unclosed = n.Unclosed && !closes
	if closes || r.GetModified() || f.Length != n.Length || f.TailOpen != n.TailOpen || f.Holes != n.Holes {
		if n, err = o.storeFile(id, n, f); err != nil {
			return nil, err
		}
	}
	if SetsCloseTime(r) {
		o.t.dateNextWrite(id)
	}
	if r.GetRename() != nil {
		return o.rename(r.GetRename())
	}
	return attrs(id, &n), nil
}

func (o op) openTail(r *dfsv1.OpenTailCommand) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(o.t, id)
	if err == nil {
		err = o.t.CheckFrozen(id)
	}
	if err != nil {
		return nil, err
	}
	f := fileOf(id, &n)
	chunks.OpenTail(&f)
	reopens := r.GetReopens() && n.TailOpen
	if reopens {
		n.Unclosed, n.Shared = true, true
	}
	if reopens || r.GetBehind() != 0 || f.TailOpen != n.TailOpen {
		if r.GetBehind() != 0 {
			n.DelegatedTo, n.DelegationIndex = dfs.SessionID(r.GetBehind()), o.env.Index
		}
		// Do this before the first write: the master learns of writes only when the client reports
		// them.
		if err := namespace.DropCapabilities(o.t, o.env, id, &n); err != nil {
			return nil, err
		}
		if n, err = o.putFile(id, n, f); err != nil {
			return nil, err
		}
	}
	return attrs(id, &n), nil
}

// endFileDelegation removes a write delegation from the inode. The version stays the same, because
// nothing changes that stat(2) shows.
func (o op) endFileDelegation(r *dfsv1.EndBehindCommand) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, ok, err := o.t.Inode(id)
	if err != nil {
		return nil, err
	}
	if ok && uint64(n.DelegationIndex) == r.GetNumber() {
		n.DelegatedTo, n.DelegationIndex = 0, 0
		o.t.SetInode(id, n)
	}
	return &dfsv1.Result{}, nil
}

// fenceFile fences all chunks of a file. The version stays the same, because nothing changes that
// stat(2) shows.
func (o op) fenceFile(r *dfsv1.FenceFileCommand) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(o.t, id)
	if err != nil {
		return nil, err
	}
	n.FencedAt = o.env.Index
	o.t.SetInode(id, n)
	return &dfsv1.Result{}, nil
}

func (o op) finalizeTail(r *dfsv1.SettleTailCommand) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(o.t, id)
	if err != nil {
		return nil, err
	}
	f := fileOf(id, &n)
	done, err := chunks.FinalizeTail(o.t, &f, r.GetLength(), dfs.ChunkID(r.GetChunk()), dfs.Version(r.GetVersion()))
	if err != nil {
		return nil, err
	}
	if done {
		if r.GetAbandoned() && !n.TimeSet && f.Length > 0 {
			o.dateAbandoned(&n)
		}
		o.markCommitted(&n, &f, nil)
		if n, err = o.storeFile(id, n, f); err != nil {
			return nil, err
		}
	}
	return attrs(id, &n), nil
}

// dropEmpty removes a file's empty last chunk. For readers that know the chunk this is a
// truncation, because another chunk may replace it and receive writes.
func (o op) dropEmpty(r *dfsv1.DropEmptyCommand) (*dfsv1.Result, error) {
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(o.t, id)
	if err != nil {
		return nil, err
	}
	f := fileOf(id, &n)
	dropped, err := chunks.DropEmpty(o.t, o.chunkEnv(), &f, dfs.ChunkID(r.GetChunk()), dfs.Version(r.GetVersion()))
	if err != nil || !dropped {
		return &dfsv1.Result{}, err
	}
	o.recordTruncation(id)
	if n, err = o.putFile(id, n, f); err != nil {
		return nil, err
	}
	res := attrs(id, &n)
	res.Dropped = 1
	return res, nil
}

func (o op) reconfigure(r *dfsv1.ReconfigureCommand) (*dfsv1.Result, error) {
	id := dfs.ChunkID(r.GetChunk())
	if log := r.GetSurvivor(); log != nil && !log.GetExists() {
		o.restartChunk(id, schema.ServerIDs(r.GetReplicas()))
	}
	rec, err := chunks.Reconfigure(o.t, o.chunkEnv(), id, dfs.Version(r.GetExpectVersion()), schema.ServerIDs(r.GetReplicas()))
	if err != nil {
		return nil, err
	}
	if r.RevertedTo != nil && rec.RequiresData() {
		rec.RequireNothing()
		o.t.SetChunk(id, rec)
	}
	if r.RevertedTo != nil && o.t.hasSnapshots() {
		rec.Lose(dfs.Index(r.GetRevertedTo()), o.env.Index)
		o.t.SetChunk(id, rec)
		if o.t.rules.mirrors && rec.Inode != 0 { // the bytes change, which diffs and dates must show
			o.t.keepChunk(rec.Inode, rec.Index, id)
			rec, _, err = o.t.Chunk(id)
		}
	}
	if r.GetSurvivor() != nil && err == nil {
		rec, err = o.acceptLoss(id, r.GetSurvivor())
	}
	return &dfsv1.Result{Chunks: []*dfsv1.ChunkConfig{ConfigOf(id, &rec)}}, err
}

func (o op) truncationDone(r *dfsv1.CutDoneCommand) (*dfsv1.Result, error) {
	id := dfs.ChunkID(r.GetChunk())
	rec, err := chunks.RecordDone(o.t, id, chunks.Done{
		TruncateVersion: dfs.Version(r.GetCutVersion()), SeedStored: r.GetSeedStored(), Born: r.GetBorn(), Activated: dfs.Version(r.GetInStepVersion()),
	})
	if err != nil {
		return nil, err
	}
	o.markActivated(id, &rec)
	return &dfsv1.Result{Chunks: []*dfsv1.ChunkConfig{ConfigOf(id, &rec)}}, nil
}

// markBorn applies a BornCommand. A seed is the first mutation of its chunk, so it is stored too.
func (o op) markBorn(r *dfsv1.BornCommand) (*dfsv1.Result, error) {
	if !o.t.rules.born {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "some masters cannot mark many chunks born: upgrade them")
	}
	if n := len(r.GetChunks()); n > chunks.MaxPerCommand {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "mark %d chunks born, the limit is %d", n, chunks.MaxPerCommand)
	}
	for _, id := range r.GetChunks() {
		_, err := chunks.RecordDone(o.t, dfs.ChunkID(id), chunks.Done{SeedStored: true, Born: true})
		if err != nil && !errors.Is(err, dfserr.ErrNotExist) {
			return nil, err
		}
	}
	return &dfsv1.Result{}, nil
}

func (o op) garbageDone(r *dfsv1.GarbageDoneCommand) (*dfsv1.Result, error) {
	if len(r.GetItems()) > maxItems {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "forget %d chunks, the limit is %d", len(r.GetItems()), maxItems)
	}
	for _, item := range r.GetItems() {
		if err := chunks.GarbageDone(o.t, dfs.Index(item.GetIndex()), dfs.ChunkID(item.GetChunk())); err != nil {
			return nil, err
		}
	}
	return &dfsv1.Result{}, nil
}
