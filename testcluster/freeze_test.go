package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// likeMounts gives clients the timeouts of `dfs mount`.
func likeMounts(c *client.Config) { c.AckTimeout, c.OpTimeout = mountAckTimeout, 10*time.Minute }

// held records the highest latency of some operations.
type held struct {
	what  string
	limit time.Duration
	most  time.Duration
}

func (h *held) do(t *testing.T, f func() error) {
	t.Helper()
	begun := time.Now()
	if err := f(); err != nil {
		t.Errorf("%s: %v", h.what, err)
	}
	h.most = max(h.most, time.Since(begun))
}

func (h *held) check(t *testing.T) {
	t.Helper()
	if h.most > h.limit {
		t.Errorf("%s was held up for %v, want at most %v", h.what, h.most, h.limit)
	}
}

// stallScenario injects a fault into each replica's chunkserver in turn, while programs write the
// file, read their own writes, and read older data.
func stallScenario(ctx context.Context, t *testing.T, cl *Cluster, size int, writer, reader time.Duration, strike, undo func(i int)) {
	rng := suite.Rand(t)
	c := cl.dial(ctx, t)
	for victim := range positions() {
		time.Sleep(5 * time.Second) // all servers are back
		path, old := fmt.Sprintf("/written-%d", victim), fmt.Sprintf("/old-%d", victim)
		want := pattern(dfs.MiB, uint64(victim))
		mustWriteFile(ctx, t, c, path, want)
		chunks, err := c.Admin().Chunks(ctx, path)
		check(t, err)
		i := cl.index(t, chunks[0].Replicas[victim].Server)
		for n := range 100 { // one with a replica there, too
			mustWriteFile(ctx, t, c, old, want)
			chunks, err := c.Admin().Chunks(ctx, old)
			check(t, err)
			on := false
			for _, r := range chunks[0].Replicas {
				on = on || cl.index(t, r.Server) == i
			}
			if on || n == 99 {
				break
			}
			check(t, c.Remove(ctx, old))
		}
		time.Sleep(2*time.Second + time.Duration(rng.IntN(500))*time.Millisecond) // all replicas know what is committed

		where := fmt.Sprintf("%s, %s", positions()[victim], formatSize(size))
		writing := held{what: "a writer, " + where, limit: writer}
		reading := held{what: "a reader of what was just written, " + where, limit: writer}
		readingOld := held{what: "a reader of what was committed long before, " + where, limit: reader}
		opening := held{what: "somebody who opens the file, " + where, limit: writer}
		stop := time.Now().Add(2*writer + 2*time.Second)
		var wg sync.WaitGroup
		wg.Go(func() {
			f, err := c.OpenFile(ctx, path, os.O_RDWR, 0)
			if err != nil {
				t.Error(err)
				return
			}
			for n := 0; time.Now().Before(stop); n++ {
				piece, at := pattern(size, uint64(100+n)), n*size%len(want)
				writing.do(t, func() error { _, err := f.WriteAt(piece, int64(at)); return err })
				copy(want[at:], piece)
				reading.do(t, func() error {
					got := make([]byte, size)
					_, err := f.ReadAt(got, int64(at))
					if err == nil && !bytes.Equal(got, piece) {
						err = errors.New("other bytes than were written")
					}
					return err
				})
				time.Sleep(50 * time.Millisecond)
			}
			check(t, f.Close())
		})
		wg.Go(func() {
			f, err := c.OpenFile(ctx, old, os.O_RDONLY, 0)
			if err != nil {
				t.Error(err)
				return
			}
			for n := 0; time.Now().Before(stop); n++ {
				got := make([]byte, 4*dfs.KiB)
				readingOld.do(t, func() error { _, err := f.ReadAt(got, int64(n%256)*int64(len(got))); return err })
				time.Sleep(50 * time.Millisecond)
			}
			check(t, f.Close())
		})
		wg.Go(func() {
			other := cl.dial(ctx, t)
			for time.Now().Before(stop) {
				opening.do(t, func() error { _, err := other.Stat(ctx, path); return err })
				time.Sleep(50 * time.Millisecond)
			}
		})
		time.Sleep(500 * time.Millisecond)
		strike(i)
		wg.Wait()
		undo(i)
		for _, h := range []*held{&writing, &reading, &readingOld, &opening} {
			t.Logf("%v: %s", h.most, h.what)
			h.check(t)
		}
		wantContent(ctx, t, c, path, want)
	}
}

