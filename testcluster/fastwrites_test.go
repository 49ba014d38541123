package testcluster

import (
	"context"
	"encoding/binary"
	"io"
	"os"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

func (c *Cluster) sent(host string) int64 {
	n, _ := c.Net.Carried(host)
	return n
}

// streamMarked writes size bytes with the marks of writeMarked, and calls reached after each MiB.
func streamMarked(t *testing.T, w io.Writer, size int64, reached func(off int64)) {
	t.Helper()
	p := make([]byte, dfs.MiB)
	for end := int64(dfs.MiB); end <= size; end += dfs.MiB {
		binary.BigEndian.PutUint64(p[dfs.MiB-8:], uint64(end/dfs.MiB))
		_, err := w.Write(p)
		check(t, err)
		reached(end)
	}
}

// checkMarked checks the length and the marks of a file.
func checkMarked(ctx context.Context, t *testing.T, c *client.Client, path string, size int64) {
	t.Helper()
	f, err := c.Open(ctx, path)
	check(t, err)
	p := make([]byte, 9)
	for end := int64(dfs.MiB); end <= size; end += dfs.MiB {
		n, err := f.ReadAt(p, end-8)
		if got := binary.BigEndian.Uint64(p); n < 8 || got != uint64(end/dfs.MiB) || (err == io.EOF) != (end == size) {
			t.Fatalf("MiB %d has the mark %d: %d bytes, %v", end/dfs.MiB, got, n, err)
		}
	}
	check(t, f.Close())
}

// createLarge creates a file with chunks of the default size.
func createLarge(ctx context.Context, t *testing.T, c *client.Client, path string, replication int) *client.File {
	t.Helper()
	f, err := c.CreateFile(ctx, path, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.DefaultChunkSize, Replication: replication, Large: true})
	check(t, err)
	return f
}

func skipLargeWrites(t *testing.T) {
	t.Helper()
	suite.Long(t)
	suite.NoRace(t) // it moves too much data
}

// TestFastLinkWrite: in its steady state, which includes new chunks, one writer fills a link of 10
// Gb/s with round trips of 20 ms.
func TestFastLinkWrite(t *testing.T) {
	skipLargeWrites(t)
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const warm, size = 64 * dfs.MiB, 192 * dfs.MiB
		c, host := cl.dial(ctx, t), ClientHost(0)
		cl.setLink(host, fastLink, longRoundTrip)
		// In its steady state, a client has connections to all chunkservers.
		f, err := c.CreateFile(ctx, "/chunks", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB, Replication: 1, Large: true})
		check(t, err)
		streamMarked(t, f.Buffered(), 40*dfs.MiB, func(int64) {})
		check(t, f.Close())

		f = createLarge(ctx, t, c, "/f", 3)
		began, other := time.Now(), cl.sent(host)
		var warmAt time.Time
		var before int64
		streamMarked(t, f.Buffered(), size, func(off int64) {
			if off == warm {
				warmAt, before = time.Now(), cl.sent(host)
			}
		})
		share := float64(cl.sent(host)-before) / time.Since(warmAt).Seconds() / fastLink
		check(t, f.Close())
		carried := cl.sent(host) - other
		reportShares(t, share, size, time.Since(began))
		t.Logf("%.2f of the link, %.2f times the bytes, %v in all", share, float64(carried)/size, time.Since(began))
		if share < 0.7 || carried > size+size/20 {
			t.Errorf("the writer got %.2f of the link, which carried %d bytes for %d", share, carried, size)
		}
		checkMarked(ctx, t, c, "/f", size)
	})
}

// mostAhead streams size bytes from the first client. It returns a lower bound on the most bytes
// that w has accepted without an acknowledgement: those that the link has not carried, or those of
// less than one round trip.
func (c *Cluster) mostAhead(t *testing.T, w io.Writer, size int64, roundTrip time.Duration) (most int64) {
	t.Helper()
	var recent []time.Time
	streamMarked(t, w, size, func(off int64) {
		recent = append(recent, time.Now())
		for time.Since(recent[0]) >= roundTrip {
			recent = recent[1:]
		}
		most = max(most, off-c.sent(ClientHost(0)), int64(len(recent))*dfs.MiB)
	})
	return most
}

// takeWideConns occupies all wide connections of a chunkserver until the test ends.
func (c *Cluster) takeWideConns(ctx context.Context, t *testing.T, i int) {
	t.Helper()
	for range rpc.WideConns {
		pool := rpc.NewPool(c.Net.Host("others"), rpc.PoolOptions{})
		t.Cleanup(pool.Close)
		cc, err := pool.GetWide(c.listenAddr(ChunkserverHost(i), 7410), 0)
		check(t, err)
		stream, err := dfsv1.NewChunkClient(cc).Write(ctx)
		check(t, err)
		if !rpc.GrantedWide(stream) {
			t.Fatal("the chunkserver has no wide connection left")
		}
	}
}

