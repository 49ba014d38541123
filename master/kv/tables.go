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

// verifyTables reads every table that Badger's manifest names and compares all checksums. Badger
// can do the same when it opens (ChecksumVerificationMode), but it does so in goroutines of its
// own, where damage that does not decompress is a nil dereference that ends the process; and a
// master that dies at each start cannot say what to do. Here the same code runs under recover.
// Having passed, the tables are opened without a second verification.
func verifyTables(path string, opts badger.Options) error {
	f, err := os.Open(filepath.Join(path, badger.ManifestFilename))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a new directory; a lost manifest shows as a state that is short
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

// verifyTable reads a table file whole and compares the checksums of its index and its blocks. It
// reads through no memory map: Badger cuts a table that it removes, and a map of it would end the
// process.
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

// verifyIndex compares the checksum of a table's index, from which Badger then takes where the
// blocks are: given a wrong one it ends the process. The file ends with the index, its length
// (u32), its checksum, and the length of that (u32).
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

// cutTail returns what stands before its length at the end of b, and what stands before that.
func cutTail(b []byte) (tail, rest []byte, err error) {
	end := len(b) - 4
	if end < 0 || uint64(binary.BigEndian.Uint32(b[end:])) > uint64(end) {
		return nil, nil, fmt.Errorf("no table ends like its %d bytes", len(b))
	}
	start := end - int(binary.BigEndian.Uint32(b[end:]))
	return b[start:end], b[:start], nil
}

// catchPanic turns a panic of fn over the files it reads into an error.
func catchPanic(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("badger: %.200s", fmt.Sprint(p))
		}
	}()
	return fn()
}
