package chunks

import (
	"dfs/internal/dfs"
)

// MaxCounts bounds the counts that one command takes.
const MaxCounts = 1024

// Count is what the primary of a chunk has said of it after a mutation.
type Count struct {
	Chunk  dfs.ChunkID
	At     Mutation
	Length int64 // of the chunk
	Holes  int64 // bytes below Length that hold nothing
}

// Counted takes over what primaries have counted in chunks of a file. Counts of other files'
// chunks, and such as are older than what is known, are ignored.
func Counted(tx Txn, f *File, counts []Count) error {
	for _, c := range counts {
		r, ok, err := tx.Chunk(c.Chunk)
		if err != nil {
			return err
		}
		if !ok || r.Inode != f.Inode || c.At.before(r.Counted) {
			continue
		}
		span := f.ChunkSize() // how much of the chunk is below the file's length, which the master may not know of yet
		if r.Index == f.Chunks-1 {
			span = min(span, max(c.Length, f.Length-r.Index<<f.ChunkSizeLog2))
		}
		f.setHoles(&r, min(span, max(0, c.Holes+span-c.Length)))
		r.Counted = c.At
		tx.SetChunk(c.Chunk, r)
	}
	return nil
}

// setHoles changes a chunk's part of the file's holes.
func (f *File) setHoles(r *Record, holes int64) {
	f.Holes = max(0, f.Holes+holes-r.Holes)
	r.Holes = holes
}

// beyondChunks is how much of a file of some length lies after its last chunk: all of it is a hole.
func (f *File) beyondChunks(length int64) int64 { return max(0, length-f.Chunks<<f.ChunkSizeLog2) }

// leaveTail counts what becomes a hole when the file, whose length is known exactly, gets a chunk
// at an index after the last one: the rest of the last chunk, and what is between the two.
func leaveTail(tx Txn, f *File, index int64) error {
	if err := stretchTail(tx, f, f.Length, f.Chunks<<f.ChunkSizeLog2); err != nil {
		return err
	}
	f.Holes += max(0, index<<f.ChunkSizeLog2-max(f.Length, f.Chunks<<f.ChunkSizeLog2))
	return nil
}

// stretchTail counts as a hole what the last chunk has between the file's length and a greater one.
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

// shrinkTail takes back what leaveTail has counted in the chunk that is the last one again: what
// lies beyond the file's length, as far as that is known, is no hole.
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

// truncateHoles counts the holes of a chunk that a file of length current is cut in. Where in the chunk
// they are is not known: they are taken for the last of it, as after a truncation that made the
// file longer. Counts from before the cut are not taken any more.
func truncateHoles(env Env, f *File, r *Record, length, current int64) {
	gone := min(current, (r.Index+1)<<r.ChunkSizeLog2) - length
	f.setHoles(r, min(max(0, r.Holes-gone), length-r.Index<<r.ChunkSizeLog2))
	r.Counted = Mutation{Version: dfs.Version(env.Index)}
}
