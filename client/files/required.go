package files

import (
	"cmp"
	"math"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file decides whether the loss of a chunk's unsynced end is to be an error
// (docs/design/write-path.md#required-mutations).

// ownMutations tallies the mutations of a chunk that were acknowledged to this client.
type ownMutations struct {
	begun              bool // the chunk has no bytes from before them
	first, last, count dfs.Seq
}

// add counts a mutation. wasEmpty means that the chunk's seed, if it has one, is this client's too.
func (o *ownMutations) add(seq dfs.Seq, wasEmpty bool) {
	o.begun = o.begun || seq == 1 || seq == 2 && wasEmpty
	o.first, o.last, o.count = min(cmp.Or(o.first, seq), seq), max(o.last, seq), o.count+1
}

// areAll reports whether no other client has written before the last of them.
func (o *ownMutations) areAll() bool { return o.begun && o.count > o.last-o.first }

// countLocked returns a chunk's count in wire form. The loss of a required mutation blocks the
// whole chunk, so it requires none if a program may rely on synced bytes there.
func (in *inode) countLocked(k *openChunk) *dfsv1.HoleCount {
	count := &dfsv1.HoleCount{
		Chunk: uint64(k.writer.Location().Chunk), Version: uint64(k.count.version), Seq: uint64(k.count.seq), ChunkLength: k.count.length, Holes: k.count.holes,
	}
	if k.own.areAll() && !in.everSynced {
		count.RequiredSeq = uint64(k.writer.UnsyncedSeq())
	}
	return count
}

// countReported clears the chunk's count. A known loss is reported only once, or each later count
// would undo an administrator's revert.
func (k *openChunk) countReported() {
	k.count = holeCount{}
	k.own.begun = k.own.begun && k.writer.UnsyncedSeq() != math.MaxUint64
}
