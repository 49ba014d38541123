package restore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Scratch is a temporary file of checksummed blocks. It has no name, so it disappears with the
// process. It is safe for concurrent use.
type Scratch struct {
	file *os.File
	size atomic.Int64
}

// block locates data in a Scratch.
type block struct {
	offset    int64
	size, crc uint32
}

// NewScratch creates a Scratch on the disk of dir. The caller must close it.
func NewScratch(dir string) (*Scratch, error) {
	f, err := os.CreateTemp(dir, "inventory-")
	if err != nil {
		return nil, fmt.Errorf("scratch file of the restore: %w", err)
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Scratch{file: f}, nil
}

// Close frees the file's space.
func (s *Scratch) Close() error { return s.file.Close() }

func (s *Scratch) write(data []byte) (block, error) {
	n := int64(len(data))
	b := block{offset: s.size.Add(n) - n, size: uint32(n), crc: dfs.CRC(data)}
	if _, err := s.file.WriteAt(data, b.offset); err != nil {
		return block{}, fmt.Errorf("scratch file of the restore: %w", err)
	}
	return b, nil
}

func (s *Scratch) read(b block) (varints, error) {
	data := make([]byte, b.size)
	if _, err := s.file.ReadAt(data, b.offset); err != nil {
		return nil, fmt.Errorf("scratch file of the restore: %w", err)
	}
	if dfs.CRC(data) != b.crc {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "the scratch file of the restore is damaged at offset %d", b.offset)
	}
	return data, nil
}

// varints is the content of a block: a series of unsigned varints.
type varints []byte

func (v *varints) put(numbers ...uint64) {
	for _, n := range numbers {
		*v = binary.AppendUvarint(*v, n)
	}
}

// take removes the first number. The block's checksum vouches for the encoding.
func (v *varints) take() uint64 {
	n, size := binary.Uvarint(*v)
	*v = (*v)[size:]
	return n
}
