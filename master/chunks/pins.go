package chunks

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file has the operations on chunks that snapshots need (docs/design/snapshots.md).

// MaxPinsPerCommand bounds the pins in the records that one command rewrites, plus those of the
// last record.
const MaxPinsPerCommand = 1 << 16

// Renew gives a chunk a new version with the same replicas, which fences its writers. Errors:
// ErrNotExist.
func Renew(tx Txn, env Env, id dfs.ChunkID) (Record, error) {
	r, err := get(tx, id)
	if err != nil {
		return Record{}, err
	}
	err = r.advance(tx, env)
	tx.SetChunk(id, r)
	return r, err
}

// Pin adds a pin that is newer than all others, with the record's replication factor.
func (r *Record) Pin(pin dfs.Index) {
	factors := append(r.pinFactors(), r.Replication)
	r.Pins = append(slices.Clip(r.Pins), pin)
	r.setPinFactors(factors)
}

// Unpin removes a pin. An ownerless chunk is deleted with its last pin. Any other gets a new
// version, because replicas release a pin only then. Errors: ErrNotExist.
func Unpin(tx Txn, env Env, id dfs.ChunkID, pin dfs.Index) error {
	r, err := get(tx, id)
	if err != nil {
		return err
	}
	if i := slices.Index(r.Pins, pin); i >= 0 {
		factors := slices.Delete(r.pinFactors(), i, i+1)
		r.Pins = slices.Delete(slices.Clone(r.Pins), i, i+1)
		r.setPinFactors(factors)
	}
	if r.Inode == 0 && len(r.Pins) == 0 {
		return destroy(tx, env, id, &r)
	}
	if r.Adoptable == pin {
		r.Adoptable = 0
	}
	tx.SetChunk(id, r)
	_, err = Renew(tx, env, id)
	return err
}

// GiveUp deletes an ownerless chunk in spite of its pins, and returns their number. Errors:
// ErrNotExist; ErrStaleVersion if the chunk's version is not expect; ErrInvalid if it has an owner.
func GiveUp(tx Txn, env Env, id dfs.ChunkID, expect dfs.Version) (pins int, err error) {
	r, err := expected(tx, id, expect)
	switch {
	case err != nil:
		return 0, err
	case r.Fragments != nil:
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "%s is the stripe of chunk %s", id, r.Fragments.Chunk)
	case r.Inode != 0:
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "chunk %s belongs to inode %d", id, r.Inode)
	}
	return len(r.Pins), destroy(tx, env, id, &r)
}

// Lose records that the snapshots strictly between two indexes have lost their state of the chunk.
func (r *Record) Lose(after, before dfs.Index) {
	if r.LostBefore != 0 {
		after = min(after, r.LostAfter)
	}
	r.LostAfter, r.LostBefore = after, max(before, r.LostBefore)
}

// Lost reports whether a snapshot has lost its state of the chunk.
func (r *Record) Lost(snapshot dfs.Index) bool {
	return r.LostAfter < snapshot && snapshot < r.LostBefore
}

// Adopt makes an ownerless chunk the new last chunk of a file, at the index that it had before. Its
// data ends at the offset end of the file. The file must have no inline data and no open tail.
// Errors: ErrNotExist.
func Adopt(tx Txn, env Env, f *File, id dfs.ChunkID, end int64) (Record, error) {
	r, err := get(tx, id)
	if err != nil {
		return Record{}, err
	}
	// Once the file covers the chunk's range, that range is a hole, which the chunk then fills.
	if _, err := Grow(tx, f, end, 0); err != nil {
		return Record{}, err
	}
	if f.Chunks == 0 {
		f.Holes = f.Length
	}
	start := r.Index << r.ChunkSizeLog2
	data := max(0, end-start-r.Holes)
	r.Holes = min(f.ChunkSize(), f.Length-start) - data
	f.Chunks, f.Holes = r.Index+1, f.Holes-data
	r.Inode, r.Adoptable = f.Inode, 0
	r.follow(env, f)
	tx.SetChunk(id, r)
	tx.SetFileChunk(f.Inode, r.Index, id)
	return Renew(tx, env, id)
}
