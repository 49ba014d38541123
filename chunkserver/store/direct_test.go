package store

import (
	"bytes"
	"io/fs"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// directDisk has direct reads, and counts them and the advice.
type directDisk struct {
	vfs.FS
	cachedTo        int64 // the position up to which files are cached
	takes           time.Duration
	refuses, garble bool
	direct, advice  int
}

func (d *directDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	return directFile{f, d}, err
}

type directFile struct {
	vfs.File
	d *directDisk
}

func (f directFile) Cached(off, n int64) bool { return off+n <= f.d.cachedTo }
func (f directFile) ReadAhead(_, _ int64)     { f.d.advice++ }

func (f directFile) ReadDirect(p []byte, off int64) (int, error) {
	f.d.direct++
	if f.d.refuses || (uintptr(off)|uintptr(len(p))|uintptr(unsafe.Pointer(&p[0])))%vfs.DirectAlign != 0 {
		return 0, syscall.EINVAL
	}
	time.Sleep(f.d.takes)
	n, err := f.ReadAt(p, off)
	if f.d.garble {
		p[n/2]++
	}
	return n, err
}

func (d *directDisk) replica(t *testing.T, probe time.Duration) *Replica {
	d.FS = formatted(t, vfstest.NewMem())
	s := openStore(t, d, testOptions())
	s.disks[0].latency.last = []time.Duration{20 * probe, probe, 20 * probe}
	r, err := s.Create(testChunk, 1)
	must(t, err)
	return r
}

func wantScan(t *testing.T, r *Replica, want []byte, off, step int64) {
	t.Helper()
	for ; off < int64(len(want)); off += step {
		res, err := r.ReadForClient(Client{}, 0, off, step)
		must(t, err)
		if checkResult(t, off, res); !bytes.Equal(res.Data, want[off:min(off+step, int64(len(want)))]) {
			t.Fatalf("the read of %d bytes at %d has wrong bytes", step, off)
		}
		res.Release()
	}
}

func TestWhichScansAreDirect(t *testing.T) {
	const fast, reads = time.Millisecond, 24
	data := fill(1, reads*minDirect)
	for name, tc := range map[string]struct {
		disk    directDisk
		probe   time.Duration
		step    int64
		direct  int // in two scans
		advised bool
	}{
		"the first scan":            {directDisk{}, fast, minDirect, reads, false},
		"after a little read-ahead": {directDisk{cachedTo: 2 * dfs.MiB}, fast, minDirect, reads, false},
		"cached":                    {directDisk{cachedTo: dfs.GiB}, fast, minDirect, 0, false},
		"short reads":               {directDisk{}, fast, minScan, 0, false},
		"a hard disk":               {directDisk{}, hardDiskProbe, minDirect, 0, true},
		"before the first probe":    {directDisk{}, 0, minDirect, 0, true},
		"behind a write cache":      {directDisk{takes: 50 * time.Millisecond}, fast, minDirect, 21, true},
		"without O_DIRECT":          {directDisk{refuses: true}, fast, minDirect, 1, true},
		"wrong bytes":               {directDisk{garble: true}, fast, minDirect, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				d := &tc.disk
				r := d.replica(t, tc.probe)
				for off := 0; off < len(data); off += dfs.FrameSize {
					next(t, r, write(int64(off), data[off:off+dfs.FrameSize]))
				}
				wantScan(t, r, data, 0, tc.step)
				wantScan(t, r, data, 0, tc.step)
				if d.direct != tc.direct || d.advice > 0 != tc.advised || r.OnFailedDisk() {
					t.Errorf("%d direct reads, want %d; %d advices; the disk has failed: %v", d.direct, tc.direct, d.advice, r.OnFailedDisk())
				}
			})
		})
	}
}

// The records overlap, leave holes and end within blocks, and so do the reads.
func TestDirectReadsOfUnevenRecords(t *testing.T) {
	direct := 0
	for seed := range uint64(30) {
		bubble.Test(t, func(t *testing.T) {
			random, d, m := rand.New(rand.NewPCG(seed, 0)), new(directDisk), newModel()
			r := d.replica(t, time.Millisecond)
			for len(m.data) < 3*dfs.MiB {
				shift := []int{0, 0, -random.IntN(5000), -random.IntN(50), random.IntN(2) * int(seed%2)}[random.IntN(5)]
				data := make([]byte, 1+random.IntN(dfs.FrameSize>>random.IntN(12)))
				_, _ = rand.NewChaCha8([32]byte{byte(len(m.data))}).Read(data)
				w := write(int64(max(0, len(m.data)+shift)), data)
				next(t, r, w)
				m.apply(w)
			}
			wantScan(t, r, m.data, random.Int64N(9000), min(dfs.FrameSize, minDirect+random.Int64N(dfs.FrameSize)))
			if direct += d.direct; !r.onDisk().seekless() {
				t.Errorf("seed %d: a direct read has failed", seed)
			}
		})
	}
	if direct < 50 {
		t.Errorf("only %d reads were direct", direct)
	}
}
