package statefile

import (
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

// Kind identifies a table: its number, and how many values follow the key of each record.
type Kind struct{ Number, Values uint32 }

// label is the first word of the table's segments.
func (k Kind) label() uint64 { return uint64(k.Values)<<32 | uint64(k.Number) }

// Table is a set of records of one kind. It has no index, and does not check that keys differ: its
// user keeps each Record beside the object that it describes.
type Table struct {
	file *File
	kind Kind

	mu       sync.Mutex
	segments []*segment // guarded by mu
	free     []Record   // guarded by mu
}

// Table returns the table of a kind, with the records that earlier processes have left in it.
func (f *File) Table(kind Kind) *Table {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if t := f.tables[kind]; t != nil {
		return t
	}
	t := &Table{file: f, kind: kind}
	for _, s := range f.segments[1:] {
		if s[0].Load() == kind.label() {
			t.useLocked(s)
		}
	}
	if f.tables == nil {
		f.tables = map[Kind]*Table{}
	}
	f.tables[kind] = t
	return t
}

// useLocked adds a segment to the table. Its lowest free record is used first, so that a small
// table touches only one page.
func (t *Table) useLocked(s *segment) {
	t.segments = append(t.segments, s)
	size := 1 + int(t.kind.Values)
	for at := 1 + (segmentWords-1)/size*size - size; at > 0; at -= size {
		if s[at].Load() == 0 {
			t.free = append(t.free, Record{&s[at]})
		}
	}
}

// Add adds a record with a key that is not 0. Missing values are 0. If the file cannot grow, Add
// marks it as Incomplete and returns the zero Record.
func (t *Table) Add(key uint64, values ...uint64) Record {
	r := t.takeFree()
	if r.key == nil {
		return r
	}
	for i := range int(t.kind.Values) {
		if i < len(values) {
			r.Set(i, values[i])
		} else {
			r.Set(i, 0)
		}
	}
	r.key.Store(key) // last, so that a successor finds all of the record or nothing
	return r
}

func (t *Table) takeFree() Record {
	if t == nil {
		return Record{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.free) == 0 {
		s := t.file.addSegment(t.kind.label())
		if s == nil {
			return Record{}
		}
		t.useLocked(s)
	}
	r := t.free[len(t.free)-1]
	t.free = t.free[:len(t.free)-1]
	return r
}

// Remove removes a record of this table. The caller must not use the record afterwards, because Add
// gives its memory to another.
func (t *Table) Remove(r Record) {
	if r.key == nil {
		return
	}
	r.key.Store(0)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.free = append(t.free, r)
}

// Records returns all records, in no particular order.
func (t *Table) Records() (all []Record) {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	size := 1 + int(t.kind.Values)
	for _, s := range t.segments {
		for at := 1; at+size <= segmentWords; at += size {
			if s[at].Load() != 0 {
				all = append(all, Record{&s[at]})
			}
		}
	}
	return all
}

// Single returns the record of a table that has only one, and adds it if it is missing. The first
// call must not be concurrent with another.
func (t *Table) Single() Record {
	if all := t.Records(); len(all) > 0 {
		return all[0]
	}
	return t.Add(1)
}

// SetBytes replaces the table's records with a string of bytes. It is not atomic, so the caller
// records elsewhere whether the string is complete. The table needs at least two values.
func (t *Table) SetBytes(b []byte) {
	if t == nil {
		return
	}
	for _, r := range t.Records() {
		t.Remove(r)
	}
	key := uint64(0)
	for part := range slices.Chunk(b, t.partBytes()) {
		key++
		t.addPart(key, uint64(len(part)), part)
	}
}

// Bytes returns the string of SetBytes.
func (t *Table) Bytes() (b []byte) {
	parts := t.Records()
	slices.SortFunc(parts, func(a, b Record) int { return int(a.Key()) - int(b.Key()) })
	for _, r := range parts {
		b = r.appendPart(b, int(min(r.Get(0), uint64(t.partBytes()))))
	}
	return b
}

// Record refers to a record in a Table. It is as small as a pointer, and so does not know how many
// values it has: an index must be below Kind.Values.
type Record struct{ key *atomic.Uint64 }

// IsZero reports whether r refers to no record.
func (r Record) IsZero() bool { return r.key == nil }

// Key returns the record's key.
func (r Record) Key() uint64 {
	if r.key == nil {
		return 0
	}
	return r.key.Load()
}

func (r Record) value(i int) *atomic.Uint64 {
	return (*atomic.Uint64)(unsafe.Add(unsafe.Pointer(r.key), 8*(1+i)))
}

// Get returns value i.
func (r Record) Get(i int) uint64 {
	if r.key == nil {
		return 0
	}
	return r.value(i).Load()
}

// Set changes value i.
func (r Record) Set(i int, v uint64) {
	if r.key != nil {
		r.value(i).Store(v)
	}
}

// Or sets bits of value i.
func (r Record) Or(i int, bits uint64) {
	if r.key != nil {
		r.value(i).Or(bits)
	}
}
