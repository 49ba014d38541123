package testcluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

const (
	fastLink      = 10_000_000_000 / 8 // bytes per second
	longRoundTrip = 20 * time.Millisecond
)

// writeMarked creates a file in which each MiB ends with its number. The rest is holes within
// chunks, which cost no memory and which chunkservers send as zeros.
func writeMarked(ctx context.Context, t *testing.T, c *client.Client, path string, size int64) {
	t.Helper()
	f, err := c.CreateFile(ctx, path, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.DefaultChunkSize, Large: true})
	check(t, err)
	for end := int64(dfs.MiB); end <= size; end += dfs.MiB {
		_, err := f.WriteAt(binary.BigEndian.AppendUint64(nil, uint64(end/dfs.MiB)), end-8)
		check(t, err)
	}
	check(t, f.Close())
}

// markChecker is a Writer that checks the marks of writeMarked, and calls reached after each.
type markChecker struct {
	off     int64
	reached func(off int64) error
}

func (m *markChecker) Write(p []byte) (int, error) {
	start := m.off
	m.off += int64(len(p))
	for end := start - start%dfs.MiB + dfs.MiB; end <= m.off; end += dfs.MiB {
		if got := binary.BigEndian.Uint64(p[end-8-start:]); got != uint64(end/dfs.MiB) {
			return 0, fmt.Errorf("MiB %d has the mark %d", end/dfs.MiB, got)
		}
		if err := m.reached(end); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// setLink gives a client's host a rate, and a round-trip time to all servers.
func (c *Cluster) setLink(host string, rate int64, roundTrip time.Duration) {
	c.Net.SetRate(host, rate)
	peers := []string{MasterHost}
	for i := range c.Chunkservers() {
		peers = append(peers, ChunkserverHost(i))
	}
	for _, peer := range peers {
		c.Net.SetDelay(host, peer, roundTrip/2)
		c.Net.SetDelay(peer, host, roundTrip/2)
	}
}

func (c *Cluster) received(host string) int64 {
	_, n := c.Net.Carried(host)
	return n
}

func copyByWriteTo(w io.Writer, f *client.File) error {
	_, err := f.WriteTo(w)
	return err
}

func copyByRead(w io.Writer, f *client.File) error {
	_, err := io.CopyBuffer(w, struct{ io.Reader }{f}, make([]byte, 128*dfs.KiB))
	return err
}

// likeKernel returns a copy that reads as a mount does: it looks up the attributes, and has several
// calls of ReadAt in flight, whose order is not fixed.
func likeKernel(ctx context.Context, c *client.Client) func(io.Writer, *client.File) error {
	return func(w io.Writer, f *client.File) error {
		const calls = 4
		buf := make([]byte, calls*dfs.MiB)
		for off := int64(0); ; off += int64(len(buf)) {
			a, err := c.Inodes().GetAttr(ctx, f.Inode())
			if err != nil || off >= a.Size {
				return err
			}
			var errs [calls]error
			var wg sync.WaitGroup
			for i := range int64(calls) {
				wg.Go(func() { _, errs[i] = f.ReadAt(buf[i*dfs.MiB:][:dfs.MiB], off+i*dfs.MiB) })
			}
			wg.Wait()
			if err := errors.Join(errs[:]...); err != nil {
				return err
			}
			if _, err := w.Write(buf); err != nil {
				return err
			}
		}
	}
}

func cachesNames(c *client.Config) { c.CacheNames = true }

// errEnough ends a copy before the end of the file.
var errEnough = errors.New("the test has read enough")

// TestFastLink: in its steady state, one reader fills a link of 10 Gb/s with round trips of 20 ms.
func TestFastLink(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t) // it moves too much data
	const warm, size = 128 * dfs.MiB, 384 * dfs.MiB
	for _, reader := range []struct {
		name   string
		config func(*client.Config)
		copy   func(io.Writer, *client.File) error
	}{{"WriteTo", nil, copyByWriteTo}, {"Read", nil, copyByRead}, {"ReadAt", cachesNames, nil}} {
		t.Run(reader.name, func(t *testing.T) {
			inMemory(t, Config{Client: reader.config}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c, host := cl.dial(ctx, t), ClientHost(0)
				writeMarked(ctx, t, c, "/f", size)
				time.Sleep(5 * time.Second) // the client trusts its cache by then
				cl.setLink(host, fastLink, longRoundTrip)
				f, err := c.Open(ctx, "/f")
				check(t, err)
				if reader.copy == nil {
					reader.copy = likeKernel(ctx, c)
				}
				// The reader gets its bytes in bursts, so the test measures what the link carries,
				// and that all of it is of use.
				opened := time.Now()
				var warmAt, lastAt time.Time
				var before, carried int64
				w := &markChecker{reached: func(off int64) error {
					if off == warm {
						warmAt, before = time.Now(), cl.received(host)
					}
					lastAt, carried = time.Now(), cl.received(host)
					return nil
				}}
				check(t, reader.copy(w, f))
				share := float64(carried-before) / lastAt.Sub(warmAt).Seconds() / fastLink
				reportShares(t, share, size, time.Since(opened))
				t.Logf("%.2f of the link, %.2f times the bytes, %v in all", share, float64(carried)/size, time.Since(opened))
				check(t, f.Close())
				if share < 0.8 || w.off != size || carried < size || carried > size+size/20 {
					t.Errorf("the reader got %.2f of the link, which carried %d bytes for %d", share, carried, size)
				}
			})
		})
	}
}

