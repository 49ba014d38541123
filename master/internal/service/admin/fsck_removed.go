package admin

import (
	"fmt"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/listing"
	dfsv1 "dfs/proto/dfs/v1"
)

// A removed file keeps its chunks while it is open, and health counts them. Root's check of the
// whole file system therefore covers such files, between the live tree and the snapshots.

// coversRemoved reports whether a check that includes snapshots includes removed files too.
func (p *fsckPage) coversRemoved(start dfs.InodeID) bool {
	return start == dfs.RootInode && p.caller.IsRoot() && len(p.caller.Within) == 0
}

// checkRemoved checks one page of the removed files that are open.
func (p *fsckPage) checkRemoved() error {
	if !p.coversRemoved(dfs.InodeID(p.at.GetStart())) {
		return errOtherCursor()
	}
	p.next = &dfsv1.FsckCursor{Start: p.at.GetStart(), Snapshot: 1, Totals: p.totals}
	var ids []dfs.InodeID
	err := p.view.Orphans(dfs.InodeID(p.at.GetRemoved()-1), func(id dfs.InodeID, _ namespace.Orphan) bool {
		ids = append(ids, id)
		return len(ids) <= p.size
	})
	for i := 0; i < len(ids) && err == nil && p.next.GetRemoved() == 0; i++ {
		if i == p.size || p.full() {
			p.next.Removed = uint64(ids[i])
		} else if p.isOpen(ids[i]) {
			err = p.selectRemoved(ids[i])
		}
	}
	if err == nil {
		err = p.countReplicas()
	}
	for i := 0; i < len(p.chunks) && err == nil; i++ {
		err = p.judge(&p.chunks[i], p.replicas.Settings().MinReplicas)
		p.next.Missing = p.next.GetIndex() > 0 && p.chunks[i].file.missing
	}
	return err
}

// selectRemoved lists the chunks of a removed file, and moves the cursor if they do not all fit.
func (p *fsckPage) selectRemoved(id dfs.InodeID) error {
	n, _, err := p.view.Inode(id)
	if err != nil || n.Chunks == 0 {
		return err
	}
	f := &checkedFile{
		WalkEntry: &listing.WalkEntry{Inode: id}, length: n.Length, chunkSize: n.ChunkSize(), path: fmt.Appendf(nil, "(removed but open: inode %d)", id),
	}
	from := int64(0)
	if uint64(id) == p.at.GetRemoved() {
		from, f.missing = p.at.GetIndex(), p.at.GetMissing()
	}
	return p.view.FileChunks(id, from, func(index int64, chunk dfs.ChunkID) bool {
		if p.full() {
			p.next.Removed, p.next.Index = uint64(id), index
			return false
		}
		p.chunks = append(p.chunks, checkedChunk{file: f, id: chunk, index: index})
		return true
	})
}
