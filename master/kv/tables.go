package kv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/dgraph-io/badger/v4"
	badgeroptions "github.com/dgraph-io/badger/v4/options"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"google.golang.org/protobuf/proto"
)

// verifyTables verifies the checksums of every table in Badger's manifest. Badger can do this when
// it opens (ChecksumVerificationMode), but it uses its own goroutines, where a block that fails to
// decompress causes a nil dereference that kills the process. A master that dies at every start
// cannot tell the operator what to do. Here the same code runs under recover, and Badger then opens
// the tables without verifying them again.
func verifyTables(path string, opts badger.Options) error {
	f, err := os.Open(filepath.Join(path, badger.ManifestFilename))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a new directory; a lost manifest is detected later as missing indexes
	}
	if err != nil {
		return fmt.Errorf("verify tables: %w", err)
	}
	var manifest badger.Manifest
	err = catchPanic(func() (err error) {
		manifest, _, err = badger.ReplayManifestFile(f, 0, opts)
		return err
	})
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	var (
		ids   []uint64
		first firstError
		next  = make(chan uint64)
		wg    sync.WaitGroup
	)
	for id := range manifest.Tables {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for range min(2, len(ids)) {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for id := range next {
				name := table.NewFilename(id, path)
				if err := catchPanic(func() error { return verifyTable(name, manifest.Tables[id].Compression, opts) }); err != nil {
					first.set(fmt.Errorf("table %s: %w", name, err))
				}
			}
		}()
	}
	for _, id := range ids {
		if first.get() != nil {
			break
		}
		next <- id
	}
	close(next)
	wg.Wait()
	return first.get()
}

// verifyTable reads a whole table file and verifies the checksums of its index and blocks. It does
// not use a memory map: Badger truncates a table when it removes it, and access to the map would
// then kill the process.
func verifyTable(name string, compression badgeroptions.CompressionType, opts badger.Options) error {
	data, err := os.ReadFile(name)
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	if err := verifyIndex(data); err != nil {
		return err
	}
	t, err := table.OpenInMemoryTable(data, 0, &table.Options{
		ReadOnly: true, ChkMode: badgeroptions.OnBlockRead, Compression: compression, BlockSize: opts.BlockSize, BloomFalsePositive: opts.BloomFalsePositive,
	})
	if err != nil {
		return err
	}
	return t.VerifyChecksum()
}

// verifyIndex verifies the checksum of a table's index. Badger takes the block offsets from the
// index, and kills the process if they are wrong. The file ends with the index, its length (u32),
// its checksum, and the checksum's length (u32).
func verifyIndex(data []byte) error {
	sum, rest, err := cutTail(data)
	if err != nil {
		return err
	}
	index, _, err := cutTail(rest)
	if err != nil {
		return err
	}
	var want pb.Checksum
	if err := proto.Unmarshal(sum, &want); err != nil {
		return fmt.Errorf("checksum of the index: %w", err)
	}
	return y.VerifyChecksum(index, &want)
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
