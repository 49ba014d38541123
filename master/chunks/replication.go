package chunks

import (
	"slices"

	"dfs/internal/dfs"
)

// A chunk's file and each of its pins have a replication factor of their own
// (docs/design/snapshots.md#replication). A pin keeps the factor that the record had when the pin
// was added.

// SetReplication copies the file's replication to its chunk records. It changes at most
// MaxPerCommand records and reports whether more remain; another call continues the work. It calls
// prepare before it changes a record, and leaves the rest to the next call if that returns false.
func SetReplication(tx Txn, env Env, f *File, prepare func(index int64, id dfs.ChunkID) bool) (more bool, err error) {
	var change []fileChunk
	var inner error
	pins := 0
	err = tx.FileChunks(f.Inode, 0, func(index int64, id dfs.ChunkID) bool {
		r, ok, err := tx.Chunk(id)
		if err != nil || !ok {
			inner = err
			return err == nil
		}
		if r.Replication == f.Replication {
			return true
		}
		if len(change) >= MaxPerCommand || pins >= MaxPinsPerCommand {
			more = true
			return false
		}
		pins += len(r.Pins)
		change = append(change, fileChunk{index, id})
		return true
	})
	if err == nil {
		err = inner
	}
	if err != nil {
		return false, err
	}
	for _, c := range change {
		if !prepare(c.index, c.id) {
			return true, nil
		}
		r, err := get(tx, c.id)
		if err != nil {
			return false, err
		}
		r.follow(env, f)
		tx.SetChunk(c.id, r)
	}
	return more, nil
}

// follow gives a record the factor of the file that owns it.
func (r *Record) follow(env Env, f *File) {
	pinned := r.pinFactors()
	if r.Replication = f.Replication; env.PinFactors {
		r.setPinFactors(pinned)
	}
}

// SnapshotReplication returns the highest factor of the pins, or 0 if there are none.
func (r *Record) SnapshotReplication() uint32 {
	switch {
	case len(r.PinReplication) > 0:
		return slices.Max(r.PinReplication)
	case len(r.Pins) > 0:
		return r.Replication
	}
	return 0
}

// SetPinReplication sets the factor of a pin, and reports whether it had another.
func (r *Record) SetPinReplication(pin dfs.Index, factor uint32) bool {
	factors, i := r.pinFactors(), slices.Index(r.Pins, pin)
	if i < 0 || factors[i] == factor {
		return false
	}
	factors[i] = factor
	r.setPinFactors(factors)
	return true
}

// Disown takes a chunk that has pins from its file.
func (r *Record) Disown() {
	r.Inode = 0
	r.setPinFactors(r.pinFactors())
}

// pinFactors returns a new slice with the factor of each pin.
func (r *Record) pinFactors() []uint32 {
	if len(r.PinReplication) > 0 {
		return slices.Clone(r.PinReplication)
	}
	return slices.Repeat([]uint32{r.Replication}, len(r.Pins))
}

// setPinFactors stores the factor of each pin. An ownerless chunk takes the highest as its own.
func (r *Record) setPinFactors(factors []uint32) {
	if r.Inode == 0 && len(factors) > 0 {
		r.Replication = slices.Max(factors)
	}
	r.PinReplication = nil
	if slices.ContainsFunc(factors, func(n uint32) bool { return n != r.Replication }) {
		r.PinReplication = factors
	}
}
