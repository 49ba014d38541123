package store

import (
	"encoding/binary"
	"fmt"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// encoder appends little-endian integers.
type encoder struct{ b []byte }

func (e *encoder) u32(v uint32) { e.b = binary.LittleEndian.AppendUint32(e.b, v) }
func (e *encoder) u64(v uint64) { e.b = binary.LittleEndian.AppendUint64(e.b, v) }

func (e *encoder) varint(v uint64) { e.b = binary.AppendUvarint(e.b, v) }

// decoder reads little-endian integers; after the first failure it returns zeros.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = dfserr.Errorf(dfserr.ErrCorrupt, "index: %s", fmt.Sprintf(format, args...))
		d.b = nil
	}
}

func (d *decoder) u32() uint32 {
	if len(d.b) < 4 {
		d.fail("truncated")
		return 0
	}
	v := binary.LittleEndian.Uint32(d.b)
	d.b = d.b[4:]
	return v
}

func (d *decoder) u64() uint64 {
	if len(d.b) < 8 {
		d.fail("truncated")
		return 0
	}
	v := binary.LittleEndian.Uint64(d.b)
	d.b = d.b[8:]
	return v
}

func (d *decoder) varint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail("truncated")
		return 0
	}
	d.b = d.b[n:]
	return v
}

// skip reads the next u32 only if it is v, and reports whether it was.
func (d *decoder) skip(v uint32) bool {
	return len(d.b) >= 4 && binary.LittleEndian.Uint32(d.b) == v && d.u32() == v
}

// off reads an offset in a chunk.
func (d *decoder) off() int64 {
	v := d.u64()
	if v > dfs.MaxChunkSize {
		d.fail("offset %d", v)
		return 0
	}
	return int64(v)
}

// count reads how many items follow, each at least size bytes long and at most limit of them, so
// that a loop over them allocates no more than the input justifies.
func (d *decoder) count(size, limit int) int {
	n := d.u32()
	if int64(n) > int64(limit) || int64(n)*int64(size) > int64(len(d.b)) {
		d.fail("%d items", n)
		return 0
	}
	return int(n)
}

// finish returns the first failure, or one when input is left over.
func (d *decoder) finish() error {
	if d.err == nil && len(d.b) > 0 {
		d.fail("%d bytes too many", len(d.b))
	}
	return d.err
}
