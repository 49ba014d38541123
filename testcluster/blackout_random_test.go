package testcluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// TestRandomBlackouts appends to files, and cuts the power again and again, also during a recovery.
// Each disk keeps a random part of its unsynced data. Every file must then be a prefix of what was
// written, with all that was synced, and no snapshot may change.
func TestRandomBlackouts(t *testing.T) {
	for seed := range suite.SeedRange(t, suite.Effort(suite.Scale(t, 1, 4), 100)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				b := &randomBlackouts{blackoutSite: s, rng: rand.New(rand.NewPCG(seed, 0)), snapshots: map[string][]byte{}}
				for i := range 5 {
					b.files = append(b.files, &appendedFile{path: fmt.Sprint("/", i)})
				}
				for range 3 {
					b.work()
					for again := true; again; again = b.rng.IntN(3) == 0 {
						b.crash()
					}
					b.check()
				}
			})
		})
	}
}

type randomBlackouts struct {
	*blackoutSite
	rng       *rand.Rand
	files     []*appendedFile
	snapshots map[string][]byte // the contents of their files, by path
}

type appendedFile struct {
	path   string
	handle *client.File // nil after a close
	data   []byte
	synced int
}

func (b *randomBlackouts) pause() {
	time.Sleep([]time.Duration{0, 0, 10 * time.Millisecond, time.Second, 4 * time.Second}[b.rng.IntN(5)])
}

func (b *randomBlackouts) work() {
	for _, f := range b.files {
		f.handle = b.open(f.path, nil, 0)
	}
	for range 30 {
		f := b.files[b.rng.IntN(len(b.files))]
		switch n := b.rng.IntN(24); {
		case n == 0:
			b.pause()
		case n == 1:
			name := fmt.Sprint("s", len(b.snapshots))
			check(b.t, second(b.c.CreateSnapshot(b.ctx, "/", name)))
			b.snapshots["/.snapshot/"+name+f.path], f.synced = bytes.Clone(f.data), len(f.data)
		case n == 2:
			check(b.t, b.disks[b.rng.IntN(len(b.disks))].SyncAll())
		case f.handle == nil:
		case n == 3:
			check(b.t, f.handle.Sync(b.ctx))
			f.synced = len(f.data)
		case n == 4:
			f.synced = b.rng.IntN(f.synced + 1)
			f.data = f.data[:f.synced]
			check(b.t, f.handle.Truncate(b.ctx, int64(f.synced)))
		case n < 9:
			check(b.t, f.handle.Close())
			f.handle = nil
		default:
			more := pattern(1+b.rng.IntN([]int{300, 9000, dfs.MiB}[n%3]), 1)
			check(b.t, second(f.handle.WriteAt(more, int64(len(f.data)))))
			f.data = append(f.data, more...)
		}
	}
}

func (b *randomBlackouts) crash() {
	master := b.rng.IntN(3) > 0
	if master {
		check(b.t, b.KillMaster(b.ctx))
	}
	b.kills(b.ctx, b.t, 0, 1, 2)
	if master {
		check(b.t, b.StartMaster(b.ctx))
	}
	for _, i := range b.rng.Perm(len(b.disks)) {
		b.disks[i] = b.disks[i].Crash(b.rng)
		b.starts(b.ctx, b.t, i)
		b.pause()
	}
}

func (b *randomBlackouts) check() {
	b.c = b.dial(b.ctx, b.t)
	for _, f := range b.files {
		if f.handle != nil && b.rng.IntN(2) == 0 {
			_ = f.handle.Close() // a writer that has survived records what may be lost
		}
		got, err := b.c.ReadFile(b.ctx, f.path)
		if err != nil || len(got) < f.synced || !bytes.HasPrefix(f.data, got) {
			b.t.Fatalf("%s has %d of %d bytes, of which %d were synced; a prefix: %v; %v%s", f.path, len(got), len(f.data), f.synced,
				bytes.HasPrefix(f.data, got), err, states(b.ctx, b.t, b.c, f.path))
		}
		f.data, f.synced = got, len(got)
	}
	for path, want := range b.snapshots {
		wantContent(b.ctx, b.t, b.c, path, want)
	}
}
