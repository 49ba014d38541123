package chunks

import (
	"dfs/internal/dfs"
)

// MaxCounts bounds the counts in one command.
const MaxCounts = 1024

// Count is a primary's report of a chunk's length and holes after the mutation At.
type Count struct {
	Chunk  dfs.ChunkID
	At     Mutation
	Length int64 // of the chunk
	Holes  int64 // bytes below Length that are holes

	RequiredSeq dfs.Seq // replaces that of the record, unless it is 0
}

// Counted records the holes that primaries have counted in a file's chunks. It ignores counts for
// other files' chunks, and counts older than the recorded one.
func Counted(tx Txn, f *File, counts []Count) error {
	pins := 0
	for _, c := range counts {
		r, ok, err := tx.Chunk(c.Chunk)
		if err != nil {
			return err
		}
		if !ok || r.Inode != f.Inode || c.At.Before(r.Counted) {
			continue
		}
		if pins += len(r.Pins); pins > MaxPinsPerCommand {
			break // the holes only affect st_blocks, and must not make the command too big
		}
		span := f.ChunkSize() // bytes of the chunk below the file's true length, which may exceed the recorded length
		if r.Index == f.Chunks-1 {
			span = min(span, max(c.Length, f.Length-r.Index<<f.ChunkSizeLog2))
		}
		f.setHoles(&r, min(span, max(0, c.Holes+span-c.Length)))
		r.Counted = c.At
		if c.RequiredSeq != 0 && r.Replicated() {
			r.RequiredSeq = c.RequiredSeq
		}
		tx.SetChunk(c.Chunk, r)
	}
	return nil
}

// Acknowledged marks those chunks of a file born in which a writer has counted data. A count comes
// with the acknowledgement of a mutation, which every replica has had, whatever its version.
//
// It skips a chunk with several pins, which could make the command too big. Such a chunk was
// written before a snapshot, and so its primary has synced and reported it.
func Acknowledged(tx Txn, f *File, counts []Count) error {
	for _, c := range counts {
		r, _, err := tx.Chunk(c.Chunk)
		if err != nil {
			return err
		}
		if r.Inode == f.Inode && c.Length > 0 && len(r.Pins) <= 1 && markBorn(&r) {
			tx.SetChunk(c.Chunk, r)
		}
	}
	return nil
}

// setHoles sets a chunk's holes and adjusts the file's total.
func (f *File) setHoles(r *Record, holes int64) {
	f.Holes = max(0, f.Holes+holes-r.Holes)
	r.Holes = holes
}

// beyondChunks returns how many bytes of a file of the given length lie after its last chunk. They
// are all holes.
func (f *File) beyondChunks(length int64) int64 { return max(0, length-f.Chunks<<f.ChunkSizeLog2) }

// leaveTail accounts for the holes that arise when a chunk is added after the last one: the rest of
// the old last chunk, and the gap between the two. The file's length must be exact.
func leaveTail(tx Txn, f *File, index int64) error {
	if err := stretchTail(tx, f, f.Length, f.Chunks<<f.ChunkSizeLog2); err != nil {
		return err
	}
	f.Holes += max(0, index<<f.ChunkSizeLog2-max(f.Length, f.Chunks<<f.ChunkSizeLog2))
	return nil
}

// stretchTail counts the last chunk's part of the file range [length, to) as a hole.
func stretchTail(tx Txn, f *File, length, to int64) error {
	length = max(length, (f.Chunks-1)<<f.ChunkSizeLog2)
	grown := min(to, f.Chunks<<f.ChunkSizeLog2) - length
	if f.Chunks == 0 || grown <= 0 {
		return nil
	}
	id, r, ok, err := at(tx, f.Inode, f.Chunks-1)
	if err != nil || !ok {
		return err
	}
	f.setHoles(&r, r.Holes+grown)
	tx.SetChunk(id, r)
	return nil
}

// shrinkTail undoes leaveTail for a chunk that has become the last one again. Bytes beyond the
// file's recorded length are not holes.
func shrinkTail(tx Txn, f *File) error {
	if f.Chunks == 0 {
		return nil
	}
	id, r, ok, err := at(tx, f.Inode, f.Chunks-1)
	if err != nil || !ok {
		return err
	}
	end := f.Chunks << f.ChunkSizeLog2
	f.setHoles(&r, max(0, r.Holes-max(0, end-max(f.Length, end-f.ChunkSize()))))
	tx.SetChunk(id, r)
	return nil
}

// truncateHoles updates the holes of the chunk in which a file is truncated from current to length.
// The positions of the holes are unknown, so it assumes that they are at the end, as after an
// extending truncation. Counts from before the truncation are ignored from now on.
func truncateHoles(env Env, f *File, r *Record, length, current int64) {
	gone := min(current, (r.Index+1)<<r.ChunkSizeLog2) - length
	f.setHoles(r, min(max(0, r.Holes-gone), length-r.Index<<r.ChunkSizeLog2))
	r.Counted = Mutation{Version: dfs.Version(env.Index)}
}
