package kv

import (
	"runtime/debug"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/runtime/protoiface"

	"dfs/internal/dfserr"
)

// Badger 4.9.6 takes a block that it cannot read for the end of its table, and drops the error.
// Keys then vanish, or an older table shows through. Before that, it formats one of two exported
// errors on the reading goroutine, or the error of parsing the block's checksum. This file replaces
// them with errors that mark that goroutine, and every read looks for the mark.
// docs/design/metadata.md#damage says what this cannot detect.
//
// The mark is the flag of debug.SetPanicOnFault, because Go has no other variable that belongs to a
// goroutine. A shared counter could not say which read or store has met the damage. The flag's own
// effect is harmless: a memory fault would panic instead of crashing the process.

func init() {
	y.ErrChecksumMismatch = markingError{y.ErrChecksumMismatch}
	s2.ErrCorrupt = markingError{s2.ErrCorrupt}

	checksums := new(pb.Checksum).ProtoReflect().ProtoMethods() // shared by all messages of that type
	parse := checksums.Unmarshal
	checksums.Unmarshal = func(in protoiface.UnmarshalInput) (protoiface.UnmarshalOutput, error) {
		out, err := parse(in)
		if err != nil {
			return out, markingError{err}
		}
		return out, nil
	}
}

// markingError marks the goroutine that formats it.
type markingError struct{ cause error }

func (e markingError) Unwrap() error { return e.cause }

func (e markingError) Error() string {
	debug.SetPanicOnFault(true)
	return e.cause.Error()
}

// takeMark reports whether this goroutine has met a damaged block since the last call.
func takeMark() bool { return debug.SetPanicOnFault(false) }

func errDamagedBlock(cause any) error {
	return dfserr.Errorf(dfserr.ErrCorrupt,
		"a block of a metadata table was corrupted on disk: %v (the next start rebuilds the metadata from the log)", cause)
}

// checkBlocks runs one call of Badger, and returns ErrCorrupt if that has met a damaged block.
func checkBlocks(read func()) error {
	takeMark() // the scrubber formats the same errors for tables that are being removed
	// Badger uses the lengths in a block before it verifies the checksum.
	if err := catchPanic(func() error { read(); return nil }); err != nil {
		return errDamagedBlock(err)
	}
	if takeMark() {
		return errDamagedBlock("it cannot be decompressed, or has a wrong checksum")
	}
	return nil
}

// getItem is txn.Get, but fails at a damaged block.
func getItem(txn *badger.Txn, key []byte) (item *badger.Item, err error) {
	if damage := checkBlocks(func() { item, err = txn.Get(key) }); damage != nil {
		return nil, damage
	}
	return item, err
}

// checkedIterator is an iterator that ends at a damaged block. Its user must look at err once it is
// not valid.
type checkedIterator struct {
	*badger.Iterator
	err error
}

func (it *checkedIterator) Seek(key []byte) { it.err = checkBlocks(func() { it.Iterator.Seek(key) }) }
func (it *checkedIterator) Next()           { it.err = checkBlocks(it.Iterator.Next) }
func (it *checkedIterator) Valid() bool     { return it.err == nil && it.Iterator.Valid() }