// TestWriteWindowStaysSmall: the window does not grow on a short or slow link, or if the
// chunkserver gives the client no wide connection, as an older one never does.
func TestWriteWindowStaysSmall(t *testing.T) {
	suite.Long(t)
	for _, tc := range []struct {
		name      string
		rate      int64
		roundTrip time.Duration
		refused   bool
	}{
		{"short link", fastLink, 200 * time.Microsecond, false},
		{"slow link", 4 * dfs.MiB, 200 * time.Millisecond, false},
		{"refused", fastLink, longRoundTrip, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				const size = 24 * dfs.MiB
				c := cl.dial(ctx, t)
				if tc.refused {
					cl.takeWideConns(ctx, t, 0)
				}
				cl.setLink(ClientHost(0), tc.rate, tc.roundTrip)
				f := createLarge(ctx, t, c, "/f", 1)
				if got, want := cl.mostAhead(t, f.Buffered(), size, tc.roundTrip), int64(dfs.WriterWindowBytes+dfs.FrameSize); got > want {
					t.Errorf("the writer was %d bytes ahead, want at most %d", got, want)
				}
				check(t, f.Close())
				checkMarked(ctx, t, c, "/f", size)
			})
		})
	}
}

// writeBackWriter is a Writer that uses write-back, as a mount does.
type writeBackWriter struct {
	f   *client.File
	off int64
}

func (w *writeBackWriter) Write(p []byte) (int, error) {
	n, err := w.f.LowLevel().WriteBackAt(p, w.off)
	w.off += int64(n)
	return n, err
}

// TestWriteBackWindow: on a long link, a file's write-back widens up to its limit, unless a
// chunkserver lacks the free space for that.
func TestWriteBackWindow(t *testing.T) {
	skipLargeWrites(t)
	for _, tc := range []struct {
		name                 string
		capacity, over, most int64
	}{
		{"ample space", 2 * dfs.GiB, 8 * dfs.MiB, 24 * dfs.MiB},
		{"little space", 700 * dfs.MiB, 4 * dfs.MiB, 8 * dfs.MiB},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cfg := Config{Chunkservers: 1, Client: cachesNames, Chunkserver: func(_ int, c *chunkserver.Config) {
				c.Disks[0].FS.(*vfstest.Mem).SetCapacity(tc.capacity)
			}}
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				const size = 60 * dfs.MiB
				c := cl.dial(ctx, t)
				cl.setLink(ClientHost(0), fastLink, longRoundTrip)
				// The window widens with the second chunk, whose AddChunk reports the free space.
				f, err := c.CreateFile(ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: 32 * dfs.MiB, Replication: 1, Large: true})
				check(t, err)
				time.Sleep(time.Second) // the client trusts its cache by then
				got := cl.mostAhead(t, &writeBackWriter{f: f}, size, longRoundTrip)
				t.Logf("%d MiB ahead", got/dfs.MiB)
				if got <= tc.over || got > tc.most {
					t.Errorf("the writer was %d bytes ahead, want more than %d and at most %d", got, tc.over, tc.most)
				}
				check(t, f.Close())
				checkMarked(ctx, t, c, "/f", size)
			})
		})
	}
}

// TestWideWindowWaitsForPrimary: while a primary waits for its lease, a wide window waits in the
// connection. The primary refuses none of it, so the client sends nothing twice.
func TestWideWindowWaitsForPrimary(t *testing.T) {
	skipLargeWrites(t)
	inMemory(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const size = 96 * dfs.MiB
		c, host := cl.dial(ctx, t), ClientHost(0)
		cl.setLink(host, fastLink, longRoundTrip)
		cl.Net.SetDelay(ChunkserverHost(0), MasterHost, 200*time.Millisecond)
		f := createLarge(ctx, t, c, "/f", 1)
		streamMarked(t, f.Buffered(), size, func(int64) {})
		check(t, f.Close())
		if got := cl.sent(host); got > size+dfs.MiB {
			t.Errorf("the link carried %d bytes for %d", got, size)
		}
	})
}

// TestChunkserverFailsUnderWideWrite: nothing is lost if a chunkserver is killed or frozen while a
// wide window is in flight. It may be the primary or a secondary.
func TestChunkserverFailsUnderWideWrite(t *testing.T) {
	skipLargeWrites(t)
	for name, fail := range map[string]func(*Cluster, context.Context, int) error{
		"killed": (*Cluster).KillChunkserver, "frozen": (*Cluster).PauseChunkserver,
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				const failAt, size = 64 * dfs.MiB, 72 * dfs.MiB
				c, host := cl.dial(ctx, t), ClientHost(0)
				cl.setLink(host, fastLink, longRoundTrip)
				f := createLarge(ctx, t, c, "/f", 3)
				var failed time.Time
				streamMarked(t, f.Buffered(), size, func(off int64) {
					if off != failAt {
						return
					}
					if unsent := off - cl.sent(host); unsent <= dfs.WriterWindowBytes+dfs.FrameSize {
						t.Errorf("the window is not wide: %d bytes wait for the link", unsent)
					}
					check(t, fail(cl, ctx, 1))
					failed = time.Now()
				})
				check(t, f.Sync(ctx))
				took := time.Since(failed)
				t.Logf("the rest took %v; %.2f times the bytes", took, float64(cl.sent(host))/size)
				if took > 2*dfs.WriterStall {
					t.Errorf("the writer stalled for %v", took)
				}
				check(t, f.Close())
				checkMarked(ctx, t, c, "/f", size)
			})
		})
	}
}
