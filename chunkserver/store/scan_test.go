package store

import (
	"os"
	"sync"
	"testing"
	"time"
	"unsafe"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// listedStore opens a store whose disk has an empty file for each of the chunks 1 to n.
func listedStore(t *testing.T, n int) *Store {
	fsys := formatted(t, vfstest.NewMem())
	for id := range dfs.ChunkID(n) {
		f, err := fsys.OpenFile(chunkFile(id+1), os.O_RDWR|os.O_CREATE, 0o644)
		must(t, err)
		must(t, f.Close())
	}
	return openStore(t, fsys, testOptions())
}

// steps returns how many replicas and garbage entries f visits.
func steps(s *Store, f func()) uint64 {
	before := s.scanned
	f()
	return s.scanned - before
}

// checkCounts compares the disks' counts with the replicas.
func (s *Store) checkCounts(t testing.TB) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.disks {
		var want [3]int
		for _, r := range s.replicas {
			if r.disk != d {
				continue
			}
			want[0]++
			if r.garbage != nil {
				want[1]++
			}
			if r.garbage != nil && r.garbage.round == s.garbageRound {
				want[2]++
			}
		}
		longest := int64(0)
		for _, r := range s.replicas {
			if r.disk == d && r.garbage == nil {
				longest = max(longest, d.rewriteSpace(r.bytes.Load()))
			}
		}
		if d.longest.Load() != longest {
			t.Errorf("disk %s reserves %d bytes for rewrites, but needs %d", d.Name, d.longest.Load(), longest)
		}
		if got := [3]int{d.replicas, d.discarded, d.removable}; got != want {
			t.Errorf("disk %s counts %v replicas, discarded and removable, but has %v", d.Name, got, want)
		}
	}
}

// TestPeriodicWorkVisitsNoReplica covers what a heartbeat, a metrics request and the frequent
// background loops ask of the store, also with suspended garbage and on a full disk.
func TestPeriodicWorkVisitsNoReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const n = rankedPerSecond
		s := listedStore(t, n)
		for id := dfs.ChunkID(n + 1); id <= n+10; id++ {
			_, err := s.Create(id, 1)
			must(t, err)
			must(t, s.Discard(id, 1, 0))
		}
		s.SuspendGarbage()
		time.Sleep(2 * minGarbageAge)
		d := s.disks[0]
		d.countLogs()
		if got := steps(s, func() {
			s.Usage()
			s.SuspectReplicas()
			s.eachDisk(s.TrimIdlePrealloc)
			s.CompactIdle()
			s.eachDisk(s.CollectGarbage)
			s.compactBest(d)
			s.eachDisk(s.FindReleased)
		}); got != 0 {
			t.Errorf("periodic work took %d steps", got)
		}
		if got := steps(s, func() { s.Chunks() }); got != n+10 {
			t.Errorf("listing %d chunks took %d steps", n+10, got)
		}
		if got := steps(s, func() {
			for range 2 {
				for range d.toMove.batch(d, func(*Replica) int64 { return 1 }) {
					d.toMove.pop()
				}
			}
		}); got != n+10 {
			t.Errorf("two batches of a ranking took %d steps, want one scan", got)
		}
		// Usage cannot be counting the replicas if it is right without them.
		all := s.replicas
		s.replicas = nil
		if got := s.Usage()[0].Replicas; got != n {
			t.Errorf("Usage reports %d replicas, want %d", got, n)
		}
		s.replicas = all
	})
}

// TestChunksDuringChanges: the list is strictly ascending and has every replica that stays, while
// others come and go and the map grows.
func TestChunksDuringChanges(t *testing.T) {
	const n = 4 * scanPiece
	s := listedStore(t, n)
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range dfs.ChunkID(4 * n) {
			r := &Replica{s: s, id: n + 1 + i/2, disk: s.disks[0]}
			s.mu.Lock()
			s.putLocked(r)
			s.mu.Unlock()
			if i%2 == 0 {
				s.forget(r)
			}
		}
	})
	defer wg.Wait()
	for range 20 {
		ids := s.Chunks()
		if len(ids) < n || ids[n-1] != n {
			t.Fatalf("the list of %d chunks lacks some of the first %d", len(ids), n)
		}
		for i := range ids[1:] {
			if ids[i] >= ids[i+1] {
				t.Fatalf("chunk %v follows %v", ids[i+1], ids[i])
			}
		}
	}
}

func TestReplicaSize(t *testing.T) {
	if size := unsafe.Sizeof(Replica{}); size > 128 {
		t.Errorf("a Replica takes %d bytes, more than the sizing page assumes", size)
	}
}
