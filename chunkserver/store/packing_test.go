package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// small makes replicas of n chunks from an id on, each with so many bytes.
func small(t testing.TB, s *Store, from dfs.ChunkID, n, size int) {
	t.Helper()
	for i := range dfs.ChunkID(n) {
		r, err := s.Create(from+i, 1)
		must(t, err)
		next(t, r, write(0, fill(byte(from+i), size)))
	}
}

func wantSmall(t testing.TB, s *Store, id dfs.ChunkID, size int) {
	t.Helper()
	if got := readAll(t, replica(t, s, id)); !bytes.Equal(got, fill(byte(id), size)) {
		t.Errorf("chunk %v has %d other bytes", id, len(got))
	}
}

// packAll moves all small replicas to packs that are not in use.
func packAll(s *Store) error {
	s.opts.PackLeast = 1
	s.packEachDisk(context.Background()) // the first call resets which replicas count as recently used
	s.packEachDisk(context.Background())
	return s.disks[0].failed()
}

func inPack(t testing.TB, s *Store, id dfs.ChunkID) bool {
	t.Helper()
	return replica(t, s, id).packed.Load() != nil
}

// files returns how many files there are below a directory of a disk, and their bytes.
func files(t testing.TB, fsys vfs.FS, dir string) (n int, size int64) {
	t.Helper()
	entries, err := fsys.ReadDir(dir)
	must(t, err)
	for _, e := range entries {
		if e.IsDir() {
			in, bytes := files(t, fsys, dir+"/"+e.Name())
			n, size = n+in, size+bytes
			continue
		}
		info, err := e.Info()
		must(t, err)
		n, size = n+1, size+info.Size()
	}
	return n, size
}

func usedBytes(t testing.TB, fsys vfs.FS) int64 {
	t.Helper()
	capacity, free, err := fsys.Usage()
	must(t, err)
	return capacity - free
}

// TestPackIdle: small idle replicas move unchanged into one file, if there are enough of them.
// Deleting one frees its space.
func TestPackIdle(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	layout := func() string {
		b, err := vfs.ReadFile(fsys, identityFile, dfs.KiB)
		must(t, err)
		line, _, _ := strings.Cut(string(b), "\n")
		return line
	}
	opts := testOptions()
	opts.PackLeast = 20
	s := openStore(t, fsys, opts)
	const n, size = 2000, 10_000
	small(t, s, 1, n, size)
	r, err := s.Create(n+1, 1)
	must(t, err)
	next(t, r, write(0, fill(1, maxPacked+1)))
	s.packEachDisk(t.Context())
	if in, _ := files(t, fsys, chunksDir); in != n+1 || layout() != "dfs-chunkserver-disk 1" {
		t.Fatalf("at the first call %d replicas have files of their own on a %s", in, layout())
	}
	_, err = replica(t, s, 5).ReadAt(0, 100)
	must(t, err)
	s.packEachDisk(t.Context())
	if in, _ := files(t, fsys, chunksDir); in != 2 || layout() != "dfs-chunkserver-disk 2" {
		t.Errorf("%d replicas have files of their own, want one that is large and one that was read; the disk is a %s", in, layout())
	}
	in, bytes := files(t, fsys, packsDir)
	if in != 1 || bytes > n*size*105/100 {
		t.Errorf("%d files with %d bytes for %d replicas of %d", in, bytes, n, size)
	}
	must(t, s.Close())
	s = openStore(t, fsys, opts)
	if u := s.Usage()[0]; u.Replicas != n+1 || u.Used < n*size {
		t.Errorf("usage %+v", u)
	}
	for id := range dfs.ChunkID(n) {
		wantSmall(t, s, id+1, size)
	}
	for id := dfs.ChunkID(2); id <= n; id += 2 {
		must(t, s.Delete(id, 1))
	}
	if used := usedBytes(t, fsys); used > n/2*size*17/10 {
		t.Errorf("%d bytes are used for %d", used, n/2*size)
	}
	for range 2 {
		for id := dfs.ChunkID(1); id <= n; id++ {
			if _, err := s.Replica(id); (err == nil) != (id%2 == 1) {
				t.Fatalf("chunk %v: %v", id, err)
			} else if err == nil {
				wantSmall(t, s, id, size)
			}
		}
		must(t, s.Close())
		s = openStore(t, fsys, opts)
	}
	for id := dfs.ChunkID(1); id <= n; id += 2 {
		must(t, s.Delete(id, 1))
	}
	if in, _ := files(t, fsys, packsDir); in != 0 {
		t.Errorf("%d packs are left with nothing in them", in)
	}
}

