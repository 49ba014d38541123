// Package statefile keeps what the next process of a mount must know, in memory that outlives the
// process (docs/format/mount-state.md). The file holds tables of fixed-size records, and the
// process maps it, so a change costs no system call. The package lists the tables, but does not
// interpret their records.
//
// A process may die between any two instructions. Each word is therefore written atomically, and a
// record exists exactly while its first word, the key, is not 0. The file does not survive a
// reboot, and neither does a mount.
//
// Only one process may change the file at a time. Within it, all types but Map are safe for
// concurrent use. Table.mu comes before File.mu, and both are leaves for other packages. A nil File
// has nil Tables and zero Records, which ignore changes, so code need not ask whether it has one.
package statefile

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"unsafe"

	"dfs/internal/dfserr"
	"dfs/internal/platform"
)

// Version is the format that this release writes. It covers the meaning of all tables.
const Version = 1

// The file consists of segments. The first is the header, and each other holds records of one table
// after a word that names the table.
const (
	segmentBytes = 64 << 10 // a multiple of every page size
	segmentWords = segmentBytes / 8
)

// The words of the header.
const (
	wordMagic = iota
	wordVersion
	wordIncomplete // not 0 once a record could not be added
)

// magic is "dfsstate" on a little-endian machine.
const magic = 0x6574617473736664

type segment = [segmentWords]atomic.Uint64

// File is a state file.
type File struct {
	file   *os.File // nil if the segments are on the heap
	header *segment

	mu       sync.Mutex
	segments []*segment      // guarded by mu: all, beginning with the header
	tables   map[Kind]*Table // guarded by mu
}

// Create returns an empty state file that can be passed to other processes by its Descriptor.
func Create() (*File, error) {
	file, err := platform.MemoryFile("dfs-mount-state")
	if err != nil {
		return nil, fmt.Errorf("creating the mount's state file: %w", err)
	}
	f := &File{file: file}
	if err := f.format(); err != nil {
		return nil, errors.Join(fmt.Errorf("creating the mount's state file: %w", err), f.file.Close())
	}
	return f, nil
}

func (f *File) format() (err error) {
	if f.header, err = f.growLocked(); err == nil {
		f.header[wordVersion].Store(Version)
		f.header[wordMagic].Store(magic)
	}
	return err
}

// Open maps a file from Create. It changes nothing, so a process may call it to inspect a file that
// another still uses. It does not see the segments that are added later. The error wraps
// ErrUnsupported if this release cannot read the file.
func Open(file *os.File) (*File, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	f := &File{file: file}
	for range info.Size() / segmentBytes {
		if _, err := f.mapNextLocked(); err != nil {
			f.Unmap()
			return nil, fmt.Errorf("mapping the mount's state file: %w", err)
		}
	}
	if err := f.checkHeader(); err != nil {
		f.Unmap()
		return nil, err
	}
	return f, nil
}

// FromBytes returns a state file on the heap with the content that Bytes has returned.
func FromBytes(content []byte) (*File, error) {
	f := &File{}
	for ; len(content) >= segmentBytes; content = content[segmentBytes:] {
		s := new(segment)
		copy(bytesOf(s), content)
		f.segments = append(f.segments, s)
	}
	return f, f.checkHeader()
}

func (f *File) checkHeader() error {
	if len(f.segments) == 0 || f.segments[0][wordMagic].Load() != magic {
		return dfserr.Errorf(dfserr.ErrUnsupported, "the mount's state file has no valid header")
	}
	f.header = f.segments[0]
	if v := f.header[wordVersion].Load(); v != Version {
		return dfserr.Errorf(dfserr.ErrUnsupported, "the mount's state file has version %d, but this release of dfs reads version %d", v, Version)
	}
	return nil
}

// Descriptor returns the open file of a File from Create or Open.
func (f *File) Descriptor() *os.File { return f.file }

// Bytes returns a copy of the content. It is what a successor would find, provided that nothing
// changes the file meanwhile.
func (f *File) Bytes() []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	content, copied := make([]byte, 0, len(f.segments)*segmentBytes), new(segment)
	for _, s := range f.segments {
		for i := range s {
			copied[i].Store(s[i].Load())
		}
		content = append(content, bytesOf(copied)...)
	}
	return content
}

// Size returns the length of the file in bytes. The file never shrinks, but it reuses the space of
// removed records.
func (f *File) Size() int64 {
	if f == nil {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return int64(len(f.segments)) * segmentBytes
}

// Incomplete reports whether a record is missing because the file could not grow. No process may
// then continue from it.
func (f *File) Incomplete() bool { return f != nil && f.header[wordIncomplete].Load() != 0 }

// Unmap ends the use of a File from Open, and of its Tables and Records. It does not close the
// descriptor.
func (f *File) Unmap() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.segments {
		platform.Unmap(bytesOf(s))
	}
	f.header, f.segments, f.tables = nil, nil, nil
}

// addSegment appends a segment whose first word is label. It returns nil if the file cannot grow.
func (f *File) addSegment(label uint64) *segment {
	f.mu.Lock()
	defer f.mu.Unlock()
	s, err := f.growLocked()
	if err != nil {
		f.header[wordIncomplete].Store(1)
		return nil
	}
	s[0].Store(label)
	return s
}

func (f *File) growLocked() (*segment, error) {
	if f.file == nil {
		f.segments = append(f.segments, new(segment))
		return f.segments[len(f.segments)-1], nil
	}
	if err := f.file.Truncate(int64(len(f.segments)+1) * segmentBytes); err != nil {
		return nil, err
	}
	return f.mapNextLocked()
}

func (f *File) mapNextLocked() (*segment, error) {
	b, err := platform.Map(f.file, int64(len(f.segments))*segmentBytes, segmentBytes)
	if err != nil {
		return nil, err
	}
	s := (*segment)(unsafe.Pointer(&b[0]))
	f.segments = append(f.segments, s)
	return s, nil
}

func bytesOf(s *segment) []byte { return unsafe.Slice((*byte)(unsafe.Pointer(s)), segmentBytes) }