func formatSize(n int) string { return fmt.Sprintf("%d KiB at a time", n/dfs.KiB) }

// TestFrozenChunkserver: a frozen chunkserver stalls writers for at most three seconds, at any
// position in the chain, and barely delays reads of committed data.
func TestFrozenChunkserver(t *testing.T) {
	suite.Long(t)
	for _, size := range []int{4 * dfs.KiB, 256 * dfs.KiB} { // to all at once, and along the chain
		inMemory(t, Config{Client: likeMounts}, func(ctx context.Context, t *testing.T, cl *Cluster) {
			stallScenario(ctx, t, cl, size, dfs.WriterStall, dfs.ReaderStall,
				func(i int) { check(t, cl.PauseChunkserver(ctx, i)) }, func(i int) { check(t, cl.ResumeChunkserver(ctx, i)) })
		})
	}
}

// TestKilledChunkserver: a killed chunkserver stalls no client.
func TestKilledChunkserver(t *testing.T) {
	suite.Long(t)
	for _, size := range []int{4 * dfs.KiB, 256 * dfs.KiB} {
		inMemory(t, Config{Client: likeMounts}, func(ctx context.Context, t *testing.T, cl *Cluster) {
			stallScenario(ctx, t, cl, size, 50*time.Millisecond, 50*time.Millisecond,
				func(i int) { check(t, cl.KillChunkserver(ctx, i)) }, func(i int) { check(t, cl.StartChunkserver(ctx, i)) })
		})
	}
}

// TestBriefPause: a chunkserver that was frozen for less than its serving lease keeps its replicas.
func TestBriefPause(t *testing.T) {
	inMemory(t, Config{Client: likeMounts}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", pattern(dfs.MiB, 1))
		before, err := c.Admin().Chunks(ctx, "/f")
		check(t, err)
		f, err := c.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		for victim, r := range before[0].Replicas {
			i := cl.index(t, r.Server)
			check(t, cl.PauseChunkserver(ctx, i))
			time.AfterFunc(dfs.ServingLease-100*time.Millisecond, func() { check(t, cl.ResumeChunkserver(ctx, i)) })
			_, err := f.WriteAt(pattern(dfs.KiB, uint64(victim)), 0)
			check(t, err)
			after, err := c.Admin().Chunks(ctx, "/f")
			check(t, err)
			if len(after[0].Replicas) != len(before[0].Replicas) || after[0].Version != before[0].Version {
				t.Errorf("%s was away for a moment: version %d of %d replicas became version %d of %d", positions()[victim],
					before[0].Version, len(before[0].Replicas), after[0].Version, len(after[0].Replicas))
			}
			time.Sleep(5 * time.Second)
		}
		check(t, f.Close())
	})
}

// TestWritesWaitForChunkservers: while all chunkservers are away, as in a restart, new files wait
// as readers do; also for servers that come for the first time, whose disks are not known yet.
func TestWritesWaitForChunkservers(t *testing.T) {
	inMemory(t, Config{Client: likeMounts}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		want := pattern(dfs.MiB, 1)
		for _, fresh := range []bool{false, true} {
			cl.kills(ctx, t, 0, 1, 2, 3)
			written := make(chan error, 1)
			path := fmt.Sprintf("/fresh-%v", fresh)
			go func() { written <- c.WriteFile(ctx, path, want, 0o644) }()
			time.Sleep(20 * time.Second)
			select {
			case err := <-written:
				t.Fatalf("a write without chunkservers ended with %v", err)
			default:
			}
			for i := range 4 {
				if fresh {
					cl.disks[i] = vfstest.NewMem()
				}
				cl.starts(ctx, t, i)
			}
			begun := time.Now()
			if err := <-written; err != nil {
				t.Fatalf("a write that waited for chunkservers: %v", err)
			}
			if took := time.Since(begun); took > 5*time.Second {
				t.Errorf("with all chunkservers back the write took %v", took)
			}
			wantContent(ctx, t, c, path, want)
		}
	})
}

