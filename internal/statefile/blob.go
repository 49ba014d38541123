package statefile

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"
)

// Blob is a string of bytes that spans records with the same key. The first value of each has the
// string's length in its upper half, and the offset of its part in the lower half.
type Blob []Record

func (t *Table) partBytes() int { return 8 * (int(t.kind.Values) - 1) }

// AddBlob adds a string of bytes that is not empty. A successor finds all of it or nothing.
func (t *Table) AddBlob(b []byte) (blob Blob) {
	if t == nil {
		return nil
	}
	key := rand.Uint64() | 1
	for off := 0; off < len(b); off += t.partBytes() {
		blob = append(blob, t.addPart(key, uint64(len(b))<<32|uint64(off), b[off:min(len(b), off+t.partBytes())]))
	}
	return blob
}

// RemoveBlob removes the records of a blob, which may be nil.
func (t *Table) RemoveBlob(blob Blob) {
	for _, r := range blob {
		t.Remove(r)
	}
}

// Blobs yields each blob with its bytes, and removes those that a dead process has left incomplete.
func (t *Table) Blobs(yield func(Blob, []byte) bool) {
	blobs := map[uint64]Blob{}
	for _, r := range t.Records() {
		blobs[r.Key()] = append(blobs[r.Key()], r)
	}
	for _, blob := range blobs {
		slices.SortFunc(blob, func(a, b Record) int { return cmp.Compare(a.Get(0), b.Get(0)) })
		var b []byte
		for _, r := range blob {
			b = r.appendPart(b, t.partBytes())
		}
		if length := blob[0].Get(0) >> 32; uint64(len(b)) < length {
			t.RemoveBlob(blob)
		} else if !yield(blob, b[:length]) {
			return
		}
	}
}

// addPart adds a record with one value that is followed by bytes.
func (t *Table) addPart(key, first uint64, part []byte) Record {
	values := append(make([]uint64, 0, 32), first)
	for piece := range slices.Chunk(part, 8) {
		var word [8]byte
		copy(word[:], piece)
		values = append(values, binary.LittleEndian.Uint64(word[:]))
	}
	return t.Add(key, values...)
}

// appendPart appends the first n bytes of such a record to b.
func (r Record) appendPart(b []byte, n int) []byte {
	end := len(b) + n
	for i := 1; len(b) < end; i++ {
		b = binary.LittleEndian.AppendUint64(b, r.Get(i))
	}
	return b[:end]
}
