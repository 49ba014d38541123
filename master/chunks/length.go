package chunks

import (
	"cmp"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// holeProbe is the number of indexes that lastBelow probes before it scans all of a file's chunks.
const holeProbe = 16

// Truncate sets a file's length. tailLength is the file length that the proposer got for an open
// tail, or 0.
//
// Extending changes only the length. Shrinking deletes the chunks beyond the new end. The chunk
// that contains the new end gets a new version and a pending truncation, so that the removed bytes
// never reappear. If more than env.MaxDeleted chunks must go, Truncate deletes the last ones, sets
// the length to what remains (at least the wanted length) and sets more; the caller then repeats
// the call.
//
// Errors: ErrBusy if the chunk to truncate already has a pending truncation, which must complete
// first (CutDone), or is coded and must be decoded first.
func Truncate(tx Txn, env Env, f *File, length, tailLength int64) (more bool, err error) {
	if f.Chunks == 0 {
		if int64(len(f.Inline)) > length {
			f.Inline = f.Inline[:length:length]
		}
		f.Length, f.Holes = length, 0
		return false, nil
	}
	current := f.exact(tailLength)
	if length < current {
		if err := checkTruncatable(tx, f, length); err != nil {
			return false, err
		}
	}
	f.Holes -= f.beyondChunks(current)
	keep := (length + f.ChunkSize() - 1) >> f.ChunkSizeLog2 // chunks from this index on are deleted
	if keep < f.Chunks {
		var done bool
		if done, err = dropFrom(tx, env, f, keep); err != nil {
			return false, err
		}
		if !done {
			f.Length = min(max(length, f.Chunks<<f.ChunkSizeLog2), current)
			f.Holes = max(0, f.Holes) + f.beyondChunks(f.Length)
			return true, nil
		}
	}
	if length < current {
		err = orderTruncation(tx, env, f, length, current)
	} else {
		err = stretchTail(tx, f, current, length)
	}
	if err != nil {
		return false, err
	}
	f.Length, f.Holes = length, max(0, f.Holes)+f.beyondChunks(length)
	if f.Chunks == 0 {
		f.Holes = 0
	}
	f.TailOpen = f.TailOpen && f.Chunks > 0
	return false, nil
}

// Grow extends a file to at least length, and reports whether it was shorter. It never removes
// data, even if the file has grown since the proposer got tailLength.
func Grow(tx Txn, f *File, length, tailLength int64) (grown bool, err error) {
	current := f.exact(tailLength)
	if length <= current {
		return false, nil
	}
	if err := stretchTail(tx, f, current, length); err != nil {
		return false, err
	}
	if f.Chunks > 0 {
		f.Holes = max(0, f.Holes-f.beyondChunks(current)) + f.beyondChunks(length)
	}
	f.Length = length
	return true, nil
}

// exact returns the file's length, given the length that the proposer got for an open tail.
func (f *File) exact(tailLength int64) int64 {
	if !f.TailOpen {
		return f.Length
	}
	return max(f.Length, min(tailLength, f.Chunks<<f.ChunkSizeLog2))
}

// dropFrom deletes a file's chunks from index keep on, and updates f.Chunks. If there are too many
// for one command it deletes the last ones. It reports whether it deleted all.
func dropFrom(tx Txn, env Env, f *File, keep int64) (bool, error) {
	limit := cmp.Or(env.MaxDeleted, MaxPerCommand)
	from := max(keep, f.Chunks-int64(limit))
	refs, _, err := list(tx, f.Inode, from, limit)
	if err != nil {
		return false, err
	}
	for _, ref := range refs {
		r, err := discard(tx, env, f.Inode, ref.index, ref.id)
		if err != nil {
			return false, err
		}
		f.Holes -= r.Holes
	}
	last, err := lastBelow(tx, f.Inode, from)
	if err != nil {
		return false, err
	}
	f.Holes -= (f.Chunks - (last + 1) - int64(len(refs))) << f.ChunkSizeLog2 // the chunks that did not exist
	f.Chunks = last + 1
	return f.Chunks <= keep, nil
}

// lastBelow returns the greatest index below bound at which a file has a chunk, or -1.
func lastBelow(tx Txn, inode dfs.InodeID, bound int64) (int64, error) {
	for i := bound - 1; i >= 0 && i >= bound-holeProbe; i-- {
		if _, ok, err := tx.FileChunk(inode, i); err != nil || ok {
			return i, err
		}
	}
	last := int64(-1)
	if bound <= holeProbe {
		return last, nil
	}
	err := tx.FileChunks(inode, 0, func(index int64, _ dfs.ChunkID) bool {
		if index >= bound {
			return false
		}
		last = index
		return true
	})
	return last, err
}

// DropEmpty deletes a file's last chunk, which must be unwritten, so that appends can go to the
// file's real end before that chunk. It does nothing and returns false if the chunk is no longer
// the last, has another version, or is reached by the recorded length.
func DropEmpty(tx Txn, env Env, f *File, id dfs.ChunkID, version dfs.Version) (bool, error) {
	r, err := current(tx, f, id, version)
	if err != nil || r == nil || r.Index != f.Chunks-1 || f.Length >= r.Index<<r.ChunkSizeLog2 {
		return false, err
	}
	if _, err := dropFrom(tx, env, f, r.Index); err != nil {
		return false, err
	}
	if err := shrinkTail(tx, f); err != nil {
		return false, err
	}
	f.Holes = max(0, f.Holes) + f.beyondChunks(f.Length)
	if f.Chunks == 0 {
		f.Holes, f.TailOpen = 0, false
	}
	return true, nil
}

// Refill creates chunk 0 of an empty file with data as its seed. It replaces the file's only chunk,
// which must be unwritten and have the given id and version; id 0 means that the file has no chunk.
// If the file does not match, nothing changes and Added.New is false.
func Refill(tx Txn, env Env, f *File, id dfs.ChunkID, version dfs.Version, replicas []dfs.ServerID, data []byte) (Added, error) {
	if err := checkReplicas(replicas); err != nil {
		return Added{}, err
	}
	r, err := current(tx, f, id, version)
	if err != nil || (r != nil) != (f.Chunks == 1) || f.Chunks > 1 || f.Length > 0 {
		return Added{}, err
	}
	if r != nil {
		if _, err := dropFrom(tx, env, f, 0); err != nil {
			return Added{}, err
		}
	}
	f.Inline, f.Length, f.TailOpen = data, int64(len(data)), false
	return Add(tx, env, f, 0, replicas, 0)
}

// chunkToTruncate returns the chunk that contains the new end of a shortened file. ok is false if
// the end is on a chunk boundary or in a hole.
func chunkToTruncate(tx Txn, f *File, length int64) (id dfs.ChunkID, r Record, ok bool, err error) {
	if length&(f.ChunkSize()-1) == 0 {
		return 0, Record{}, false, nil
	}
	return at(tx, f.Inode, length>>f.ChunkSizeLog2)
}

// checkTruncatable returns ErrBusy if the chunk to truncate is coded, or already has a pending
// truncation.
func checkTruncatable(tx Txn, f *File, length int64) error {
	id, r, ok, err := chunkToTruncate(tx, f, length)
	switch {
	case err != nil || !ok:
		return err
	case r.Coded != nil:
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %s must first be decoded", id)
	case r.TruncateVersion != 0:
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %s must first be truncated to %d", id, r.TruncateLength)
	}
	return nil
}

// orderTruncation records a pending truncation in the chunk that contains the new end of a file
// that shrinks from current to length.
func orderTruncation(tx Txn, env Env, f *File, length, current int64) error {
	id, r, ok, err := chunkToTruncate(tx, f, length)
	if err != nil || !ok {
		return err
	}
	if err := r.advance(tx, env); err != nil {
		return err
	}
	r.TruncateLength, r.TruncateVersion = length&(f.ChunkSize()-1), r.Version
	r.RequiredLength = min(r.RequiredLength, r.TruncateLength)
	truncateHoles(env, f, &r, length, current)
	tx.SetChunk(id, r)
	return nil
}

// WriteInline puts data at an offset of a file without chunks, filling a gap with zeros, and
// returns the offset. With atEnd the offset is the file's length. Errors: ErrInlineMoved when the
// file has chunks; ErrFileTooLarge beyond dfs.InlineMax; ErrInvalid for an offset below 0.
func WriteInline(f *File, off int64, atEnd bool, data []byte) (int64, error) {
	if f.Chunks > 0 {
		return 0, dfserr.Errorf(dfserr.ErrInlineMoved, "inode %d", f.Inode)
	}
	if atEnd {
		off = f.Length
	}
	if off < 0 {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "write inode %d at %d", f.Inode, off)
	}
	if !dfs.CheckRange(off, int64(len(data)), dfs.InlineMax) {
		return 0, dfserr.Errorf(dfserr.ErrFileTooLarge, "write %d bytes at %d of inode %d: inline data ends at %d", len(data), off, f.Inode, dfs.InlineMax)
	}
	if len(data) == 0 {
		return off, nil
	}
	end := off + int64(len(data))
	merged := make([]byte, max(end, int64(len(f.Inline))))
	copy(merged, f.Inline)
	copy(merged[off:], data)
	f.Inline = merged
	f.Length = max(f.Length, end)
	return off, nil
}

