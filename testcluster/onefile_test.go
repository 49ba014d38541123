package testcluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// oneFile applies random sequential operations to one file, through changing descriptors on two
// mounts, and models the expected result.
type oneFile struct {
	*cached
	rng    *rand.Rand
	mounts []fusefs.Backend
	files  []openOn
	length int64
	data   [2][]byte // what is at the beginning of its first two chunks
	last   []string  // the latest operations

	troubled bool // servers die and come back
	down     int  // the chunkserver that is dead, -1: none
}

type openOn struct {
	fusefs.File
	mount  int
	writes bool
}

const (
	oneFileWindow = 300_000 // bytes at the beginning of a chunk that are used
	oneFileSteps  = 400
)

func (o *oneFile) start(chunk int) int64 { return int64(chunk) * dfs.DefaultChunkSize }

// span draws a range at the beginning of a chunk; some are about as long as what fits into an
// inode.
func (o *oneFile) span() (chunk, off, n int) {
	if o.rng.IntN(4) == 0 {
		return 0, o.rng.IntN(5000), 1 + o.rng.IntN(3000)
	}
	off = o.rng.IntN(oneFileWindow)
	return o.rng.IntN(4) / 3, off, 1 + o.rng.IntN(oneFileWindow-off)
}

func (o *oneFile) note(format string, args ...any) {
	o.last = append(o.last[max(0, len(o.last)-20):], fmt.Sprintf(format, args...))
}

// mount picks a mount, mostly the first, so that it is often the sole writer.
func (o *oneFile) mount() int { return o.rng.IntN(8) / 7 }

func (o *oneFile) truncated(size int64) {
	o.length = size
	for i, d := range o.data {
		clear(d[min(int64(len(d)), max(0, size-o.start(i))):])
	}
}

func (o *oneFile) wantLengthOn(mount int) {
	o.t.Helper()
	a, _, err := o.mounts[mount].GetAttrShared(o.ctx, o.file)
	o.must(err)
	if a.Length != o.length {
		o.t.Fatalf("length %d on mount %d, want %d", a.Length, mount, o.length)
	}
}

// step does one thing.
func (o *oneFile) step() {
	chunk, off, n := o.span()
	at := o.start(chunk) + int64(off)
	if len(o.files) == 0 || o.rng.IntN(10) == 0 {
		m, writes := o.mount(), o.rng.IntN(4) > 0
		o.note("open on mount %d, for writing %v", m, writes)
		f, _, err := o.mounts[m].Open(o.ctx, client.Caller{}, o.file, true, writes, false)
		o.must(err)
		o.files = append(o.files, openOn{f, m, writes})
	}
	i := o.rng.IntN(len(o.files))
	f := o.files[i]
	if o.troubled && o.rng.IntN(20) == 0 {
		o.trouble()
	}
	k := o.rng.IntN(22)
	if !f.writes && k < 16 && (k < 10 || k >= 13) {
		k = 21 // it can be read
	}
	switch {
	case k < 1:
		o.note("append %d through %d", n, i)
		p := bytes.Repeat([]byte{byte(1 + o.rng.IntN(255))}, n)
		off, err := f.Append(o.ctx, p)
		o.must(err)
		if off != o.length {
			o.t.Fatalf("appended at %d, want %d", off, o.length)
		}
		for i, d := range o.data {
			if from := off - o.start(i); from >= 0 && from < int64(len(d)) {
				copy(d[from:], p)
			}
		}
		o.length += int64(n)
	case k < 2:
		o.note("allocate up to %d through %d", at, i)
		_, err := o.mounts[f.mount].Grow(o.ctx, client.Caller{}, o.file, at)
		o.must(err)
		o.length = max(o.length, at)
	case k < 10:
		o.note("write %d at %d through %d", n, at, i)
		p := bytes.Repeat([]byte{byte(1 + o.rng.IntN(255))}, n)
		o.must(f.WriteAt(o.ctx, p, at, o.rng.IntN(4) > 0))
		copy(o.data[chunk][off:], p)
		o.length = max(o.length, at+int64(n))
	case k < 13:
		o.note("close %d", i)
		if o.rng.IntN(4) > 0 {
			o.must(f.Flush(o.ctx))
		}
		o.must(f.Close(o.ctx))
		o.files = append(o.files[:i], o.files[i+1:]...)
	case k < 15:
		if o.rng.IntN(3) == 0 {
			at = 0
		}
		m := o.mount()
		o.note("truncate to %d on mount %d", at, m)
		_, err := o.mounts[m].Truncate(o.ctx, client.Caller{}, o.file, at, true)
		o.must(err)
		o.truncated(at)
	case k < 16:
		o.note("punch %d at %d through %d", n, at, i)
		o.must(f.Zero(o.ctx, at, int64(n)))
		clear(o.data[chunk][off : off+n])
	case k < 17:
		wait := time.Duration(o.rng.Int64N(int64(4 * time.Second)))
		o.note("wait %v", wait)
		time.Sleep(wait)
	case k < 18:
		o.note("sync %d", i)
		o.must(f.Sync(o.ctx))
	case k < 20:
		m := o.mount()
		o.note("length on mount %d", m)
		o.wantLengthOn(m)
	default:
		o.note("read %d at %d through %d", n, at, i)
		o.wantLengthOn(f.mount) // the kernel asks before it reads
		got := make([]byte, n)
		m, err := f.ReadAt(o.ctx, got, at)
		o.must(err)
		want := o.data[chunk][off : off+n]
		want = want[:max(0, min(int64(n), o.length-at))]
		if !bytes.Equal(got[:m], want) {
			o.t.Fatalf("read %d bytes of %d at %d, want %d; or they differ", m, n, at, len(want))
		}
	}
}

// trouble kills a server, or starts the one that is dead.
func (o *oneFile) trouble() {
	switch {
	case o.down >= 0:
		o.note("start chunkserver %d", o.down)
		o.must(o.cl.StartChunkserver(o.ctx, o.down))
		o.down = -1
	case o.rng.IntN(4) == 0:
		o.note("restart the master")
		o.must(o.cl.KillMaster(o.ctx))
		o.must(o.cl.StartMaster(o.ctx))
	default:
		o.down = o.rng.IntN(o.cl.Chunkservers())
		o.note("kill chunkserver %d", o.down)
		o.must(o.cl.KillChunkserver(o.ctx, o.down))
	}
}

// A file's length and bytes are always right, whatever is done through however many descriptors.
func TestHandlesOfOneFile(t *testing.T) {
	for seed := range suite.SeedRange(t, suite.Effort(2, 100)) {
		troubled := seed%2 == 1
		t.Run(fmt.Sprintf("seed %d, servers die %v", seed, troubled), func(t *testing.T) {
			withCaches(t, func(w *cached) {
				o := &oneFile{cached: w, rng: rand.New(rand.NewPCG(seed, 0)), troubled: troubled, down: -1}
				o.data = [2][]byte{make([]byte, oneFileWindow), make([]byte, oneFileWindow)}
				for _, name := range []string{"mount 0", "mount 1"} {
					c, err := w.cl.Client(w.ctx, name)
					w.must(err)
					defer c.Close()
					o.mounts = append(o.mounts, fusefs.SDK(c))
				}
				defer func() {
					if t.Failed() {
						for _, l := range o.last {
							t.Log(l)
						}
					}
				}()
				for range oneFileSteps {
					o.step()
				}
				for _, f := range o.files {
					w.must(f.Close(w.ctx))
				}
				o.wantLengthOn(0)
				o.wantLengthOn(1)
			})
		})
	}
}
