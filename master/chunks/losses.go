package chunks

import "dfs/internal/dfs"

// This file has the operations on chunks whose logs have lost writes
// (docs/design/power-failures.md).

// RequireNothing makes any log of the chunk count as whole.
func (r *Record) RequireNothing() { r.RequiredSeq, r.RequiredLength = 0, 0 }

// LogsSince returns the index before which the chunk had no log that still counts. That is its
// birth, unless it is starting again after the loss of all its logs was accepted.
func (r *Record) LogsSince() dfs.Index {
	if r.Born {
		return r.Birth
	}
	return max(r.Birth, dfs.Index(r.Counted.Version))
}

// RequiresData reports whether an empty log of the chunk has lost recorded writes.
func (r *Record) RequiresData() bool { return r.RequiredSeq != 0 || r.RequiredLength != 0 }

// Start returns the chunk's offset in its file.
func (r *Record) Start() int64 { return r.Index << r.ChunkSizeLog2 }

// CountLost counts the part of a file's chunk that follows its required length as a hole. Errors:
// ErrNotExist.
func CountLost(tx Txn, f *File, id dfs.ChunkID) error {
	r, err := get(tx, id)
	if err != nil {
		return err
	}
	span := f.ChunkSize()
	if r.Index == f.Chunks-1 {
		span = min(span, f.Length-r.Start())
	}
	f.setHoles(&r, max(0, span-r.RequiredLength))
	tx.SetChunk(id, r)
	return nil
}
