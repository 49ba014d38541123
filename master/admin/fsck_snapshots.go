package admin

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/snapdir"
	dfsv1 "dfs/proto/dfs/v1"
)

// Most chunks of a snapshot also belong to a live file, and are checked with it. With
// include_snapshots, fsck therefore walks no snapshot. It reads each one's list of the chunks that
// have changed since, checks those that have no owner, and reports the states that are lost.

// A page of those lists is short, because the leader may ask a chunkserver about each chunk.
const (
	maxKeptPage  = 256
	keptParallel = 64
)

// checkSnapshots checks one page of those lists, for the snapshots of the start and of the
// directories below it.
func (p *fsckPage) checkSnapshots(ctx context.Context, r *dfsv1.FsckRequest) error {
	start, _, err := namespace.Resolve(p.view, p.caller, fsm.RefOf(r.GetRef()))
	if err != nil {
		return err
	}
	if start != dfs.InodeID(p.at.GetStart()) {
		return errOtherCursor()
	}
	var todo []fsm.Snapshot
	if err := p.view.AllSnapshots(dfs.Index(p.at.GetSnapshot()-1), func(s fsm.Snapshot) bool { todo = append(todo, s); return true }); err != nil {
		return err
	}
	left := min(p.size, maxKeptPage)
	for _, s := range todo {
		if below, err := p.view.IsBelow(s.Dir(), start); err != nil {
			return err
		} else if !below || p.pathOfSnapshot(s) == nil {
			continue
		}
		var cursor []byte
		if uint64(s.Index) == p.at.GetSnapshot() {
			cursor = p.at.GetPath()
		}
		kept, err := p.view.KeptChunks(s.Index, cursor, left)
		var records []chunks.Record
		if err == nil {
			records, err = p.recordsOf(ctx, s, kept)
		}
		for i := 0; i < len(kept) && err == nil; i++ {
			err = p.checkKept(s, &kept[i], &records[i])
		}
		if err != nil {
			return err
		}
		if left -= len(kept); left == 0 {
			p.next = &dfsv1.FsckCursor{Start: uint64(start), Snapshot: uint64(s.Index), Path: kept[len(kept)-1].Cursor, Totals: p.totals}
			break
		}
	}
	return nil
}

