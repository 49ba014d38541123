package chunkserver

import (
	"os"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// lateSyncs is a disk with slow syncs.
type lateSyncs struct {
	vfs.FS
	takes *atomic.Int64
}

type lateFile struct {
	vfs.File
	takes *atomic.Int64
}

func (s lateSyncs) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	f, err := s.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return lateFile{f, s.takes}, nil
}

func (f lateFile) Sync() error {
	time.Sleep(time.Duration(f.takes.Load()))
	return f.File.Sync()
}

// packed reports whether a replica is in a pack.
func (nd *node) packed(t *testing.T, chunk uint64) bool {
	t.Helper()
	rep, err := nd.srv().store().Replica(dfs.ChunkID(chunk))
	if err != nil {
		t.Fatalf("%s: %v", nd.host, err)
	}
	return rep.Packed()
}

// A read leaves a replica in its pack. That includes the first read after a restart, for which the
// primary prepares all other replicas.
func TestReadDoesNotUnpack(t *testing.T) {
	tune := func(cfg *Config) { cfg.PackAfter, cfg.PackLeast = 5*time.Second, 1 }
	inBubble(t, 3, tune, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		wr := w.writer(w.nodes[0])
		if _, err := wr.put(0, text(1, 5000), 1, 1); err != nil {
			t.Fatal(err)
		}
		wr.cancel()
		time.Sleep(20 * time.Second)
		for _, nd := range w.nodes {
			w.kill(nd)
			w.boot(nd)
		}
		time.Sleep(testInterval + time.Second)
		for range 2 {
			for _, nd := range w.nodes {
				if !nd.packed(t, testChunk) {
					t.Fatalf("%s: the replica is in no pack", nd.host)
				}
				w.mustRead(nd, v, 0, text(1, 5000))
			}
		}
	})
}

// The first write to a packed replica does not delay writes to other chunks on the same stream.
func TestUnpackingBlocksNoOtherChunk(t *testing.T) {
	for _, packs := range []bool{false, true} {
		var takes atomic.Int64
		tune := func(cfg *Config) {
			cfg.Disks[0].FS = lateSyncs{cfg.Disks[0].FS, &takes}
			cfg.PackAfter, cfg.PackLeast = 5*time.Second, 1
			if !packs {
				cfg.PackAfter = -1
			}
		}
		inBubble(t, 2, tune, func(w *world) {
			const resting, busy = uint64(testChunk), uint64(testChunk) + 1
			v := map[uint64]uint64{}
			for _, id := range []uint64{resting, busy} {
				v[id] = w.master.configure(id, nil, w.nodes...).GetVersion()
			}
			wr := w.writer(w.nodes[0])
			n := uint64(0)
			send := func(id uint64) func() {
				n++
				ch := wr.send(writeHeader(id, v[id], 0, text(int(n), 1000), 9, n), text(int(n), 1000))
				return func() {
					t.Helper()
					if _, err := answer(ch); err != nil {
						t.Fatalf("chunk %x: %v", id, err)
					}
				}
			}
			send(resting)()
			for range 20 {
				send(busy)()
				time.Sleep(time.Second)
			}
			for _, nd := range w.nodes {
				if nd.packed(t, resting) != packs {
					t.Fatalf("packs %v: %s", packs, nd.host)
				}
			}
			takes.Store(int64(time.Second))
			began := time.Now()
			first, second := send(resting), send(busy)
			second()
			if d := time.Since(began); d > 500*time.Millisecond {
				t.Errorf("packs %v: the write to the other chunk has taken %v", packs, d)
			}
			first()
			t.Logf("packs %v: the write to the resting chunk has taken %v", packs, time.Since(began))
			takes.Store(0)
			wr.cancel()
		})
	}
}