// TestPackedAtRandom makes random calls on three replicas that move into and out of packs. Then the
// process is killed, and the power fails.
func TestPackedAtRandom(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	for seed := range suite.SeedRange(t, 300) {
		fsys := formattedDisk(t)
		w, _ := newWorkload(t, fsys)
		rng := rand.New(rand.NewPCG(seed, 3))
		w.s, w.err = w.open()
		for range 10 + rng.IntN(60) {
			w.randomCall(rng, dfs.ChunkID(1+rng.IntN(3)))
		}
		if w.err != nil {
			t.Fatalf("seed %d: %s: %v", seed, w.failed, w.err)
		}
		w.s.Kill()
		label, killed := fmt.Sprintf("seed %d", seed), fsys.Kill()
		s := openStore(t, killed, testOptions())
		w.checkKilled(s, label+", killed")
		s.Kill()
		for range 3 {
			s := openStore(t, killed.Crash(rng), testOptions())
			w.checkCrashed(s, label+", power loss")
			s.Kill()
		}
	}
}

// randomCall makes a random call on a replica.
func (w *workload) randomCall(rng *rand.Rand, id dfs.ChunkID) {
	if w.err != nil {
		return
	}
	if c := w.chunks[id]; c == nil || !c.acked.exists {
		w.create(id)
		return
	}
	v := w.chunks[id].acked
	switch rng.IntN(14) {
	case 0, 1, 2:
		w.append(id, write(int64(rng.IntN(9000)), fill(byte(rng.Uint32()), 1+rng.IntN(9000))))
	case 3:
		w.append(id, &Mutation{Kind: KindTruncate, Off: int64(rng.IntN(9000))})
	case 4, 5:
		w.sync(id)
	case 6:
		w.version(id, v.version+1)
	case 7:
		w.read(id)
	case 8:
		w.compact(id)
	case 9:
		if v.version < 100 {
			w.delete(id)
		}
	case 10, 11, 12:
		w.pack()
	case 13:
		w.restart()
	}
}

// TestPackingWhileUsed packs without a pause while others read, change, delete and copy the
// replicas.
func TestPackingWhileUsed(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	opts := testOptions()
	opts.MaxOpen, opts.PackLeast = 8, 1
	s := openStore(t, fsys, opts)
	const users, each, steps = 4, 10, 600
	var wg, packer sync.WaitGroup
	over := make(chan struct{})
	for _, do := range []func(){func() { s.packEachDisk(t.Context()) }, func() { s.eachDisk(s.CollectGarbage) }} {
		packer.Go(func() {
			for {
				select {
				case <-over:
					return
				default:
					do()
				}
			}
		})
	}
	models := make([]*model, 1+users*each)
	for user := range users {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(user), 5))
			for range steps {
				i := 1 + user*each + rng.IntN(each)
				id, m := dfs.ChunkID(i), models[i]
				if m == nil {
					_, err := s.Create(id, 1)
					must(t, err)
					models[i] = newModel()
					continue
				}
				r := replica(t, s, id)
				if got := readAll(t, r); !bytes.Equal(got, m.data) {
					t.Errorf("chunk %v has %d bytes that differ from the %d written", id, len(got), len(m.data))
					return
				}
				switch rng.IntN(8) {
				case 0:
					if err := s.Delete(id, 1000); !errors.Is(err, dfserr.ErrBusy) { // else it stays as it is
						must(t, err)
						models[i] = nil
					}
				case 1:
					must(t, r.SetVersion(state(t, r).Version+1))
				case 2, 3:
					mut := randomMutation(rng, 20_000)
					mut.Writer = 0
					next(t, r, mut)
					m.apply(mut)
				}
			}
		})
	}
	wg.Wait()
	close(over)
	packer.Wait()
	must(t, packAll(s))
	must(t, s.Close())
	s = openStore(t, fsys, opts)
	in := 0
	for i, m := range models {
		if m == nil {
			continue
		}
		if inPack(t, s, dfs.ChunkID(i)) {
			in++
		}
		if got := readAll(t, replica(t, s, dfs.ChunkID(i))); !bytes.Equal(got, m.data) {
			t.Errorf("chunk %d has %d bytes that differ from the %d written, after a restart", i, len(got), len(m.data))
		}
	}
	if in < users*each/2 {
		t.Errorf("%d replicas are in packs", in)
	}
}

