package kcache

import (
	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// This file keeps the kernel's references in the mount's state file, so that the next process knows
// them (docs/format/mount-state.md). Grants are not saved: the next process lets them expire.

// Inherit loads the references that earlier processes have counted, keeps the state file current
// from then on, and returns the inodes. It does not call refers for them. It must precede the first
// request.
func (t *AttrTracker) Inherit(state *statefile.File) (inodes []dfs.InodeID) {
	t.savedInodes = state.Table(statefile.Inodes)
	t.savedRemoved = state.Table(statefile.RemovedDirs)
	for _, r := range t.savedInodes.Records() {
		inode := dfs.InodeID(r.Key())
		t.shard(inode).inodes[inode] = trackedInode{lookups: r.Get(0), saved: r, inherited: true}
		inodes = append(inodes, inode)
	}
	t.count.Store(int64(len(inodes)))
	for _, r := range t.savedRemoved.Records() {
		a := removedAttr(r)
		s := t.shard(a.Inode)
		if e, ok := s.inodes[a.Inode]; ok {
			e.removed = &removedDir{a, r}
			s.inodes[a.Inode] = e
		}
	}
	return inodes
}

func removedValues(a *wire.Attr) []uint64 {
	return []uint64{
		uint64(a.Mode), uint64(a.UID), uint64(a.GID), uint64(a.Length),
		uint64(a.AtimeNS), uint64(a.MtimeNS), uint64(a.CtimeNS), uint64(a.BtimeNS),
	}
}

func removedAttr(r statefile.Record) wire.Attr {
	return wire.Attr{
		Inode: dfs.InodeID(r.Key()), Mode: uint32(r.Get(0)), UID: uint32(r.Get(1)), GID: uint32(r.Get(2)), Length: int64(r.Get(3)),
		AtimeNS: int64(r.Get(4)), MtimeNS: int64(r.Get(5)), CtimeNS: int64(r.Get(6)), BtimeNS: int64(r.Get(7)),
	}
}

// Inherit is AttrTracker.Inherit for the stand-ins and the parents of directories. referenced
// reports whether the kernel references an inode.
func (d *Dentries) Inherit(state *statefile.File, referenced func(dfs.InodeID) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.savedStandIns = state.Table(statefile.StandIns)
	d.savedParents = state.Table(statefile.Parents)
	for _, r := range d.savedParents.Records() {
		if dir := dfs.InodeID(r.Key()); referenced(dir) {
			d.locations[dir] = placed{Location{Parent: fuse.NodeID(r.Get(0))}, r}
		} else {
			d.savedParents.Remove(r)
		}
	}
	for _, r := range d.savedStandIns.Records() {
		node := fuse.NodeID(r.Key())
		d.standIns[node] = &standIn{node: node, lookups: r.Get(0), dir: dfs.InodeID(r.Get(1)), saved: r}
		d.made = max(d.made, node-firstStandIn+1)
	}
}
