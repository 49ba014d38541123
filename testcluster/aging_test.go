package testcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// agedFile is what a file should contain. Each of its blocks has the number of its last write, so
// that a block which snapshots share counts once.
type agedFile struct {
	number int // tells it from other files that have had its name
	data   []byte
	blocks []int
}

// agedCluster is a cluster whose files are changed for long, with a copy of what they should
// contain.
type agedCluster struct {
	t   *testing.T
	ctx context.Context
	cl  *Cluster
	c   *client.Client
	rng *rand.Rand

	files     map[string]agedFile
	snapshots map[string]map[string]agedFile
	removed   map[int]agedFile // by number, as they were last
	numbers   int              // the last one given to a block or a name

	disk   *vfstest.Mem // of the first chunkserver, which has a replica of everything
	empty  int64        // the bytes that it used without files
	stored atomic.Int64 // the bytes of its writes to logs since the last phase
	sent   int64        // those of the client
}

func withAgedCluster(t *testing.T, capacity int64, scenario func(a *agedCluster)) {
	a := &agedCluster{rng: suite.Rand(t), files: map[string]agedFile{}, snapshots: map[string]map[string]agedFile{}, removed: map[int]agedFile{}}
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) { c.GarbageGrace = time.Second }}
	cfg.Chunkserver = func(i int, c *chunkserver.Config) {
		disk := c.Disks[0].FS.(*vfstest.Mem)
		if disk.SetCapacity(capacity); i > 0 {
			return
		}
		in := vfstest.NewInject(disk)
		in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpWrite && strings.HasPrefix(op.Name, "chunks/") {
				a.stored.Add(int64(op.Len))
			}
			return nil
		})
		a.disk, c.Disks[0].FS = disk, in
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a.t, a.ctx, a.cl, a.c = t, ctx, cl, cl.dial(ctx, t)
		time.Sleep(time.Minute)
		a.empty = a.onDisk()
		scenario(a)
		for name, f := range a.files {
			wantContent(ctx, t, a.c, name, f.data)
		}
		for snapshot, files := range a.snapshots {
			for name, f := range files {
				wantContent(ctx, t, a.c, "/.snapshot/"+snapshot+name, f.data)
			}
		}
	})
}

func (a *agedCluster) onDisk() int64 {
	capacity, free, err := a.disk.Usage()
	check(a.t, err)
	return capacity - free - a.empty
}

// inDF returns the used space that df shows for each chunkserver.
func (a *agedCluster) inDF() int64 {
	totals, err := a.c.StatFS(a.ctx)
	check(a.t, err)
	return totals.Used / 3
}

// live returns the bytes of all files and snapshots in whole blocks, with one more for each
// unpacked log. While a snapshot has a removed file, it also keeps that file's last state.
func (a *agedCluster) live() int64 {
	blocks := map[int]bool{}
	for _, files := range append(slices.Collect(maps.Values(a.snapshots)), a.files) {
		for _, f := range files {
			for _, b := range slices.Concat(f.blocks, a.removed[f.number].blocks) {
				blocks[b] = true
			}
		}
	}
	n := len(blocks)
	for i := range 256 {
		logs, err := a.disk.ReadDir(fmt.Sprintf("chunks/%02x", i))
		check(a.t, err)
		n += len(logs)
	}
	return int64(n) * dfs.BlockSize
}

func (a *agedCluster) next() int {
	a.numbers++
	return a.numbers
}

// write changes n bytes of an open file.
func (a *agedCluster) write(f *client.File, off, n int) {
	a.t.Helper()
	data, model := pattern(n, a.rng.Uint64()), a.files[f.Name()]
	if model.number == 0 {
		model.number = a.next()
	}
	model.data = append(model.data, make([]byte, max(0, off+n-len(model.data)))...)
	copy(model.data[off:], data)
	for b := off / dfs.BlockSize; b*dfs.BlockSize < off+n; b++ {
		if b == len(model.blocks) {
			model.blocks = append(model.blocks, 0)
		}
		model.blocks[b] = a.next()
	}
	a.files[f.Name()], a.sent = model, a.sent+int64(n)
	check(a.t, second(f.WriteAt(data, int64(off))))
}

