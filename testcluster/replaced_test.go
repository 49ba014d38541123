package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Disks that are replaced with empty ones, as docs/troubleshooting/disk-failure.md says.

// inParts writes a text in pieces, the first or the last one first.
func inParts(f *client.File, text []byte, backwards bool) (err error) {
	const part = 100_000
	n := (len(text) + part - 1) / part
	for i := range n {
		if backwards {
			i = n - 1 - i
		}
		_, e := f.WriteAt(text[i*part:min((i+1)*part, len(text))], int64(i*part))
		err = errors.Join(err, e)
	}
	return err
}

// TestDiskReplaced: every chunk regains its third replica, whatever the write pattern was, and
// whether the disk is replaced at once or later.
func TestDiskReplaced(t *testing.T) {
	suite.Long(t)
	const small = 2*dfs.MinChunkSize - 5000
	for name, how := range map[string]struct {
		size, chunkSize int
		write           func(ctx context.Context, f *client.File, text []byte) error
	}{
		"piece after piece": {small, dfs.MinChunkSize, func(_ context.Context, f *client.File, text []byte) error { return inParts(f, text, false) }},
		"in one go":         {small, dfs.MinChunkSize, func(_ context.Context, f *client.File, text []byte) error { _, err := f.WriteAt(text, 0); return err }},
		"from the end":      {small, dfs.MinChunkSize, func(_ context.Context, f *client.File, text []byte) error { return inParts(f, text, true) }},
		"made long first": {small, dfs.MinChunkSize, func(ctx context.Context, f *client.File, text []byte) error {
			return errors.Join(f.Truncate(ctx, int64(len(text))), inParts(f, text, false))
		}},
		"one chunk, made long first": {500_000, dfs.DefaultChunkSize, func(ctx context.Context, f *client.File, text []byte) error {
			return errors.Join(f.Truncate(ctx, int64(len(text))), inParts(f, text, false))
		}},
	} {
		for victim, later := range []time.Duration{0, 2 * time.Minute} {
			t.Run(fmt.Sprint(name, ", ", later), func(t *testing.T) {
				disks, on := disksOf(3, vfstest.NewMem)
				forWeeks(t, Config{Chunkservers: 3, Certificates: true, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
					want := pattern(how.size, 1)
					f, err := cl.dial(ctx, t).CreateFile(ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: int64(how.chunkSize)})
					check(t, err)
					check(t, errors.Join(how.write(ctx, f, want), f.Sync(ctx), f.Close()))
					time.Sleep(later)
					cl.kills(ctx, t, victim)
					disks[victim] = vfstest.NewMem()
					cl.starts(ctx, t, victim)
					r := awaitIdle(t, cl.dial(ctx, t), 20*time.Minute)
					chunks := int64((how.size + how.chunkSize - 1) / how.chunkSize)
					for _, s := range r.Servers {
						if s.Chunks < chunks {
							t.Errorf("%s has %d of %d replicas; the report counts %d chunks as under-replicated, %d as missing, %d as corrupt", s.Addr, s.Chunks, chunks, r.UnderReplicated, r.Missing, r.Corrupt)
						}
					}
					keeps(ctx, t, cl, victim, "/f", want)
				})
			})
		}
	}
}

// TestThreeDisksInThreeWeeks replaces disks with empty ones, one at a time, each after a clean
// report.
func TestThreeDisksInThreeWeeks(t *testing.T) {
	suite.Long(t)
	disks, on := disksOf(3, vfstest.NewMem)
	forWeeks(t, Config{Chunkservers: 3, Certificates: true, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		text := func(i int) []byte { return pattern(2*dfs.MinChunkSize-1000*i, uint64(i)) }
		for i := range 8 {
			f, err := c.CreateFile(ctx, fmt.Sprint("/f", i), os.O_WRONLY, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
			check(t, err)
			_, err = f.WriteAt(text(i), 0)
			check(t, errors.Join(err, f.Sync(ctx), f.Close()))
		}
		for i := range disks {
			cl.kills(ctx, t, i)
			disks[i] = vfstest.NewMem()
			cl.starts(ctx, t, i)
			if r := awaitIdle(t, c, 20*time.Minute); r.UnderReplicated+r.Missing+r.Corrupt > 0 {
				t.Errorf("after disk %d was replaced: under-replicated %d, missing %d, corrupt %d", i, r.UnderReplicated, r.Missing, r.Corrupt)
			}
		}
		for i := range 8 {
			wantContent(ctx, t, c, fmt.Sprint("/f", i), text(i))
		}
	})
}

// TestTwoOfFourDie: two of four machines lose power together, but their last heartbeats arrived at
// different times. Each of the other two then gets a replica of everything.
func TestTwoOfFourDie(t *testing.T) {
	suite.Long(t)
	for _, gap := range []time.Duration{300 * time.Millisecond, 5 * time.Second} {
		t.Run(gap.String(), func(t *testing.T) {
			forWeeks(t, Config{Chunkservers: 4}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				const n = 20
				for i := range n {
					mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), now)
				}
				time.Sleep(2 * time.Minute)
				cl.kills(ctx, t, 2)
				time.Sleep(gap)
				cl.kills(ctx, t, 3)
				time.Sleep(10 * time.Minute)
				for away := range 2 {
					cl.kills(ctx, t, away)
					time.Sleep(2 * time.Minute)
					for i := range n {
						wantContent(ctx, t, c, fmt.Sprint("/f", i), now)
					}
					cl.starts(ctx, t, away)
					time.Sleep(time.Minute)
				}
			})
		})
	}
}
