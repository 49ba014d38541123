package testcluster

import (
	"context"
	"encoding/binary"
	"hash/crc32"
)

// This file has the records that all clients append, each of which must be stored exactly once.

// record names one appended record.
type record struct{ client, seq uint32 }

// append adds a record and records that it was acknowledged.
func (s *sim) append(ctx context.Context, r record, n int, add func(context.Context, []byte) (int64, error)) {
	off, err := add(ctx, r.bytes(n))
	s.trace.note("appended %v of %d bytes at %d", r, n, off)
	s.must(err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[r] = true
}

// bytes makes a record of n bytes: {client, seq, length, CRC of the payload, payload}.
func (r record) bytes(n int) []byte {
	payload := pattern(n-16, uint64(r.seq))
	b := binary.BigEndian.AppendUint32(nil, r.client)
	b = binary.BigEndian.AppendUint32(b, r.seq)
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(payload))
	return append(b, payload...)
}

// checkRecords wants every acknowledged record once, whole and contiguous, and each client's in
// order.
func (s *sim) checkRecords(path string, b []byte, plain bool) {
	seen := map[record]bool{}
	last := map[uint32]uint32{}
	for off := 0; off < len(b); {
		if len(b)-off < 16 {
			s.t.Errorf("seed %d: %s: %d bytes are left at %d", s.seed, path, len(b)-off, off)
			return
		}
		r := record{binary.BigEndian.Uint32(b[off:]), binary.BigEndian.Uint32(b[off+4:])}
		n, crc := int(binary.BigEndian.Uint32(b[off+8:])), binary.BigEndian.Uint32(b[off+12:])
		off += 16
		if n > len(b)-off || crc32.ChecksumIEEE(b[off:off+n]) != crc {
			s.t.Errorf("seed %d: %s: the record at %d is damaged", s.seed, path, off-16)
			return
		}
		off += n
		if seen[r] {
			s.t.Errorf("seed %d: %s: record %v stands there twice", s.seed, path, r)
		}
		seen[r] = true
		if r.seq <= last[r.client] {
			s.t.Errorf("seed %d: %s: client %d: record %d after %d", s.seed, path, r.client, r.seq, last[r.client])
		}
		last[r.client] = r.seq
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for r := range s.records {
		if (r.seq&(1<<31) != 0) == plain && !seen[r] {
			s.t.Errorf("seed %d: %s: acknowledged record %v is missing", s.seed, path, r)
		}
	}
}