// Commit is a client's report of a file's length after its writes were acknowledged.
type Commit struct {
	Length   int64       // the file is at least this long
	Chunk    dfs.ChunkID // the chunk that holds the last byte; 0 if nothing was written to chunks
	Version  dfs.Version // the version under which the writes were acknowledged
	Modified bool        // bytes were written
	Closing  bool        // no other writer has the file open, so the tail may be finalized
}

// CommitLength raises a file's length. A length within the recorded one is accepted with any
// version. A greater one needs the chunk's current version, because the bytes may otherwise have
// been truncated since. Errors: ErrStaleVersion; ErrInvalid for a length outside the chunk.
func CommitLength(tx Txn, f *File, c Commit) error {
	if c.Length < 0 || c.Length > dfs.MaxFileLength {
		return dfserr.Errorf(dfserr.ErrInvalid, "length %d of inode %d", c.Length, f.Inode)
	}
	covered := c.Length <= f.Length
	current, err := current(tx, f, c.Chunk, c.Version)
	if err != nil {
		return err
	}
	if current == nil {
		if !covered {
			return dfserr.Errorf(dfserr.ErrStaleVersion, "length %d of inode %d by version %d of chunk %s", c.Length, f.Inode, c.Version, c.Chunk)
		}
		if f.Chunks == 0 {
			f.TailOpen = false
		}
		return nil
	}
	r := *current
	if !covered && (c.Length <= r.Index<<r.ChunkSizeLog2 || c.Length > (r.Index+1)<<r.ChunkSizeLog2) {
		return dfserr.Errorf(dfserr.ErrInvalid, "length %d of inode %d does not end in its chunk %d", c.Length, f.Inode, r.Index)
	}
	// Writes acknowledged under the chunk's current version prove that its replicas exist.
	if (!covered || c.Modified && len(r.Seed) == 0) && c.Length > r.Index<<r.ChunkSizeLog2 && markBorn(&r) {
		tx.SetChunk(c.Chunk, r)
	}
	f.Length = max(f.Length, c.Length)
	if c.Closing && r.Index == f.Chunks-1 {
		f.TailOpen = false
	}
	return nil
}