// TestNearlyFullDisk writes, discards and reads small replicas concurrently while they are packed,
// on a disk that is nearly full of garbage. No write finds it full, and the space accounting stays
// right.
func TestNearlyFullDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mem := formatted(t, vfstest.NewMem())
		mem.SetCapacity(24 * dfs.MiB)
		opts := testOptions()
		opts.Reserve, opts.PackLeast, opts.MaxOpen = 2*dfs.MiB, 4, 64
		s := openStore(t, mem, opts)
		over := make(chan struct{})
		var house, users sync.WaitGroup
		for _, do := range []func(){func() { s.packEachDisk(t.Context()) }, func() { s.eachDisk(s.CollectGarbage) }} {
			house.Go(func() {
				for {
					select {
					case <-over:
						return
					case <-time.After(time.Second):
						do()
					}
				}
			})
		}
		for user := range 6 {
			users.Go(func() {
				rng := rand.New(rand.NewPCG(8, uint64(user)))
				size := map[dfs.ChunkID]int{}
				var order []dfs.ChunkID
				for i := range 150 {
					time.Sleep(time.Duration(rng.IntN(100)) * time.Millisecond)
					if len(order) > 60 {
						for _, id := range order[:30] {
							must(t, s.Discard(id, 1, time.Hour))
						}
						order = order[30:]
					}
					id := dfs.ChunkID(1 + 1000*user + i)
					size[id], order = 1000+rng.IntN(60_000), append(order, id)
					small(t, s, id, 1, size[id])
					some := order[rng.IntN(len(order))]
					wantSmall(t, s, some, size[some])
				}
				for _, id := range order {
					wantSmall(t, s, id, size[id])
				}
			})
		}
		users.Wait()
		close(over)
		house.Wait()
		must(t, s.disks[0].packs.sweep())
		s.checkAccounting(t)
	})
}

// checkAccounting compares the store's running totals with the actual state.
func (s *Store) checkAccounting(t *testing.T) {
	t.Helper()
	d := s.disks[0]
	s.mu.Lock()
	defer s.mu.Unlock()
	var used, garbage int64
	logs := map[*pack]int{}
	for _, r := range s.replicas {
		used += r.bytes.Load()
		if r.garbage != nil {
			garbage += r.garbage.bytes
		}
		if e := r.packed.Load(); e != nil {
			logs[e.pack]++
		}
	}
	if used != d.used.Load() || garbage != d.garbage.Load() || d.packs.toWipeBytes.Load() != 0 {
		t.Errorf("%d bytes are used, %d are counted; %d are garbage, %d are counted; %d leave",
			used, d.used.Load(), garbage, d.garbage.Load(), d.packs.toWipeBytes.Load())
	}
	if in, _ := files(t, d.FS, packsDir); in != len(logs) || in == 0 {
		t.Errorf("%d packs have something in them, there are %d", len(logs), in)
	}
	for k, n := range logs {
		if k.logs != n {
			t.Errorf("pack %d has %d logs, %d are counted", k.number, n, k.logs)
		}
	}
}

// TestGarbageInPacksFreesSpace: writes reclaim the space of deleted chunks that share a pack with
// live ones.
func TestGarbageInPacksFreesSpace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fsys := formatted(t, vfstest.NewMem())
		fsys.SetCapacity(36 * dfs.MiB)
		opts := testOptions()
		opts.Reserve = 18 * dfs.MiB // no log makes it grow
		s := openStore(t, fsys, opts)
		small(t, s, 1, 150, 50_000)
		must(t, packAll(s))
		if in, _ := files(t, fsys, chunksDir); in > 0 {
			t.Errorf("%d replicas have files of their own", in)
		}
		for id := dfs.ChunkID(1); id <= 150; id++ {
			if id%10 != 0 {
				must(t, s.Discard(id, 1, time.Hour))
			}
		}
		time.Sleep(minGarbageAge)
		kept := len(s.Chunks())
		filled(t, s, 1000, 12_000_000)
		if got := len(s.Chunks()); got < kept/2 || got == kept+1 {
			t.Errorf("%d replicas are left of %d", got, kept)
		}
		filled(t, s, 1001, 4_500_000)
		for id := dfs.ChunkID(10); id <= 150; id += 10 {
			wantSmall(t, s, id, 50_000)
		}
	})
}

// TestPackedIsReadDirectly: a local reader of a packed replica gets no other replica's log.
func TestPackedIsReadDirectly(t *testing.T) {
	s := openStore(t, osDisk(t), testOptions())
	small(t, s, 1, 3, 30_000)
	r := replica(t, s, 2)
	before, err := r.Plan(0, 30_000)
	must(t, err)
	must(t, packAll(s))
	if !inPack(t, s, 2) {
		t.Fatal("the replica is in no pack")
	}
	wantPlan(t, r, 0, 30_000, fill(2, 30_000))
	f, err := r.OpenDirect(before.Log)
	must(t, err)
	defer f.Close()
	if info, err := f.Stat(); err != nil || info.Size() > 31_000 {
		t.Errorf("the file handed out has %d bytes, %v", info.Size(), err)
	}
	if _, err := f.WriteAt([]byte("x"), 0); err == nil {
		t.Error("the file handed out can be written")
	}
	must(t, r.Compact(t.Context()))
	_, err = r.OpenDirect(before.Log)
	wantErr(t, err, dfserr.ErrNotExist)
}
