package kv

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"unsafe"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
)

// Badger 4.9.6 verifies a table's index and Bloom filter once, and then reads them from the mapped
// file. If the kernel evicts those pages and the disk returns other bytes, lookups miss keys
// without an error. This file therefore replaces the end of each mapping by a verified copy in
// anonymous memory. Badger frees the copy when it unmaps the table.
//
// Locking the pages instead would need more than RLIMIT_MEMLOCK allows containers and ordinary
// users. A copy in Go's heap would make the garbage collector thrash beside a large state.

// maxFooter bounds what follows the index in a table: its length, its checksum, and that one's
// length.
const maxFooter = 32

// indexCopies knows which tables have a copy of their index. It is safe for concurrent use.
type indexCopies struct {
	mu     sync.Mutex
	copied map[uint64]bool // by table id. Guarded by mu.
}

// copyIndexes protects the tables that have appeared since its last call, or fails the DB. It must
// not run while Badger closes its tables, because their addresses may then be reused.
func (w *watcher) copyIndexes() {
	bdb := w.bdb.Load()
	if bdb == nil {
		return
	}
	err := w.indexes.update(bdb)
	if errors.Is(err, dfserr.ErrCorrupt) { // reads or a compaction may have used that index
		err = errors.Join(err, w.status.worsen(damaged))
	}
	if err != nil {
		w.opts.fail(err)
	}
}

// update copies the indexes of new tables, and forgets the removed ones.
func (c *indexCopies) update(bdb *badger.DB) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var added []*table.Table
	inUse := make(map[uint64]bool, len(c.copied))
	eachTable(bdb, func(t *table.Table) {
		if inUse[t.ID()] = true; !c.copied[t.ID()] {
			t.IncrRef() // keeps it mapped
			added = append(added, t)
		}
	})
	c.copied = inUse
	for _, t := range added {
		if err == nil {
			err = copyIndex(t)
		}
		err = errors.Join(err, diskError(t.DecrRef()))
	}
	return err
}

// copyIndex puts a verified copy in place of the mapped pages that hold a table's index. The kernel
// swaps them in one step, so reads can go on meanwhile.
func copyIndex(t *table.Table) error {
	start := max(0, len(t.Data)-t.IndexSize()-maxFooter)
	start -= start % os.Getpagesize()
	size := uintptr(len(t.Data) - start)
	pages, err := unix.MmapPtr(-1, 0, nil, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return errNoCopy(t, err)
	}
	if err := readIndex(t, unsafe.Slice((*byte)(pages), size), int64(start)); err != nil {
		return errors.Join(err, unix.MunmapPtr(pages, size))
	}
	if _, err := unix.MremapPtr(pages, size, unsafe.Pointer(&t.Data[start]), size, unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED); err != nil {
		return errors.Join(errNoCopy(t, err), unix.MunmapPtr(pages, size))
	}
	return nil
}

func errNoCopy(t *table.Table, cause error) error {
	return fmt.Errorf("keep the index of metadata table %s in memory: %w (check the free memory and vm.max_map_count)", t.Filename(), cause)
}

// readIndex fills end with a table's bytes from an offset on, and verifies the index in them.
func readIndex(t *table.Table, end []byte, offset int64) error {
	if _, err := t.Fd.ReadAt(end, offset); err != nil {
		return errDamagedTable(t.Filename(), err)
	}
	err := catchPanic(func() error {
		index, _, err := new(tableVerifier).cutIndex(end)
		if err == nil && len(index) != t.IndexSize() { // a footer of zeros is that of an empty index
			err = fmt.Errorf("its index has %d bytes instead of %d", len(index), t.IndexSize())
		}
		return err
	})
	if err != nil {
		return errDamagedTable(t.Filename(), err)
	}
	return nil
}
