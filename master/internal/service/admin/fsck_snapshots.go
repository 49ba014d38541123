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
	"dfs/internal/permission"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/service/snapdir"
	"dfs/master/internal/state/listing"
	"dfs/master/internal/state/retained"
	"dfs/master/internal/state/snapdiff"
	dfsv1 "dfs/proto/dfs/v1"
)

// Most chunks of a snapshot also belong to a live file, and are checked with it. With
// include_snapshots, fsck therefore walks no snapshot. It reads each one's list of the chunks that
// have changed since, checks those that the walk has not met, and reports the states that are lost.
// Several lists may have a chunk. Only the newest of them checks and counts it, which needs no
// memory of the earlier pages. The check begins with the newest list, because the chunks of a
// snapshot that is deleted meanwhile pass to an older one. They may then count twice, but none is
// left out.

// A page of those lists is short, because the leader may ask a chunkserver about each chunk.
const (
	maxKeptPage  = 256
	keptParallel = 64
)

// snapshotPage is a page of those lists.
type snapshotPage struct {
	*fsckPage
	start   dfs.InodeID
	covered map[dfs.InodeID]bool // the results of covers
	missing dfs.InodeID          // the last file with a missing chunk
}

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
	lists, err := retained.Lists(p.view.Records())
	if err != nil {
		return err
	}
	page := snapshotPage{fsckPage: p, start: start, covered: map[dfs.InodeID]bool{}, missing: dfs.InodeID(p.at.GetInode())}
	left := min(p.size, maxKeptPage)
	at := dfs.Index(p.at.GetList())
	for i, s := range slices.Backward(lists) {
		if done := at != 0 && s.Index > at; done || !page.covers(s.Dir()) {
			continue
		}
		var cursor []byte
		if s.Index == at {
			cursor = p.at.GetPath()
		}
		kept, err := retained.KeptBy(p.view.Records(), s, cursor, left)
		if err == nil {
			err = page.checkKept(ctx, kept, lists[i+1:])
		}
		if err != nil {
			return err
		}
		if left -= len(kept); left == 0 {
			p.next = &dfsv1.FsckCursor{
				Start: uint64(start), Snapshot: 1, List: uint64(s.Index), Path: kept[len(kept)-1].Cursor,
				Inode: uint64(page.missing), Totals: p.totals,
			}
			break
		}
	}
	_, err = p.view.SnapshotTotals() // it returns any error that the view has met, also in covers
	return err
}

// covers reports whether the check includes the snapshots of a directory.
func (p *snapshotPage) covers(dir dfs.InodeID) bool {
	is, known := p.covered[dir]
	if !known {
		below, _ := p.view.IsBelow(dir, p.start)
		is = below && p.pathOfList(dir) != nil
		p.covered[dir] = is
	}
	return is
}

// checkKept checks some chunks of one list. later are the newer lists.
func (p *snapshotPage) checkKept(ctx context.Context, kept []retained.KeptChunk, later []fsm.Snapshot) error {
	kept = slices.DeleteFunc(slices.Clone(kept), func(k retained.KeptChunk) bool { return k.Last == 0 })
	records, err := p.recordsOf(ctx, kept)
	if err != nil {
		return err
	}
	checked, defective := make([]*checkedChunk, len(kept)), map[dfs.Index][]dfs.InodeID{}
	for i := range kept {
		k := &kept[i]
		if checked[i], err = p.examine(k, records[i], later); err != nil {
			return err
		}
		if c := checked[i]; c != nil && (c.live < c.want || c.corrupt > 0) {
			defective[k.Last] = append(defective[k.Last], k.Inode)
		}
	}
	paths := map[dfs.Index]map[dfs.InodeID][]byte{}
	for index, files := range defective {
		if paths[index], err = p.pathsIn(index, files...); err != nil {
			return err
		}
	}
	for i, c := range checked {
		if c == nil {
			continue
		}
		k := &kept[i]
		if c.file.path = paths[k.Last][k.Inode]; c.file.path == nil && slices.Contains(defective[k.Last], k.Inode) {
			if c.file.path, err = p.otherPath(k); err != nil {
				return err
			}
		}
		c.file.missing, c.file.hidden = k.Inode == p.missing, c.file.path == nil
		if err := p.judge(c, p.replicas.Settings().MinReplicas); err != nil {
			return err
		}
		p.countKeptBytes(c)
		if c.file.missing {
			p.missing = k.Inode
		}
	}
	return nil
}

