package kv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// condition says how far a generation can be trusted. The values are stored.
type condition byte

const (
	sound      condition = iota // nothing speaks against the generation
	compacting                  // a compaction has begun, and its result has not been checked
	suspect                     // Open must verify the state hash
	damaged                     // the generation must never be opened again
)

// statusRecord is the content of a generation's STATUS file.
type statusRecord struct {
	condition condition
	before    tableSet // for compacting: the tables when the compaction began
}

// tableSet is the fingerprint of all tables with an id up to last. A flush adds only higher ids, so
// it changes when a compaction replaces any of them.
type tableSet struct {
	last uint64
	sum  uint32
}

// tableSetOf returns the fingerprint of those ids that are at most last.
func tableSetOf(ids []uint64, last uint64) tableSet {
	var b []byte
	for _, id := range slices.Sorted(slices.Values(ids)) {
		if id <= last {
			b = binary.BigEndian.AppendUint64(b, id)
		}
	}
	return tableSet{last, dfs.CRC(b)}
}

const statusSize = len(statusMagic) + 1 + 8 + 4 + 4

func (r statusRecord) encode() []byte {
	b := append([]byte(statusMagic), byte(r.condition))
	b = binary.BigEndian.AppendUint64(b, r.before.last)
	return vfs.WithCRC(binary.BigEndian.AppendUint32(b, r.before.sum))
}

// decodeStatus takes anything that it cannot read, such as a torn write, for a suspicion.
func decodeStatus(b []byte) statusRecord {
	body, err := vfs.CheckCRC(b)
	if err != nil || len(b) != statusSize || string(body[:len(statusMagic)]) != statusMagic {
		return statusRecord{condition: suspect}
	}
	body = body[len(statusMagic):]
	if condition(body[0]) > damaged {
		return statusRecord{condition: suspect}
	}
	return statusRecord{condition(body[0]), tableSet{binary.BigEndian.Uint64(body[1:]), binary.BigEndian.Uint32(body[9:])}}
}

// status is the STATUS file of a generation. It stays open and is overwritten in place, because
// damage tends to occur when the process can create or open no file. It is safe for concurrent use.
type status struct {
	mu  sync.Mutex
	f   *os.File     // nil after close. Guarded by mu.
	rec statusRecord // Guarded by mu.
}

// openStatus opens the STATUS file of a generation whose manifest lists the given tables, and
// creates a missing one. Afterwards the condition is not compacting.
func openStatus(path string, tables []uint64) (*status, error) {
	name := filepath.Join(path, statusFile)
	if !exists(name) {
		if err := writeDurable(path, statusFile, statusRecord{}.encode()); err != nil {
			return nil, err
		}
	}
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("metadata status: %w", err)
	}
	b, err := io.ReadAll(io.LimitReader(f, maxSmallFile))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("metadata status: %w", err), f.Close())
	}
	s := &status{f: f, rec: decodeStatus(b)}
	if before := s.rec.before; s.rec.condition == compacting {
		// The process died during a compaction. If that had not replaced any table yet, it has lost
		// nothing.
		now := statusRecord{condition: suspect}
		if tableSetOf(tables, before.last) == before {
			now.condition = sound
		}
		if err := s.change(compacting, now); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return s, nil
}

// condition returns the present condition.
func (s *status) condition() condition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.condition
}

// change records a new status if the condition is from.
func (s *status) change(from condition, to statusRecord) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rec.condition != from {
		return nil
	}
	return s.writeLocked(to)
}

// worsen records a condition, unless the present one is as bad.
func (s *status) worsen(to condition) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rec.condition >= to {
		return nil
	}
	return s.writeLocked(statusRecord{condition: to})
}

func (s *status) writeLocked(rec statusRecord) error {
	s.rec = rec
	if s.f == nil {
		return nil
	}
	_, err := s.f.WriteAt(rec.encode(), 0)
	if err == nil {
		err = s.f.Sync()
	}
	return diskError(err)
}

func (s *status) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.f
	s.f = nil
	return f.Close()
}
