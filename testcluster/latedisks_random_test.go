package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// TestRandomLateDisks appends to files, and cuts the power of the servers and the writers. Random
// disks are then absent, and return one server after another. No reader may ever see less than
// what was synced, and in the end every file must be readable without a revert.
func TestRandomLateDisks(t *testing.T) {
	for seed := range suite.SeedRange(t, suite.Effort(suite.Scale(t, 1, 4), 50)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withLateDiskSite(t, func(s *lateDiskSite) {
				r := &randomLateDisks{lateDiskSite: s, rng: rand.New(rand.NewPCG(seed, 0))}
				for i := range 6 {
					r.files = append(r.files, &appendedFile{path: fmt.Sprint("/", i)})
				}
				for range 2 {
					r.work()
					r.crash()
					r.check()
				}
			})
		})
	}
}

type randomLateDisks struct {
	*lateDiskSite
	rng   *rand.Rand
	files []*appendedFile
}

func (r *randomLateDisks) pause(among ...time.Duration) { time.Sleep(among[r.rng.IntN(len(among))]) }

func (r *randomLateDisks) work() {
	w := r.writer()
	for i, f := range r.files {
		f.handle = r.create(w, f.path, 3-i%3)
	}
	for range 30 {
		f := r.files[r.rng.IntN(len(r.files))]
		switch n := r.rng.IntN(12); {
		case n == 0:
			r.pause(10*time.Millisecond, time.Second, 6*time.Second)
		case f.handle == nil:
		case n == 1:
			check(r.t, f.handle.Close())
			f.handle = nil
		default:
			more := pattern(1+r.rng.IntN([]int{300, 9000, dfs.MiB / 2}[n%3]), 1)
			check(r.t, second(f.handle.WriteAt(more, int64(len(f.data)))))
			if f.data = append(f.data, more...); n%2 == 0 {
				check(r.t, f.handle.Sync(r.ctx))
				f.synced = len(f.data)
			}
		}
	}
}

func (r *randomLateDisks) crash() {
	r.cutPower(func(d *vfstest.Crashable) *vfstest.Crashable { return d.Crash(r.rng) })
	for _, i := range r.rng.Perm(len(r.disks)) {
		if r.rng.IntN(6) > 0 {
			r.absent[i][r.rng.IntN(2)] = true
		}
		r.starts(r.ctx, r.t, i)
		r.pause(0, 0, time.Second, 10*time.Second)
	}
	c := r.dial(r.ctx, r.t)
	for _, i := range r.rng.Perm(len(r.disks)) {
		r.pause(0, 5*time.Second, 45*time.Second, 90*time.Second)
		for _, f := range r.files {
			ctx, cancel := context.WithTimeout(r.ctx, 2*time.Second)
			if info, err := c.Stat(ctx, f.path); err == nil && info.Size() < int64(f.synced) {
				r.t.Fatalf("%s shows %d bytes, but %d were synced", f.path, info.Size(), f.synced)
			}
			if got, err := c.ReadFile(ctx, f.path); err == nil {
				r.judge(c, f, got, nil)
			}
			cancel()
		}
		if r.absent[i] != [2]bool{} {
			r.mount(i)
		}
	}
	time.Sleep(90 * time.Second)
}

func (r *randomLateDisks) check() {
	c := r.dial(r.ctx, r.t)
	for _, f := range r.files {
		got, err := c.ReadFile(r.ctx, f.path)
		r.judge(c, f, got, err)
		f.data, f.synced = got, len(got)
	}
}

func (r *randomLateDisks) judge(c *client.Client, f *appendedFile, got []byte, err error) {
	r.t.Helper()
	if err != nil || len(got) < f.synced || !bytes.HasPrefix(f.data, got) {
		r.t.Fatalf("%s has %d of %d bytes, of which %d were synced; a prefix: %v; %v%s", f.path, len(got), len(f.data), f.synced,
			bytes.HasPrefix(f.data, got), err, states(r.ctx, r.t, c, f.path))
	}
}