// TestFreeSpaceAfterRemoval: on full disks, a removal frees space within seconds, although garbage
// is otherwise kept for a minute.
func TestFreeSpaceAfterRemoval(t *testing.T) {
	cfg := Config{
		Chunkservers: 3, Client: likeMounts,
		Chunkserver: func(_ int, c *chunkserver.Config) { c.Reserve = 4 * dfs.MiB },
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		for i := range 3 {
			cl.Disk(i).(*vfstest.Mem).SetCapacity(40 * dfs.MiB)
		}
		time.Sleep(2 * time.Second) // heartbeats report it
		c := cl.dial(ctx, t)
		n, err := 0, error(nil)
		for ; err == nil; n++ {
			begun := time.Now()
			err = c.WriteFile(ctx, fmt.Sprintf("/f%d", n), pattern(2*dfs.MiB, uint64(n)), 0o644)
			if took := time.Since(begun); took > 5*time.Second {
				t.Fatalf("on full disks a write took %v", took)
			}
		}
		if !errors.Is(err, dfserr.ErrNoSpace) || n < 5 {
			t.Fatalf("after %d files: %v", n, err)
		}
		for i := range n / 2 {
			check(t, c.Remove(ctx, fmt.Sprintf("/f%d", i)))
		}
		begun := time.Now()
		for err != nil {
			time.Sleep(100 * time.Millisecond)
			if err = c.WriteFile(ctx, "/again", pattern(2*dfs.MiB, 99), 0o644); time.Since(begun) > 8*time.Second {
				t.Fatalf("%v after half of the files were removed: %v", time.Since(begun), err)
			}
		}
		t.Logf("room after %v", time.Since(begun))
	})
}

// TestExpelledChunkserver: a chunkserver that is expelled while it runs stalls writers little
// longer than a frozen one.
func TestExpelledChunkserver(t *testing.T) {
	for victim, size := range []int{4 * dfs.KiB, 256 * dfs.KiB} { // to all at once, and along the chain
		t.Run(fmt.Sprintf("%s, %s", positions()[victim], formatSize(size)), func(t *testing.T) {
			inMemory(t, Config{Client: likeMounts, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				admin, err := client.Dial(ctx, client.Config{Caller: &client.Caller{}, Masters: cl.Masters(), Network: cl.network(ClientHost(0)), LoginDir: cl.loginDir(auth.Admin, "admin")})
				check(t, err)
				defer admin.Close()
				want := pattern(dfs.MiB, 1)
				mustWriteFile(ctx, t, c, "/f", want)
				chunks, err := c.Admin().Chunks(ctx, "/f")
				check(t, err)
				f, err := c.OpenFile(ctx, "/f", os.O_RDWR, 0)
				check(t, err)
				writing := held{what: "a writer", limit: dfs.WriterStall + time.Second}
				for n := range 30 {
					if n == 5 {
						check(t, admin.Admin().RevokeMember(ctx, string(auth.Chunkserver), chunks[0].Replicas[victim].Server.String()))
					}
					piece, at := pattern(size, uint64(100+n)), n*size%len(want)
					writing.do(t, func() error { _, err := f.WriteAt(piece, int64(at)); return err })
					copy(want[at:], piece)
					time.Sleep(50 * time.Millisecond)
				}
				check(t, f.Close())
				t.Logf("%v: %s", writing.most, writing.what)
				writing.check(t)
				wantContent(ctx, t, c, "/f", want)
			})
		})
	}
}
