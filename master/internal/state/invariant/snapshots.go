package invariant

import (
	"cmp"
	"encoding/binary"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// snapshotCheck is one call of Snapshots.
type snapshotCheck struct {
	schema.Records
	difference error
}

// Snapshots checks the invariants of the records about snapshots (docs/format/metadata.md),
// and returns ErrCorrupt for the first that does not hold. It needs memory for every old value, so
// it is meant for tests.
func Snapshots(v schema.Records) error {
	c := snapshotCheck{Records: v}
	c.checkPins(c.checkOldValues(c.checkRecords()))
	c.checkMirrors()
	return cmp.Or(v.Err(), c.difference)
}

func (c *snapshotCheck) found(format string, a ...any) {
	c.difference = cmp.Or(c.difference, dfserr.Errorf(dfserr.ErrCorrupt, "the records of snapshots disagree: "+format, a...))
}

// checkRecords compares the directories' records and the totals with the snapshots. It returns the
// bytes that each existing or deleted snapshot claims to retain.
func (c *snapshotCheck) checkRecords() map[dfs.Index]int64 {
	retained, own, below := map[dfs.Index]int64{}, map[dfs.InodeID][]uint64{}, map[dfs.InodeID]int64{}
	var snapshots, deleting, schedules int64
	_ = c.ScanSnapshots(schema.KindSnapshot, 0, func(s schema.Snapshot) bool {
		snapshots++
		retained[s.Index], own[s.Dir()] = s.GetRetainedBytes(), append(own[s.Dir()], uint64(s.Index))
		return true
	})
	_ = c.ScanSnapshots(schema.KindDeleted, 0, func(s schema.Snapshot) bool {
		deleting++
		retained[s.Index] = s.GetRetainedBytes()
		return true
	})
	compare := func(dir dfs.InodeID) {
		d := schema.Record[*dfsv1.DirectorySnapshots](c.Load, schema.AppendDirSnapsKey(nil, dir))
		if !slices.Equal(d.GetSnapshots(), own[dir]) || d.GetBelow() != below[dir] {
			c.found("directory %d has {%v}, want the snapshots %v and %d below", dir, d, own[dir], below[dir])
		}
	}
	for dir := range own {
		if !c.IsWithin(dir, dfs.RootInode) {
			c.found("directory %d has snapshots and was removed", dir)
		}
		for at := range c.Ancestors(dir) {
			if at != dir {
				below[at]++
			}
		}
	}
	for dir := range own {
		for at := range c.Ancestors(dir) {
			compare(at)
		}
	}
	_ = c.ScanIDs([]byte{schema.KindDirSnaps, '/'}, 0, func(dir uint64, value any) bool {
		if n, _, _ := c.Inode(dfs.InodeID(dir)); !n.IsDir() {
			c.found("inode %d has a record and is not a directory", dir)
		}
		compare(dfs.InodeID(dir))
		schedules += int64(len(value.(*dfsv1.DirectorySnapshots).GetSchedules()))
		return true
	})
	t := schema.Record[*dfsv1.SnapshotTotals](c.Load, schema.KeySnapshots)
	if t.GetSnapshots() != snapshots || t.GetDirectories() != int64(len(own)) || t.GetDeleting() != deleting || t.GetSchedules() != schedules {
		c.found("the totals are {%v}, want %d snapshots of %d directories, %d deleted, %d schedules", t, snapshots, len(own), deleting, schedules)
	}
	return retained
}

// checkMirrors compares the records of mirrors with the totals and with the snapshots.
func (c *snapshotCheck) checkMirrors() {
	var dirs []uint64
	_ = c.ScanIDs([]byte{schema.KindDirSnaps, '/'}, 0, func(dir uint64, value any) bool {
		d := value.(*dfsv1.DirectorySnapshots)
		if m := d.GetMirror(); m != nil {
			dirs = append(dirs, dir)
			lost := func(p *dfsv1.MirrorPair) bool { return p != nil && !slices.Contains(d.GetSnapshots(), p.GetOwn()) }
			if !c.IsWithin(dfs.InodeID(dir), dfs.RootInode) || lost(m.GetPair()) || lost(m.GetPartial().GetPair()) {
				c.found("the mirror of directory %d has lost its directory or its snapshot", dir)
			}
			if m.GetSession() != 0 && !m.GetUnfinished() || m.GetUnfinished() && m.GetState() != dfsv1.MirrorRecord_COPY {
				c.found("directory %d has the impossible round {%v}", dir, m)
			}
		}
		return true
	})
	if got := schema.Record[*dfsv1.SnapshotTotals](c.Load, schema.KeySnapshots).GetMirrors(); !slices.Equal(got, dirs) {
		c.found("the totals list the mirrors %v, want %v", got, dirs)
	}
}

// checkOldValues compares the old values with their references, and returns the pins that they
// need.
func (c *snapshotCheck) checkOldValues(retained map[dfs.Index]int64) map[dfs.ChunkID][]dfs.Index {
	references := map[string]uint32{}
	_ = c.Scan([]byte{schema.KindReference, '/'}, nil, func(suffix []byte, _ any) bool {
		index, oldKey := dfs.Index(binary.BigEndian.Uint64(suffix)), suffix[8:]
		old := schema.Record[*dfsv1.OldValue](c.Load, oldKey)
		if _, known := retained[index]; !known || old == nil {
			c.found("snapshot %d refers to %q, and one of them does not exist", index, oldKey)
		}
		references[string(oldKey)]++
		retained[index] -= old.GetBytes()
		return true
	})
	for index, bytes := range retained {
		if bytes != 0 {
			c.found("snapshot %d claims %d bytes more than its old values have", index, bytes)
		}
	}
	pins := map[dfs.ChunkID][]dfs.Index{}
	prefix := []byte{schema.KindOld, '/'}
	_ = c.Scan(prefix, nil, func(suffix []byte, value any) bool {
		old, oldKey := value.(*dfsv1.OldValue), slices.Concat(prefix, suffix)
		if n := references[string(oldKey)]; n == 0 || n != old.GetReferences() {
			c.found("%q has %d references and counts %d", oldKey, n, old.GetReferences())
		}
		if key, _ := schema.SplitOldKey(oldKey); key[0] == schema.KindFile {
			id, err := schema.PinnedChunk(key, old)
			pins[id], c.difference = append(pins[id], dfs.Index(old.GetPin())), cmp.Or(c.difference, err)
		}
		return true
	})
	return pins
}

func (c *snapshotCheck) checkPins(pins map[dfs.ChunkID][]dfs.Index) {
	_ = c.Chunks(0, func(id dfs.ChunkID, r *chunks.Record) bool {
		if id.IsStripe() { // no chunk follows
			return false
		}
		if slices.Sort(pins[id]); !slices.Equal(r.Pins, pins[id]) || r.Inode == 0 && len(r.Pins) == 0 {
			c.found("chunk %s of inode %d has the pins %v, want %v", id, r.Inode, r.Pins, pins[id])
		}
		if r.Adoptable != 0 && (r.Inode != 0 || !slices.Contains(r.Pins, r.Adoptable)) {
			c.found("chunk %s of inode %d can be adopted from %d, and has the pins %v", id, r.Inode, r.Adoptable, r.Pins)
		}
		if n := len(r.PinReplication); n != 0 && n != len(r.Pins) || r.Inode == 0 && r.Replication != r.SnapshotReplication() {
			c.found("chunk %s of inode %d has the factor %d, and %v for the pins %v", id, r.Inode, r.Replication, r.PinReplication, r.Pins)
		}
		delete(pins, id)
		return true
	})
	_ = c.ScanIDs([]byte{schema.KindGivenUp, '/'}, 0, func(id uint64, value any) bool {
		if n, want := value.(*dfsv1.GivenUpChunk).GetPins(), len(pins[dfs.ChunkID(id)]); n == 0 || int(n) != want {
			c.found("chunk %s was given up and counts %d pins, want %d", dfs.ChunkID(id), n, want)
		}
		delete(pins, dfs.ChunkID(id))
		return true
	})
	for id := range pins {
		c.found("a snapshot needs chunk %s, which has no record", id)
	}
}
