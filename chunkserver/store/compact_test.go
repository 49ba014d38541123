package store

import (
	"bytes"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// compactions waits until no compaction is running.
func compactions(s *Store) {
	for busy := true; busy; runtime.Gosched() {
		s.mu.Lock()
		busy = slices.ContainsFunc(s.disks, func(d *disk) bool { return d.compacting })
		s.mu.Unlock()
	}
}

// scatter writes frames of a chunk, and then a piece into every second block.
func scatter(t *testing.T, r *Replica, frames int64) (last dfs.Seq, piece []byte) {
	t.Helper()
	for i := range frames {
		next(t, r, write(i*dfs.FrameSize, fill(byte(i), dfs.FrameSize)))
	}
	piece = fill(99, dfs.BlockSize)
	for off := int64(0); off < frames*dfs.FrameSize; off += 2 * dfs.BlockSize {
		last = next(t, r, write(off, piece))
	}
	return last, piece
}

// TestCompactIdle: a chunk that random writes have fragmented is compacted once it is idle.
func TestCompactIdle(t *testing.T) {
	opts := testOptions()
	opts.NoCompaction = false
	s := openStore(t, formatted(t, vfstest.NewMem()), opts)
	r, err := s.Create(testChunk, 1)
	must(t, err)
	const frames = 36
	last, piece := scatter(t, r, frames)
	must(t, r.SetCommitted(last))
	base := func() dfs.Seq {
		compactions(s)
		return state(t, r).BaseSeq
	}
	s.CompactIdle()
	if got := base(); got != 0 {
		t.Errorf("compacted up to %d while it was written", got)
	}
	last = next(t, r, write(0, piece))
	must(t, r.SetCommitted(last))
	s.CompactIdle()
	if got := base(); got != 0 {
		t.Errorf("compacted up to %d while it was written", got)
	}
	s.CompactIdle()
	if got := base(); got != last {
		t.Errorf("compacted up to %d, want %d", got, last)
	}
	if n := r.open.x.extents.count; n != frames {
		t.Errorf("%d extents are left, want %d", n, frames)
	}
	if got := readRange(t, r, 0, dfs.BlockSize); !bytes.Equal(got, piece) {
		t.Error("the chunk has other bytes")
	}
}

// TestCompactSpeculative: a compaction may merge uncommitted mutations, but installs the new log
// only once they are committed.
func TestCompactSpeculative(t *testing.T) {
	s := openStore(t, formatted(t, vfstest.NewMem()), testOptions())
	r, err := s.Create(testChunk, 1)
	must(t, err)
	for i := range 10 {
		next(t, r, write(0, fill(byte(i), 10_000)))
	}
	must(t, r.SetCommitted(9))
	wantErr(t, r.rewrite(t.Context(), rewriteOptions{speculative: true}), errUncommitted)
	if got := state(t, r); got.BaseSeq != 0 || got.LastSeq != 10 {
		t.Errorf("state after that: %+v", got)
	}
	must(t, r.DropAfter(9))
	if !bytes.Equal(readAll(t, r), fill(8, 10_000)) {
		t.Error("the last mutation was not undone")
	}
	must(t, r.rewrite(t.Context(), rewriteOptions{speculative: true}))
	if got := state(t, r); got.BaseSeq != 9 || got.LastSeq != 9 || !bytes.Equal(readAll(t, r), fill(8, 10_000)) {
		t.Errorf("state after that: %+v", got)
	}
}

// TestCompactIdleDamaged: an idle chunk with a corrupt block cannot be compacted until it is
// repaired, and CompactIdle does not try again on each call.
func TestCompactIdleDamaged(t *testing.T) {
	opts := testOptions()
	opts.NoCompaction = false
	fs := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	s := openStore(t, fs, opts)
	r, err := s.Create(testChunk, 1)
	must(t, err)
	const frames = 36
	last, _ := scatter(t, r, frames)
	must(t, r.SetCommitted(last))
	must(t, r.Sync())
	compactions(s)
	var end extent
	for e := range r.open.x.extents.all() {
		end = *e
	}
	f, err := fs.OpenFile(chunkFile(testChunk), os.O_RDWR, 0)
	must(t, err)
	_, err = f.WriteAt([]byte("damage"), end.logPos(end.off))
	must(t, err)
	must(t, f.Close())
	fs.Record()
	const looks = 10
	for range looks {
		s.CompactIdle()
		compactions(s)
	}
	copies, written := 0, 0
	for _, op := range fs.Log() {
		if strings.HasSuffix(op.Name, compactSuffix) {
			switch op.Kind {
			case vfstest.OpCreate:
				copies++
			case vfstest.OpWrite:
				written += op.Len
			}
		}
	}
	if copies > 1 {
		t.Errorf("%d copies were begun in %d looks, %d bytes written", copies, looks, written)
	}
}

// reclaimAll does the periodic work that frees dead bytes, and waits for its compactions.
func reclaimAll(s *Store) {
	s.eachDisk(s.FindReleased)
	s.eachDisk(s.RetryPostponed)
	s.eachDisk(s.CollectGarbage)
	s.CompactIdle()
	s.wg.Wait()
}