// TestReadWindowStaysSmall: the window does not grow on a short link, or beyond Config.Readahead.
func TestReadWindowStaysSmall(t *testing.T) {
	suite.Long(t)
	for _, tc := range []struct {
		name            string
		roundTrip       time.Duration
		readahead, want int64
	}{
		{"short link", 100 * time.Microsecond, 0, 8 * dfs.MiB},
		{"explicit", longRoundTrip, 4 * dfs.MiB, 4 * dfs.MiB},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cfg := Config{Client: func(c *client.Config) { c.Readahead = tc.readahead }}
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				const stop = 32 * dfs.MiB
				c, host := cl.dial(ctx, t), ClientHost(0)
				writeMarked(ctx, t, c, "/f", 64*dfs.MiB)
				cl.setLink(host, fastLink, tc.roundTrip)
				f, err := c.Open(ctx, "/f")
				check(t, err)
				err = copyByWriteTo(&markChecker{reached: func(off int64) error {
					if off == stop {
						return errEnough
					}
					return nil
				}}, f)
				if !errors.Is(err, errEnough) {
					t.Fatal(err)
				}
				time.Sleep(time.Second) // the window arrives
				if ahead := cl.received(host) - stop; ahead > tc.want {
					t.Errorf("%d bytes were fetched ahead, want at most %d", ahead, tc.want)
				}
				check(t, f.Close())
			})
		})
	}
}

// TestSeekingReader: a reader that seeks after each MiB fetches little more than it reads.
func TestSeekingReader(t *testing.T) {
	suite.Long(t)
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		const runs = 24
		c, host := cl.dial(ctx, t), ClientHost(0)
		writeMarked(ctx, t, c, "/f", 64*dfs.MiB)
		cl.setLink(host, fastLink, longRoundTrip)
		f, err := c.Open(ctx, "/f")
		check(t, err)
		var before int64
		for i := range int64(1 + runs) {
			off, err := f.Seek(i*13%64*dfs.MiB, io.SeekStart)
			check(t, err)
			_, err = io.CopyN(&markChecker{off: off, reached: func(int64) error { return nil }}, struct{ io.Reader }{f}, dfs.MiB)
			check(t, err)
			time.Sleep(2 * longRoundTrip) // what was requested arrives
			if i == 0 {                   // nothing announces the first seek
				before = cl.received(host)
			}
		}
		if got := cl.received(host) - before; got > runs*dfs.MiB*6/5 {
			t.Errorf("the link carried %d bytes for %d", got, runs*dfs.MiB)
		}
		check(t, f.Close())
	})
}

