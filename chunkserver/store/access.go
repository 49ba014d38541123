package store

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"sync/atomic"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Every disk has a copy of the masters' access record, so that any one of them is enough for a
// restore. The file has the record's index, its sealed bytes, and the checksum of both.

const (
	accessFile     = "access"
	maxAccessBytes = 8 * dfs.MiB
	accessIndexLen = 8
	accessCRCLen   = 4
)

// StoreAccess durably stores an access record on the working disks, and fails unless one of them
// has it. Calls must not overlap.
func (s *Store) StoreAccess(index dfs.Index, sealed []byte) error {
	content := append(binary.LittleEndian.AppendUint64(nil, uint64(index)), sealed...)
	content = binary.LittleEndian.AppendUint32(content, dfs.CRC(content))
	var stored atomic.Bool
	err := s.writeMarkers(accessFile, func(*disk) []byte { return content }, func(*disk) { stored.Store(true) })
	if err == nil && !stored.Load() {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "all disks have failed")
	}
	return err
}

// LoadAccess returns the newest intact access record on any disk that answers. The index is 0 if
// there is none.
func (s *Store) LoadAccess() (index dfs.Index, sealed []byte) {
	for _, d := range s.disks {
		var content []byte
		if d.hung() || !d.call(func() { content = d.readAccess() }) || content == nil {
			continue
		}
		if own := dfs.Index(binary.LittleEndian.Uint64(content)); own > index {
			index, sealed = own, content[accessIndexLen:]
		}
	}
	return index, sealed
}

// readAccess returns the disk's file without its checksum, or nil if it is missing or damaged.
func (d *disk) readAccess() []byte {
	content, err := vfs.ReadFile(d.FS, accessFile, maxAccessBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	end := len(content) - accessCRCLen
	if err != nil || end < accessIndexLen || binary.LittleEndian.Uint32(content[end:]) != dfs.CRC(content[:end]) {
		d.logger.Warn("marker file is damaged", "disk", d.Name, "file", accessFile, "error", err)
		return nil
	}
	return content[:end]
}