// current returns a chunk's record if the chunk belongs to the file and has this version, else nil.
func current(tx Txn, f *File, id dfs.ChunkID, version dfs.Version) (*Record, error) {
	if id == 0 {
		return nil, nil
	}
	r, ok, err := tx.Chunk(id)
	if err != nil || !ok || r.Inode != f.Inode || r.Version != version {
		return nil, err
	}
	return &r, nil
}

// OpenTail records that the last chunk's primary knows the file's exact length. A file without
// chunks has no tail.
func OpenTail(f *File) { f.TailOpen = f.Chunks > 0 }

// FinalizeTail finalizes an open tail with the file length (not the chunk length) that the last
// chunk's primary reported. It does nothing and returns false unless the chunk is still the last
// one and has that version.
func FinalizeTail(tx Txn, f *File, length int64, id dfs.ChunkID, version dfs.Version) (bool, error) {
	if !f.TailOpen {
		return false, nil
	}
	r, err := current(tx, f, id, version)
	if err != nil || r == nil || r.Index != f.Chunks-1 {
		return false, err
	}
	if length > f.Chunks<<f.ChunkSizeLog2 {
		length = f.Chunks << f.ChunkSizeLog2
	}
	if markBornByLength(f, r, length) {
		tx.SetChunk(id, *r)
	}
	f.Length = max(f.Length, length)
	f.TailOpen = false
	return true, nil
}