// TestChunkserverFailsUnderWideWindow: a reader carries on after a short stall if a chunkserver is
// killed or frozen while it owes a part of a wide window.
func TestChunkserverFailsUnderWideWindow(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t) // it moves too much data
	for name, fail := range map[string]func(*Cluster, context.Context, int) error{
		"killed": (*Cluster).KillChunkserver, "frozen": (*Cluster).PauseChunkserver,
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				const failAt, size = 72 * dfs.MiB, 128 * dfs.MiB
				c, host := cl.dial(ctx, t), ClientHost(0)
				writeMarked(ctx, t, c, "/f", size)
				time.Sleep(5 * time.Second) // all replicas learn that the writes are committed
				cl.setLink(host, fastLink, longRoundTrip)
				f, err := c.Open(ctx, "/f")
				check(t, err)
				var failed time.Time
				w := &markChecker{reached: func(off int64) error {
					if off != failAt {
						return nil
					}
					defer func() { failed = time.Now() }()
					return fail(cl, ctx, 1)
				}}
				check(t, copyByWriteTo(w, f))
				took := time.Since(failed)
				t.Logf("the rest took %v; %.2f times the bytes", took, float64(cl.received(host))/size)
				if w.off != size || took > time.Second {
					t.Errorf("%d of %d bytes were read, the last %v after the failure", w.off, size, took)
				}
				check(t, f.Close())
			})
		})
	}
}

// TestScanSeesWrites: what was read ahead of ReadAt hides no write, whichever client made it.
func TestScanSeesWrites(t *testing.T) {
	suite.Long(t)
	inMemory(t, Config{Client: cachesNames}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, other, host := cl.dial(ctx, t), cl.dial(ctx, t), ClientHost(0)
		writeMarked(ctx, t, c, "/f", 48*dfs.MiB)
		time.Sleep(5 * time.Second) // the client trusts its cache by then
		cl.setLink(host, fastLink, longRoundTrip)
		for i, writer := range []*client.Client{other, c} {
			f, err := c.Open(ctx, "/f")
			check(t, err)
			const stop = 24 * dfs.MiB
			before, p := cl.received(host), make([]byte, dfs.MiB)
			for off := int64(0); off < stop; off += dfs.MiB {
				_, err := c.Inodes().GetAttr(ctx, f.Inode()) // as the kernel does
				check(t, err)
				_, err = f.ReadAt(p, off)
				check(t, err)
			}
			time.Sleep(5 * longRoundTrip)
			if got := cl.received(host) - before; got < stop+dfs.MiB {
				t.Fatalf("writer %d: nothing was read ahead: the link carried %d bytes", i, got)
			}
			w, err := writer.OpenFile(ctx, "/f", os.O_WRONLY, 0)
			check(t, err)
			_, err = w.WriteAt([]byte{byte(1 + i)}, stop)
			check(t, err)
			if i == 0 { // the reader gets a new lease
				check(t, w.Close())
				_, err = c.Inodes().GetAttr(ctx, f.Inode())
				check(t, err)
			}
			_, err = f.ReadAt(p, stop)
			check(t, err)
			if p[0] != byte(1+i) {
				t.Errorf("writer %d: the reader sees %d", i, p[0])
			}
			check(t, f.Close())
			_ = w.Close() // it may be closed already
			time.Sleep(5 * time.Second)
		}
	})
}

// reportShares gives bench/report a stream's share of the fast link, in its steady state and from
// its start.
func reportShares(t *testing.T, steady, bytes float64, took time.Duration) {
	t.Attr("steady", fmt.Sprint(steady))
	t.Attr("overall", fmt.Sprint(bytes/took.Seconds()/fastLink))
}
