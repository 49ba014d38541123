package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"

	"github.com/dgraph-io/badger/v4/fb"
	badgeroptions "github.com/dgraph-io/badger/v4/options"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/klauspost/compress/snappy"
	"google.golang.org/protobuf/proto"
)

// verifyTables verifies the checksums of the tables in Badger's manifest. Badger can do this when
// it opens (ChecksumVerificationMode), but it uses its own goroutines, where a block that fails to
// decompress causes a nil dereference that kills the process. A master that dies at every start
// cannot tell the operator what to do. Badger opens the tables afterwards without verifying them
// again.
func verifyTables(path string, tables []tableInfo) error {
	var (
		first firstError
		next  = make(chan tableInfo)
		wg    sync.WaitGroup
	)
	for range min(runtime.GOMAXPROCS(0), maxVerifiers, len(tables)) {
		wg.Go(func() {
			var v tableVerifier
			for t := range next {
				name := table.NewFilename(t.id, path)
				if err := catchPanic(func() error { return v.verify(name, t.compression) }); err != nil {
					first.set(fmt.Errorf("table %s: %w", name, err))
				}
			}
		})
	}
	for _, t := range tables {
		if first.get() != nil {
			break
		}
		next <- t
	}
	close(next)
	wg.Wait()
	return first.get()
}

const (
	// maxVerifiers bounds the tables that are verified, and held in memory, at the same time.
	maxVerifiers = 8
	// maxBlock bounds a decompressed block, which holds a few KiB or one large pair.
	maxBlock = 4 << 20
)

// tableVerifier verifies tables, reusing its buffers. It is not safe for concurrent use.
type tableVerifier struct {
	file  bytes.Buffer
	block []byte
	sum   pb.Checksum
}

// verify reads a whole table file and verifies the checksums of its index and blocks. It does not
// use a memory map: Badger truncates a table when it removes it, and access to the map would then
// kill the process. The file ends with the index, its length (u32), its checksum, and the
// checksum's length (u32). A block ends with the last two, and is compressed as a whole.
func (v *tableVerifier) verify(name string, compression badgeroptions.CompressionType) error {
	data, err := v.read(name)
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	rawIndex, blocks, err := v.cutIndex(data)
	if err != nil {
		return err
	}
	index := fb.GetRootAsTableIndex(rawIndex, 0)
	var at fb.BlockOffset
	for i := range index.OffsetsLength() {
		index.Offsets(&at, i)
		start, end := int(at.Offset()), int(at.Offset())+int(at.Len())
		if end > len(blocks) {
			return fmt.Errorf("block %d ends at byte %d of %d", i, end, len(blocks))
		}
		if err := v.verifyBlock(blocks[start:end], compression); err != nil {
			return fmt.Errorf("block %d: %w", i, err)
		}
	}
	return nil
}

// cutIndex splits the verified index off the end of a table.
func (v *tableVerifier) cutIndex(data []byte) (index, blocks []byte, err error) {
	sum, rest, err := cutTail(data)
	if err != nil {
		return nil, nil, err
	}
	if index, blocks, err = cutTail(rest); err != nil {
		return nil, nil, err
	}
	if err := v.check(index, sum); err != nil {
		return nil, nil, fmt.Errorf("index: %w", err)
	}
	return index, blocks, nil
}

// read returns the content of a file, which is valid until the next call.
func (v *tableVerifier) read(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	v.file.Reset()
	info, err := f.Stat()
	if err == nil {
		v.file.Grow(int(info.Size()) + bytes.MinRead)
		_, err = v.file.ReadFrom(f)
	}
	return v.file.Bytes(), errors.Join(err, f.Close())
}

func (v *tableVerifier) verifyBlock(stored []byte, compression badgeroptions.CompressionType) error {
	if compression != badgeroptions.Snappy {
		return fmt.Errorf("unknown compression %d", compression)
	}
	size, err := snappy.DecodedLen(stored)
	if err != nil || size > maxBlock {
		return fmt.Errorf("invalid length %d", size)
	}
	if v.block, err = snappy.Decode(v.block[:cap(v.block)], stored); err != nil {
		return err
	}
	sum, entries, err := cutTail(v.block)
	if err != nil {
		return err
	}
	return v.check(entries, sum)
}

// check compares data with its encoded checksum.
func (v *tableVerifier) check(data, sum []byte) error {
	if err := proto.Unmarshal(sum, &v.sum); err != nil {
		return fmt.Errorf("checksum: %w", err)
	}
	return y.VerifyChecksum(data, &v.sum)
}

// cutTail splits off the last field of b, which is followed by its length (u32).
func cutTail(b []byte) (tail, rest []byte, err error) {
	end := len(b) - 4
	if end < 0 || uint64(binary.BigEndian.Uint32(b[end:])) > uint64(end) {
		return nil, nil, fmt.Errorf("its %d bytes do not end in a valid table footer", len(b))
	}
	start := end - int(binary.BigEndian.Uint32(b[end:]))
	return b[start:end], b[:start], nil
}

// catchPanic calls fn and converts a panic, which damaged files can cause, into an error.
func catchPanic(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("badger: %.200s", fmt.Sprint(p))
		}
	}()
	return fn()
}