// countKeptBytes adds the size of a chunk that no file of the walk has counted.
func (p *fsckPage) countKeptBytes(c *checkedChunk) {
	if c.givenUp {
		return
	}
	p.totals.Bytes += c.length()
	if c.isCoded() {
		p.totals.CodedBytes += c.length()
	}
}

// recordsOf returns the records of kept chunks, with nil for those that were given up. It adds the
// losses that only the replicas know of. The last state of a chunk without an owner cannot have
// been merged away.
func (p *fsckPage) recordsOf(ctx context.Context, kept []retained.KeptChunk) ([]*chunks.Record, error) {
	records := make([]*chunks.Record, len(kept))
	var g errgroup.Group
	g.SetLimit(keptParallel)
	for i, k := range kept {
		rec, ok, err := p.view.Chunk(k.Chunk)
		if err == nil && !ok {
			err = p.checkGivenUp(k.Chunk, k.Inode)
		}
		if err != nil {
			return nil, cmp.Or(g.Wait(), err)
		}
		if !ok {
			continue
		}
		if records[i] = &rec; rec.Lost(k.Last) || rec.Adoptable != 0 && len(rec.Pins) == 1 {
			continue
		}
		g.Go(func() error {
			if p.replicas.Calls.HasLost(ctx, k.Chunk, &rec, k.Last) {
				rec.LostAfter, rec.LostBefore = max(1, k.First)-1, k.Last+1
			}
			return nil
		})
	}
	return records, cmp.Or(g.Wait(), ctx.Err())
}

// examine reports the lost states of a kept chunk, and counts its replicas. It returns nil if the
// walk or a later list checks those.
func (p *snapshotPage) examine(k *retained.KeptChunk, rec *chunks.Record, later []fsm.Snapshot) (*checkedChunk, error) {
	s, err := p.view.Snapshot(k.Last)
	if err != nil {
		return nil, err
	}
	if rec == nil {
		c, err := p.chunkIn(s, k.Chunk, &chunks.Record{}, k.FileIndex)
		if err == nil {
			c.givenUp = true
		}
		return c, err
	}
	err = p.reportLost(k.Chunk, rec, k.FileIndex, func(lost fsm.Snapshot) bool {
		return lost.Dir() == s.Dir() && k.First <= lost.Index && lost.Index <= k.Last
	})
	elsewhere := false
	if err == nil && rec.Inode != 0 { // the file may have been moved out of the tree, or removed while it is open
		elsewhere, err = p.view.IsBelow(rec.Inode, p.start)
		elsewhere = elsewhere || p.coversRemoved(p.start) && p.isOpen(rec.Inode)
	}
	if err == nil && !elsewhere {
		elsewhere, err = retained.KeptLater(p.view.Records(), k, rec.Pins, later, p.covers)
	}
	if err != nil || elsewhere {
		return nil, err
	}
	c, err := p.chunkIn(s, k.Chunk, rec, k.FileIndex)
	if err == nil {
		p.countMembers(c, rec)
	}
	return c, err
}