// open calls use with an open file, which it creates if necessary.
func (a *agedCluster) open(name string, use func(f *client.File)) {
	f, err := a.c.OpenFile(a.ctx, name, os.O_RDWR|os.O_CREATE, 0o644)
	check(a.t, err)
	use(f)
	check(a.t, f.Close())
}

// updateSmallFiles opens and overwrites each of n files a number of times.
func (a *agedCluster) updateSmallFiles(n, times int) {
	for range times {
		for i := range n {
			a.open(fmt.Sprint("/small", i), func(f *client.File) { a.write(f, 0, 8*dfs.KiB) })
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (a *agedCluster) appendLines(n int) {
	a.open("/log", func(f *client.File) {
		for range n {
			a.write(f, len(a.files["/log"].data), 100)
		}
	})
}

// writeAtRandom overwrites an image a number of times, in pages.
func (a *agedCluster) writeAtRandom(size, times int) {
	const page = 4 * dfs.BlockSize
	a.open(fmt.Sprint("/image", a.rng.IntN(3)), func(f *client.File) {
		if have := len(a.files[f.Name()].data); have < size {
			a.write(f, have, size-have)
		}
		for range times * size / page {
			a.write(f, a.rng.IntN(size/page)*page, page)
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// deleteSome removes a third of the files, and cuts the long ones among the others.
func (a *agedCluster) deleteSome() {
	for _, name := range slices.Sorted(maps.Keys(a.files)) {
		f := a.files[name]
		if n := len(f.blocks) / 2; a.rng.IntN(3) == 0 {
			check(a.t, a.c.Remove(a.ctx, name))
			delete(a.files, name)
			a.removed[f.number] = f
		} else if n > 10 {
			check(a.t, a.c.Truncate(a.ctx, name, int64(n)*dfs.BlockSize))
			a.files[name] = agedFile{f.number, f.data[:n*dfs.BlockSize], f.blocks[:n]}
		}
	}
}

// changeSnapshots takes a snapshot, and deletes any one if there are more than two.
func (a *agedCluster) changeSnapshots() {
	name, files := fmt.Sprint("s", a.next()), map[string]agedFile{}
	for name, f := range a.files {
		files[name] = agedFile{f.number, slices.Clone(f.data), slices.Clone(f.blocks)}
	}
	a.snapshots[name] = files
	check(a.t, second(a.c.CreateSnapshot(a.ctx, "/", name)))
	if names := slices.Sorted(maps.Keys(a.snapshots)); len(names) > 2 {
		name = names[a.rng.IntN(len(names))]
		check(a.t, a.c.DeleteSnapshot(a.ctx, "/", name))
		delete(a.snapshots, name)
	}
}

func (a *agedCluster) restart() {
	for i := range a.cl.Chunkservers() {
		check(a.t, errors.Join(a.cl.KillChunkserver(a.ctx, i), a.cl.StartChunkserver(a.ctx, i)))
		time.Sleep(5 * time.Second)
	}
}

// settle compares the space with the live data: the reported space after a minute, and the real one
// after ten. It returns what was written since the last call.
func (a *agedCluster) settle(phase string) agedWrites {
	a.t.Helper()
	time.Sleep(time.Minute)
	reported := float64(a.inDF()) / float64(a.live())
	time.Sleep(9 * time.Minute)
	stored := float64(a.onDisk()) / float64(a.live())
	a.t.Logf("after %s, df has %.2f and the disk %.2f times the %d live bytes", phase, reported, stored, a.live())
	if reported > 1.2 || stored > 1.5 {
		a.t.Errorf("after %s, the space does not follow the live data", phase)
	}
	w := agedWrites{a.sent, a.stored.Swap(0)}
	a.sent = 0
	return w
}

// agedWrites counts the bytes that the client and one replica have written.
type agedWrites struct{ sent, stored int64 }

func (a *agedCluster) wantWritten(phase string, w agedWrites, most float64) {
	a.t.Helper()
	written := float64(w.stored) / float64(w.sent)
	if a.t.Logf("for %s, a replica has written %.2f bytes for each", phase, written); written > most {
		a.t.Errorf("for %s, that is more than %v", phase, most)
	}
}

// Small files that were updated in place filled the disks for good.
func TestSmallFilesAreUpdatedForEver(t *testing.T) {
	suite.Long(t)
	files, capacity := 500, int64(64*dfs.MiB)
	if os.Getenv(suite.CIVariable) != "" {
		files, capacity = files/16, capacity/8
	}
	withAgedCluster(t, capacity, func(a *agedCluster) {
		a.updateSmallFiles(files, 200)
		a.wantWritten("updates of small files", a.settle("updates of small files"), 2.5)
	})
}

// TestAging runs what a year brings, in a random order.
func TestAging(t *testing.T) {
	suite.Long(t)
	rounds := 6
	if os.Getenv(suite.CIVariable) != "" {
		rounds = 2
	}
	withAgedCluster(t, 96*dfs.MiB, func(a *agedCluster) {
		phases := []struct {
			name        string
			mostWritten float64
			run         func()
		}{
			{"updates of small files", 4, func() { a.updateSmallFiles(100, 10) }},
			{"random writes", 4, func() { a.writeAtRandom(3*dfs.MiB, 3) }},
			{"short lines", 5, func() { a.appendLines(5000) }},
			{"deletions", 0, a.deleteSome},
		}
		// One phase may compact what earlier ones have left, so the bounds hold for the sums.
		sums := map[string]agedWrites{}
		for range rounds {
			for _, phase := range phases {
				phase.run()
				if a.rng.IntN(3) == 0 {
					a.restart()
				}
				w, sum := a.settle(phase.name), sums[phase.name]
				sums[phase.name] = agedWrites{sum.sent + w.sent, sum.stored + w.stored}
				if a.rng.IntN(2) == 0 {
					a.changeSnapshots()
					a.settle("a change of snapshots")
				}
			}
			a.rng.Shuffle(len(phases), func(i, j int) { phases[i], phases[j] = phases[j], phases[i] })
		}
		for _, phase := range phases {
			if phase.mostWritten > 0 {
				a.wantWritten(phase.name, sums[phase.name], phase.mostWritten)
			}
		}
	})
}

// Each open of a file left a writer in its logs, until they were many times as long as the file.
func TestOpensDoNotAddUp(t *testing.T) {
	suite.Long(t)
	withAgedCluster(t, 64*dfs.MiB, func(a *agedCluster) {
		a.updateSmallFiles(2, 500)
		a.settle("many opens")
	})
}

// A crash takes a log's commit point. The bytes that its last mutation had cut off then counted as
// used until somebody wrote the chunk again.
func TestCutBytesAreFreedAfterACrash(t *testing.T) {
	suite.Long(t)
	withAgedCluster(t, 64*dfs.MiB, func(a *agedCluster) {
		const kept = 256
		for i := range 3 { // The restarts find each file's primary at another moment.
			name := fmt.Sprint("/image", i)
			a.open(name, func(f *client.File) { a.write(f, 0, 4*kept*dfs.BlockSize) })
			time.Sleep(time.Duration(i) * time.Minute)
			check(a.t, a.c.Truncate(a.ctx, name, kept*dfs.BlockSize))
			f := a.files[name]
			a.files[name] = agedFile{f.number, f.data[:kept*dfs.BlockSize], f.blocks[:kept]}
			a.restart()
			a.settle("a truncation and a crash")
		}
	})
}
