package snapdiff

import (
	"bytes"
	"encoding/binary"
	"iter"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// A diff keeps its findings and its changes in sorters. This file encodes them, so that their byte
// order is the order in which they are needed. The encodings never leave the process.

// findingKind is what a comparison has found out about an inode.
type findingKind byte

const (
	foundModified findingKind = iota // both sides have it, and it differs
	foundLost                        // only the side "from" has this name
	foundGained                      // only the side "to" has it
)

// appendFinding encodes a finding, which sorts by inode.
func appendFinding(b []byte, kind findingKind, l *link) []byte {
	b = append(binary.BigEndian.AppendUint64(b, uint64(l.Inode)), byte(kind), 0)
	if l.implied {
		b[len(b)-1] = 1
	}
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, uint64(l.dir)), l.Type)
	return append(b, l.name...)
}

func decodeFinding(b []byte) (kind findingKind, l link) {
	l.Inode, kind, l.implied = dfs.InodeID(binary.BigEndian.Uint64(b)), findingKind(b[8]), b[9] == 1
	l.dir, l.Type, l.name = dfs.InodeID(binary.BigEndian.Uint64(b[10:])), binary.BigEndian.Uint32(b[18:]), string(b[22:])
	return kind, l
}

// appendChange encodes a change. No path has a zero byte, so changes sort by their first path. The
// kinds sort in reverse, because a name is deleted before it is created.
func appendChange(b []byte, c *dfsv1.SnapshotChange) []byte {
	first, second := c.GetNewPath(), c.GetOldPath()
	if c.GetKind() == dfsv1.SnapshotChange_DELETED {
		first, second = second, first
	}
	b = append(append(b, first...), 0, ^byte(c.GetKind()))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, c.GetType()), c.GetInode())
	return append(b, second...)
}

func decodeChange(b []byte) *dfsv1.SnapshotChange {
	first, rest, _ := bytes.Cut(bytes.Clone(b), []byte{0})
	c := &dfsv1.SnapshotChange{
		Kind: dfsv1.SnapshotChange_Kind(^rest[0]), Type: binary.BigEndian.Uint32(rest[1:]), Inode: binary.BigEndian.Uint64(rest[5:]),
		NewPath: first, OldPath: rest[13:],
	}
	if c.GetKind() == dfsv1.SnapshotChange_DELETED {
		c.NewPath, c.OldPath = c.OldPath, c.NewPath
	}
	return c
}

// changesIn yields the changes in a sorter, and empties it.
func changesIn(s *sorter) iter.Seq[*dfsv1.SnapshotChange] {
	return func(yield func(*dfsv1.SnapshotChange) bool) {
		for record := range s.drain() {
			if !yield(decodeChange(record)) {
				return
			}
		}
	}
}