// otherPath returns a path for a kept chunk whose file was not found in its newest snapshot. A list
// may name a file that only older snapshots have, or none. Root must learn of the chunk anyway, and
// gets the snapshot's own path as the last resort. Other callers get nil.
func (p *fsckPage) otherPath(k *retained.KeptChunk) ([]byte, error) {
	s, err := p.view.Snapshot(k.Last)
	if err != nil || !p.caller.IsRoot() {
		return nil, err
	}
	all, err := p.view.SnapshotsOf(s.Dir())
	if err != nil {
		return nil, err
	}
	for _, older := range slices.Backward(all) {
		if k.First <= older.Index && older.Index < k.Last {
			if paths, err := p.pathsIn(older.Index, k.Inode); len(paths) > 0 || err != nil {
				return paths[k.Inode], err
			}
		}
	}
	return append(p.pathOfList(s.Dir()), s.GetName()...), nil
}

// reportLost reports a chunk as missing in each of the selected snapshots that has lost its state
// of it, through a revert or the restore of a master. The totals count it once.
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
	counted := false
	for _, s := range lost {
		var c *checkedChunk
		if err == nil {
			c, err = p.lostIn(s, id, rec, at)
		}
		if err != nil || c == nil {
			continue
		}
		if !counted {
			p.countMissing(c)
		}
		counted = true
		p.report(c, "missing")
	}
	return err
}

// lostIn describes a chunk whose state a snapshot has lost. It returns nil if the caller finds no
// file with that chunk there.
func (p *fsckPage) lostIn(s fsm.Snapshot, id dfs.ChunkID, rec *chunks.Record, at fsm.FileIndex) (*checkedChunk, error) {
	paths, err := p.pathsIn(s.Index, at.Inode)
	if len(paths) == 0 || err != nil {
		return nil, err
	}
	past, err := p.view.AsOf(s.Index)
	if err != nil {
		return nil, err
	}
	if there, _, err := past.FileChunk(at.Inode, at.Index); there != id {
		return nil, err
	}
	c, err := p.chunkIn(s, id, rec, at)
	if err == nil {
		c.file.path, c.lost = paths[at.Inode], true
	}
	return c, err
}

// chunkIn describes a chunk of a file in a snapshot, without its path and its replicas.
func (p *fsckPage) chunkIn(s fsm.Snapshot, id dfs.ChunkID, rec *chunks.Record, at fsm.FileIndex) (*checkedChunk, error) {
	past, err := p.view.AsOf(s.Index)
	if err != nil {
		return nil, err
	}
	n, _, err := past.Inode(at.Inode) // a list may name a file that is not in the snapshot
	file := &checkedFile{WalkEntry: &listing.WalkEntry{Inode: at.Inode}, length: n.Length, chunkSize: n.ChunkSize()}
	c := &checkedChunk{file: file, id: id, index: at.Index, snapshot: s.Index}
	p.describe(c, rec)
	return c, err
}

// pathOfList returns "DIR/.snapshot/", or nil if the caller cannot get there.
func (p *fsckPage) pathOfList(dir dfs.InodeID) []byte {
	path, err := p.view.DirPath(dir)
	if err != nil {
		return nil
	}
	_, n, err := namespace.ResolveToUse(p.view, p.caller, namespace.Ref{Path: path})
	if err != nil || namespace.Check(p.caller, dir, &n, permission.Exec) != nil {
		return nil
	}
	return slices.Concat(bytes.TrimSuffix(path, []byte("/")), []byte("/"+dfs.SnapshotDir+"/"))
}

// pathsIn returns the paths in a snapshot of those files that the caller can find there.
func (p *fsckPage) pathsIn(snapshot dfs.Index, files ...dfs.InodeID) (map[dfs.InodeID][]byte, error) {
	s, err := p.view.Snapshot(snapshot)
	if err != nil {
		return nil, err
	}
	list := p.pathOfList(s.Dir())
	if list == nil {
		return nil, nil
	}
	paths, err := snapdiff.FilePaths(p.view.Records(), p.caller, s.Dir(), files, snapshot)
	for file, below := range paths {
		paths[file] = slices.Concat(list, s.GetName(), []byte("/"), below)
	}
	return paths, err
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
