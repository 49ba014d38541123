package fsm

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/permission"
	"dfs/internal/suite"
	"dfs/master/internal/state/snapdiff"
	dfsv1 "dfs/proto/dfs/v1"
)

// heapProbe is a context that measures the live heap at every so many calls of Err.
type heapProbe struct {
	context.Context
	calls, every int
	peak         int64
}

func (p *heapProbe) Err() error {
	if p.calls++; p.calls%p.every == 0 {
		p.peak = max(p.peak, liveHeap())
	}
	return nil
}

// liveHeap leaves out what only waits to be freed: the blocks in the queue of the store's cache,
// and the contents of each sync.Pool, which outlast one collection.
func liveHeap() int64 {
	synctest.Wait()
	runtime.GC()
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// inBatches applies n changes.
func (m *machine) inBatches(n int, change func(i int) *dfsv1.BatchChange) {
	for i := 0; i < n; {
		batch := &dfsv1.BatchRequest{}
		for ; i < n && len(batch.Changes) < dfs.BatchMax; i++ {
			batch.Changes = append(batch.Changes, change(i))
		}
		m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Batch{Batch: batch}})
	}
}

// A diff may cost the leader 200 bytes for each change. The garbage collector lets the heap grow to
// twice its live size, which leaves 100. The paths have about 70 bytes, of which 16 are random.
func TestDiffMemory(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	bubble.Test(t, checkDiffMemory)
}

func checkDiffMemory(t *testing.T) {
	const (
		parent     = "a-directory-with-a-name-as-long-as-a-typical-path"
		fixedBytes = 4 << 20 // the decompressors, the cached places and the store's table indexes
	)
	n, m := suite.Effort(20_000, 200_000), newMachine(t)
	top := m.mkdir("/", "d")
	dir := &dfsv1.Ref{Inode: m.mkdir("/d", parent)}
	name := func(i int, round uint64) []byte {
		return fmt.Appendf(nil, "%016x.dat", rand.NewPCG(uint64(i), round).Uint64())
	}
	empty := m.take(top)
	m.inBatches(n, func(i int) *dfsv1.BatchChange {
		mode := []uint32{0o100644, 0o100644, 0o100644, 0o040755}[i%4]
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Create{Create: &dfsv1.CreateRequest{Parent: dir, Name: name(i, 0), Mode: mode}}}
	})
	created := m.take(top)
	m.inBatches(n, func(i int) *dfsv1.BatchChange {
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Rename{Rename: &dfsv1.RenameRequest{
			OldParent: dir, OldName: name(i, 0), NewParent: dir, NewName: name(i, 1),
		}}}
	})
	renamed := m.take(top)
	m.inBatches(n, func(i int) *dfsv1.BatchChange {
		ref := &dfsv1.Ref{Inode: dir.GetInode(), Path: name(i, 1)}
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: ref, Mode: new(uint32(0o700))}}}
	})
	m.options.CacheBytes = 64 << 20 * int64(n) / 1_000_000 // the default, at a million
	for _, c := range []struct {
		kind     dfsv1.SnapshotChange_Kind
		from, to dfs.Index
	}{
		{dfsv1.SnapshotChange_CREATED, empty, created},
		{dfsv1.SnapshotChange_RENAMED, created, renamed},
		{dfsv1.SnapshotChange_MODIFIED, renamed, 0},
	} {
		m.restart() // with empty caches, so that what the diff adds to them counts
		m.inView(func(v *View) {
			probe, before, count := &heapProbe{Context: t.Context(), every: n/2 - 1}, liveHeap(), 0
			diff, err := snapdiff.Diff(probe, v.Records(), snapdiff.Query{Caller: permission.Root(), Dir: dfs.InodeID(top), From: c.from, To: c.to})
			if err != nil {
				t.Fatal(err)
			}
			var last []byte
			for change := range diff {
				if _ = probe.Err(); change.GetKind() == c.kind && slices.Compare(change.GetNewPath(), last) > 0 {
					count++
				}
				last = change.GetNewPath()
			}
			each := (probe.peak - before) / int64(n)
			t.Logf("%v: %d bytes of live heap for each of %d changes", c.kind, each, n)
			if count != n || probe.peak-before > 100*int64(n)+fixedBytes {
				t.Errorf("%v: %d of %d changes are in order, and each takes %d bytes", c.kind, count, n, each)
			}
		})
	}
}

// diffOf returns the changes of a diff without a limit.
func diffOf(ctx context.Context, v *View, c permission.Caller, dir dfs.InodeID, from, to dfs.Index) ([]*dfsv1.SnapshotChange, error) {
	changes, err := snapdiff.Diff(ctx, v.Records(), snapdiff.Query{Caller: c, Dir: dir, From: from, To: to})
	if err != nil {
		return nil, err
	}
	return slices.Collect(changes), nil
}