// recordsOf returns the records of the chunks that a snapshot lists. It adds the losses that only
// the replicas know of. The last state of a chunk without an owner cannot have been merged away.
func (p *fsckPage) recordsOf(ctx context.Context, s fsm.Snapshot, kept []fsm.KeptChunk) ([]chunks.Record, error) {
	records := make([]chunks.Record, len(kept))
	var g errgroup.Group
	g.SetLimit(keptParallel)
	for i, k := range kept {
		rec, ok, err := p.view.Chunk(k.Chunk)
		if err != nil || !ok {
			return nil, cmp.Or(g.Wait(), err, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s of snapshot %d has no record", k.Chunk, s.Index))
		}
		if records[i] = rec; rec.Lost(s.Index) || rec.Adoptable != 0 && len(rec.Pins) == 1 {
			continue
		}
		g.Go(func() error {
			if p.replicas.HasLost(ctx, k.Chunk, &rec, s.Index) {
				records[i].LostAfter, records[i].LostBefore = max(1, k.First)-1, s.Index+1
			}
			return nil
		})
	}
	return records, cmp.Or(g.Wait(), ctx.Err())
}

// checkKept checks a chunk that a snapshot lists.
func (p *fsckPage) checkKept(s fsm.Snapshot, k *fsm.KeptChunk, rec *chunks.Record) error {
	err := p.reportLost(k.Chunk, rec, k.FileIndex, func(lost fsm.Snapshot) bool {
		return lost.Dir() == s.Dir() && k.First <= lost.Index && lost.Index <= s.Index
	})
	if err != nil || rec.Inode != 0 || rec.Lost(s.Index) {
		return err
	}
	c, err := p.chunkIn(s, k.Chunk, rec, k.FileIndex)
	if err != nil {
		return err
	}
	if c.live, c.corrupt = p.replicas.Count(c.id, rec, p.states); c.live < c.want || c.corrupt > 0 {
		if c.file.path, err = p.pathIn(s, k.Inode); c.file.path == nil { // the caller may not see the file
			return err
		}
	}
	return p.judge(c, p.replicas.Settings().MinReplicas)
}

// reportLost reports a chunk as missing in each of the selected snapshots that has lost its state
// of it, through a revert or the restore of a master.
func (p *fsckPage) reportLost(id dfs.ChunkID, rec *chunks.Record, at fsm.FileIndex, selects func(fsm.Snapshot) bool) error {
	if rec.LostBefore == 0 {
		return nil
	}
	var lost []fsm.Snapshot
	err := p.view.AllSnapshots(rec.LostAfter, func(s fsm.Snapshot) bool {
		if rec.Lost(s.Index) && selects(s) {
			lost = append(lost, s)
		}
		return s.Index < rec.LostBefore
	})
	for _, s := range lost {
		if err == nil {
			err = p.reportLostIn(s, id, rec, at)
		}
	}
	return err
}

func (p *fsckPage) reportLostIn(s fsm.Snapshot, id dfs.ChunkID, rec *chunks.Record, at fsm.FileIndex) error {
	path, err := p.pathIn(s, at.Inode)
	if path == nil {
		return err
	}
	past, err := p.view.AsOf(s.Index)
	if err != nil {
		return err
	}
	if there, _, err := past.FileChunk(at.Inode, at.Index); there != id {
		return err
	}
	c, err := p.chunkIn(s, id, rec, at)
	if err != nil {
		return err
	}
	c.file.path, c.lost = path, true
	return p.judge(c, p.replicas.Settings().MinReplicas)
}

// chunkIn describes a chunk of a file in a snapshot, without its path and its replicas.
func (p *fsckPage) chunkIn(s fsm.Snapshot, id dfs.ChunkID, rec *chunks.Record, at fsm.FileIndex) (*checkedChunk, error) {
	past, err := p.view.AsOf(s.Index)
	if err != nil {
		return nil, err
	}
	n, _, err := past.Inode(at.Inode) // a list may name a file that is not in the snapshot
	file := &checkedFile{WalkEntry: &fsm.WalkEntry{Inode: at.Inode}, length: n.Length, chunkSize: n.ChunkSize()}
	return &checkedChunk{file: file, id: id, index: at.Index, want: int(max(1, rec.Replication))}, err
}

// pathOfSnapshot returns DIR/.snapshot/NAME, or nil if the caller cannot get there.
func (p *fsckPage) pathOfSnapshot(s fsm.Snapshot) []byte {
	dir, err := p.view.DirPath(s.Dir())
	if err != nil {
		return nil
	}
	_, n, err := namespace.ResolveToUse(p.view, p.caller, namespace.Ref{Path: dir})
	if err != nil || namespace.Check(p.caller, s.Dir(), &n, namespace.Exec) != nil {
		return nil
	}
	return slices.Concat(bytes.TrimSuffix(dir, []byte("/")), []byte("/"+dfs.SnapshotDir+"/"), s.GetName())
}

// pathIn returns a file's path in a snapshot, or nil if it has none that the caller can find.
func (p *fsckPage) pathIn(s fsm.Snapshot, file dfs.InodeID) ([]byte, error) {
	top := p.pathOfSnapshot(s)
	if top == nil {
		return nil, nil
	}
	below, ok, err := p.view.FilePath(p.caller, s.Dir(), file, s.Index)
	if !ok || err != nil {
		return nil, err
	}
	return slices.Concat(top, []byte("/"), below), nil
}

// viewOf returns the view, the caller and the reference with which to read what a request names.
// They are the given ones unless the reference leads into a snapshot, whose index it then returns
// too.
func viewOf(v *fsm.View, c *dfsv1.Caller, ref *dfsv1.Ref) (*fsm.View, *dfsv1.Caller, *dfsv1.Ref, dfs.Index, error) {
	if !snapdir.Enters(v, c, ref) {
		return v, c, ref, 0, nil
	}
	found, err := snapdir.Resolve(v, c, ref)
	if err == nil && found.IsList() {
		err = dfserr.Errorf(dfserr.ErrInvalid, "%s holds all snapshots of its directory: name one of them", dfs.SnapshotDir)
	}
	if found.Snapshot != 0 {
		c = snapdir.Inside(c)
	}
	return found.View, c, &dfsv1.Ref{Inode: uint64(found.Inode)}, found.Snapshot, err
}
