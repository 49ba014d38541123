package testcluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// Tests of what one client sees while another changes a file's length.

// two returns two clients of the cluster, closed with the test.
func two(ctx context.Context, t *testing.T, cl *Cluster) (a, b *client.Client) {
	t.Helper()
	var list []*client.Client
	for _, name := range []string{"a", "b"} {
		c, err := cl.Client(ctx, name)
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, c)
	}
	return list[0], list[1]
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// chunked makes a file of small chunks with the given content and opens it.
func chunked(ctx context.Context, t *testing.T, c *client.Client, path string, content []byte) *client.File {
	t.Helper()
	f, err := c.CreateFile(ctx, path, os.O_RDWR|os.O_EXCL, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	check(t, err)
	_, err = f.WriteAt(content, 0)
	check(t, err)
	return f
}

// TestTruncatedBytesAreGoneForAllClients truncates whole chunks whose locations another client has
// cached. Once the truncation returns, by whichever API, that client reads none of them, even if it
// reaches a server that the master cannot.
func TestTruncatedBytesAreGoneForAllClients(t *testing.T) {
	suite.Long(t)
	cuts := []struct {
		name string
		cut  func(ctx context.Context, c *client.Client, f *client.File) error
	}{
		{"truncate", func(ctx context.Context, _ *client.Client, f *client.File) error {
			return f.Truncate(ctx, dfs.MinChunkSize)
		}},
		{"by path", func(ctx context.Context, c *client.Client, _ *client.File) error { return c.Truncate(ctx, "/f", 0) }},
		{"O_TRUNC", func(ctx context.Context, c *client.Client, _ *client.File) error {
			f, err := c.OpenFile(ctx, "/f", os.O_WRONLY|os.O_TRUNC, 0)
			if err == nil {
				err = f.Close()
			}
			return err
		}},
		{"create", func(ctx context.Context, c *client.Client, _ *client.File) error {
			f, err := c.Create(ctx, "/f", 0o644)
			if err == nil {
				err = f.Close()
			}
			return err
		}},
		{"replaced", func(ctx context.Context, c *client.Client, _ *client.File) error {
			return c.WriteFile(ctx, "/f", []byte("new"), 0o644)
		}},
	}
	for _, reach := range []string{"all reachable", "one cut off from the master"} {
		for _, cut := range cuts {
			t.Run(cut.name+", "+reach, func(t *testing.T) {
				inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
					a, b := two(ctx, t, cl)
					defer a.Close()
					defer b.Close()
					old := bytes.Repeat([]byte{7}, 3*dfs.MinChunkSize)
					fa := chunked(ctx, t, a, "/f", old)
					fb, err := b.Open(ctx, "/f")
					check(t, err)
					buf := make([]byte, len(old))
					if n, err := fb.ReadAt(buf, 0); n != len(old) {
						t.Fatalf("%d bytes, %v", n, err)
					}
					if reach != "all reachable" {
						cl.Net.Cut(MasterHost, ChunkserverHost(1))
					}
					begun := time.Now()
					check(t, cut.cut(ctx, a, fa))
					took := time.Since(begun)
					info, err := b.Stat(ctx, "/f")
					check(t, err)
					end := info.Size()
					for i := range int64(3) {
						off := i * dfs.MinChunkSize
						n, err := fb.ReadAt(buf[:1000], off)
						switch {
						case err != nil && !errors.Is(err, io.EOF):
							t.Fatalf("read at %d: %v", off, err)
						case int64(n) > max(0, end-off):
							t.Errorf("%d bytes are read at %d of a file of %d bytes", n, off, end)
						}
					}
					if reach == "all reachable" && took > 500*time.Millisecond {
						t.Errorf("the cut took %v", took)
					}
					if took > 10*time.Second { // a serving lease, and finding out that a primary does not answer
						t.Errorf("the cut took %v", took)
					}
					cl.Net.Heal(MasterHost, ChunkserverHost(1))
					check(t, fa.Close())
					check(t, fb.Close())
				})
			})
		}
	}
}

// TestAppendFollowsWhatOthersAdded: one client appends, and so caches the last chunk, and
// another extends the file. The first client's next append goes after the extension.
func TestAppendFollowsWhatOthersAdded(t *testing.T) {
	const size = dfs.MinChunkSize
	grow := []struct {
		name string
		end  int64 // of the file afterwards
		grow func(ctx context.Context, f *client.File) error
	}{
		{"written in the last chunk", 500_010, func(_ context.Context, f *client.File) error {
			_, err := f.WriteAt(make([]byte, 10), 500_000)
			return err
		}},
		{"written chunks further on", 5*size + 110, func(_ context.Context, f *client.File) error {
			_, err := f.WriteAt(make([]byte, 10), 5*size+100)
			return err
		}},
		{"made longer within the chunk", 500_000, func(ctx context.Context, f *client.File) error { return f.Truncate(ctx, 500_000) }},
		{"made longer to the chunk's end", size, func(ctx context.Context, f *client.File) error { return f.Truncate(ctx, size) }},
		{"made longer by chunks", 7*size + 5, func(ctx context.Context, f *client.File) error { return f.Truncate(ctx, 7*size+5) }},
		{"cut and made longer", 9 * size, func(ctx context.Context, f *client.File) error {
			return errors.Join(f.Truncate(ctx, 100), f.Truncate(ctx, 9*size))
		}},
	}
	for _, g := range grow {
		t.Run(g.name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				defer a.Close()
				defer b.Close()
				fa := chunked(ctx, t, a, "/f", bytes.Repeat([]byte{1}, 10_000))
				fb, err := b.OpenFile(ctx, "/f", os.O_RDWR, 0)
				check(t, err)
				for _, f := range []*client.File{fa, fb} { // both know the tail now
					_, err = f.Append(ctx, bytes.Repeat([]byte{2}, 10))
					check(t, err)
				}
				check(t, g.grow(ctx, fb))
				end := g.end
				for i, f := range []*client.File{fa, fa, fb, fa} {
					data := bytes.Repeat([]byte{byte(3 + i)}, 5000)
					off, err := f.Append(ctx, data)
					check(t, err)
					if off != end {
						t.Fatalf("append %d went to %d, the file ended at %d", i, off, end)
					}
					end += int64(len(data))
					got := make([]byte, len(data))
					if _, err := fb.ReadAt(got, off); err != nil && !errors.Is(err, io.EOF) || !bytes.Equal(got, data) {
						t.Fatalf("append %d reads back wrong: %v", i, err)
					}
				}
				info, err := b.Stat(ctx, "/f")
				check(t, err)
				if info.Size() != end {
					t.Errorf("the file has %d bytes, want %d", info.Size(), end)
				}
				check(t, fa.Close())
				check(t, fb.Close())
			})
		})
	}
}

// TestBufferedWriteOutlivesATruncation: another client truncates a file while a BufferedWriter's
// frame is in flight to a chunk that is removed. The write is applied after the truncation.
func TestBufferedWriteOutlivesATruncation(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		f := chunked(ctx, t, a, "/f", pattern(3*dfs.MinChunkSize, 1))
		_, err := f.Seek(2*dfs.MinChunkSize, io.SeekStart)
		check(t, err)
		data := pattern(5000, 2)
		w := f.Buffered()
		_, err = w.Write(data)
		check(t, err)
		for i := range 3 {
			cl.Net.Cut(ClientHost(0), ChunkserverHost(i))
		}
		flushed := make(chan error, 1)
		go func() { flushed <- w.Flush(ctx) }()
		time.Sleep(time.Second)
		check(t, b.Truncate(ctx, "/f", 0))
		for i := range 3 {
			cl.Net.Heal(ClientHost(0), ChunkserverHost(i))
		}
		check(t, <-flushed)
		check(t, f.Close())
		wantContent(ctx, t, b, "/f", append(make([]byte, 2*dfs.MinChunkSize), data...))
	})
}

// TestAppendBeforeAnEmptyChunk: one client has allocated a later chunk, but its write has not
// reached the chunkservers. Until it does, other clients append at the length that stat reports,
// and the delayed write still takes effect.
func TestAppendBeforeAnEmptyChunk(t *testing.T) {
	const far = 5*dfs.MinChunkSize + 100
	late := bytes.Repeat([]byte{9}, 3000)
	writes := []struct {
		name  string
		write func(f *client.File) error
	}{
		{"WriteAt", func(f *client.File) error {
			_, err := f.WriteAt(late, far)
			return err
		}},
		{"buffered", func(f *client.File) error {
			_, err := f.Seek(far, io.SeekStart)
			w := f.Buffered()
			_, werr := w.Write(late)
			return errors.Join(err, werr, w.Flush(context.Background()))
		}},
	}
	for _, wr := range writes {
		t.Run(wr.name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				defer a.Close()
				defer b.Close()
				want := bytes.Repeat([]byte{1}, 10_000)
				fa := chunked(ctx, t, a, "/f", want)
				fb, err := b.OpenFile(ctx, "/f", os.O_RDWR, 0)
				check(t, err)
				for i := range 3 {
					cl.Net.Cut(ClientHost(0), ChunkserverHost(i))
				}
				written := make(chan error, 1)
				go func() { written <- wr.write(fa) }()
				time.Sleep(time.Second)
				step := func(i int) {
					t.Helper()
					info, err := b.Stat(ctx, "/f")
					check(t, err)
					if info.Size() != int64(len(want)) {
						t.Fatalf("the file has %d bytes, want %d", info.Size(), len(want))
					}
					data := bytes.Repeat([]byte{byte(2 + i)}, 5000)
					off, err := fb.Append(ctx, data)
					check(t, err)
					if off != int64(len(want)) {
						t.Fatalf("append %d went to %d, the file ended at %d", i, off, len(want))
					}
					want = append(want, data...)
				}
				for i := range 3 {
					step(i)
				}
				for i := range 3 {
					cl.Net.Heal(ClientHost(0), ChunkserverHost(i))
				}
				check(t, <-written)
				want = append(append(want, make([]byte, far-len(want))...), late...)
				step(3)
				check(t, fa.Close())
				check(t, fb.Close())
				wantContent(ctx, t, a, "/f", want)
			})
		})
	}
}

// TestAppendAfterAFailedExtension: an abandoned extension does not block appends by other clients.
func TestAppendAfterAFailedExtension(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		fa := chunked(ctx, t, a, "/f", bytes.Repeat([]byte{1}, 10_000))
		_, err := fa.Append(ctx, []byte("x"))
		check(t, err)
		fb, err := b.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		cl.Net.Cut(MasterHost, ClientHost(1))
		if err := fb.Truncate(short, 1<<20); err == nil {
			t.Fatal("truncated without a master")
		}
		if off, err := fa.Append(ctx, []byte("y")); err != nil || off != 10_001 {
			t.Fatalf("append went to %d, %v", off, err)
		}
		cl.Net.Heal(MasterHost, ClientHost(1))
		check(t, fa.Close())
		check(t, fb.Close())
	})
}

// TestRecordsFollowWhatOthersAdded is TestAppendFollowsWhatOthersAdded for records: they stay
// whole, once each, and in order.
func TestRecordsFollowWhatOthersAdded(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		fa, err := a.CreateFile(ctx, "/f", os.O_RDWR|os.O_EXCL, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
		check(t, err)
		fb, err := b.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		var last int64
		for i := range 6 {
			for j, f := range []*client.File{fa, fb} {
				off, err := f.AppendRecord(ctx, bytes.Repeat([]byte{byte(2*i + j + 1)}, 300_000))
				check(t, err)
				if off < last {
					t.Fatalf("record %d begins at %d, before %d", 2*i+j, off, last)
				}
				last = off + 300_000
			}
			if i == 2 { // to a chunk's end, as padding is
				check(t, fb.Truncate(ctx, (last/dfs.MinChunkSize+2)*dfs.MinChunkSize))
				last = (last/dfs.MinChunkSize + 2) * dfs.MinChunkSize
			}
		}
		next := byte(1)
		_, err = fb.ReadRecords(ctx, 0, func(_ int64, data []byte) error {
			if len(data) != 300_000 || data[0] != next {
				t.Errorf("record of %d bytes with %d, want %d", len(data), data[0], next)
			}
			next++
			return nil
		})
		check(t, err)
		if next != 13 {
			t.Errorf("%d records", next-1)
		}
		check(t, fa.Close())
		check(t, fb.Close())
	})
}

// powered returns a cluster configuration and a function that power-cycles all its servers, so that
// the chunkservers lose their unsynced data.
func powered() (cfg Config, fail func(context.Context, *testing.T, *Cluster)) {
	disks := make([]*vfstest.Crashable, 4)
	cfg = Config{Chunkservers: len(disks), disk: func(i int) vfs.FS {
		disks[i] = vfstest.NewCrashable()
		return disks[i]
	}}
	return cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		t.Helper()
		for i := range disks {
			check(t, cl.KillChunkserver(ctx, i))
			cl.disks[i] = disks[i].CrashKeepNothing()
		}
		check(t, cl.KillMaster(ctx))
		check(t, cl.start(ctx))
	}
}

// TestSyncCoversWhatOthersWrote: one client writes in several chunks and does not sync, another
// syncs, and then the power fails everywhere. Also when the writer's primary has died in between,
// and when the master was restarted.
func TestSyncCoversWhatOthersWrote(t *testing.T) {
	suite.Long(t)
	for _, between := range []string{
		"nothing", "the primary of a chunk dies", "the master restarts", "the master restarts and does not reach the primary", "the master and the primary restart",
	} {
		t.Run(between, func(t *testing.T) {
			cfg, fail := powered()
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				defer a.Close()
				defer b.Close()
				want := pattern(4*dfs.MinChunkSize, 1)
				fa := chunked(ctx, t, a, "/f", want)
				fb, err := b.OpenFile(ctx, "/f", os.O_RDWR, 0)
				check(t, err)
				chunks, err := b.Admin().Chunks(ctx, "/f")
				check(t, err)
				heal := func() {}
				switch between {
				case "the primary of a chunk dies":
					check(t, cl.KillChunkserver(ctx, cl.index(t, chunks[0].Replicas[0].Server)))
					time.Sleep(45 * time.Second) // longer than its leases
				case "the master restarts":
					check(t, cl.KillMaster(ctx))
					check(t, cl.StartMaster(ctx))
					time.Sleep(3 * time.Second) // heartbeats
				case "the master restarts and does not reach the primary":
					host := ChunkserverHost(cl.index(t, chunks[0].Replicas[0].Server))
					cl.Net.Cut(MasterHost, host)
					heal = func() { cl.Net.Heal(MasterHost, host) }
					check(t, cl.KillMaster(ctx))
					check(t, cl.StartMaster(ctx))
				case "the master and the primary restart":
					primary := cl.index(t, chunks[0].Replicas[0].Server)
					check(t, cl.KillChunkserver(ctx, primary))
					check(t, cl.KillMaster(ctx))
					check(t, cl.StartMaster(ctx))
					check(t, cl.StartChunkserver(ctx, primary))
					time.Sleep(3 * time.Second) // heartbeats
				}
				check(t, fb.Sync(ctx))
				heal()
				fail(ctx, t, cl)
				got, err := b.ReadFile(ctx, "/f")
				check(t, err)
				if !bytes.Equal(got, want) {
					t.Errorf("after the power failure: %s", difference(got, want))
				}
				check(t, fa.Close())
				check(t, fb.Close())
			})
		})
	}
}

// TestGrownFileKeepsItsBeginning: inline data, which is durable, survives a power failure even if
// the file has just moved to a chunk that is not synced.
func TestGrownFileKeepsItsBeginning(t *testing.T) {
	cfg, fail := powered()
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		want := pattern(3000, 1)
		check(t, a.WriteFile(ctx, "/f", want, 0o644))
		f, err := a.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		check(t, f.Sync(ctx))
		_, err = f.Append(ctx, pattern(3000, 2))
		check(t, err)
		check(t, f.Close())
		fail(ctx, t, cl)
		got, err := b.ReadFile(ctx, "/f")
		check(t, err)
		if len(got) < len(want) || !bytes.Equal(got[:len(want)], want) {
			t.Errorf("%d bytes after the power failure, which do not begin with what was synced", len(got))
		}
	})
}

// TestTailLostByAll: if a power failure loses a file's last chunk on all replicas, the synced data
// before it is still readable.
func TestTailLostByAll(t *testing.T) {
	cfg, fail := powered()
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		want := pattern(dfs.MinChunkSize, 1)
		f := chunked(ctx, t, a, "/f", want)
		check(t, f.Sync(ctx))
		_, err := f.WriteAt(pattern(1000, 2), dfs.MinChunkSize)
		check(t, err)
		check(t, f.Close())
		f, err = a.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		_, err = f.WriteAt(pattern(1000, 3), dfs.MinChunkSize+1000)
		check(t, err)
		fail(ctx, t, cl)
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		info, err := b.Stat(ctx, "/f")
		check(t, err)
		if info.Size() < dfs.MinChunkSize || info.Size() > dfs.MinChunkSize+2000 {
			t.Errorf("length %d", info.Size())
		}
		g, err := b.Open(ctx, "/f")
		check(t, err)
		got := make([]byte, len(want))
		if _, err := g.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("what was synced: %v, %s", err, difference(got, want))
		}
		check(t, g.Close())
		_ = f.Close() // what it wrote last is lost
		version := func() dfs.Version {
			time.Sleep(time.Minute)
			chunks, err := b.Admin().Chunks(ctx, "/f")
			check(t, err)
			return chunks[1].Version
		}
		if before := version(); version() != before {
			t.Error("the master goes on trying to learn the length")
		}
	})
}

// TestTruncationStays: a power failure does not undo a truncation, even without a second replica
// that would have it as a synced copy.
func TestTruncationStays(t *testing.T) {
	cfg, fail := powered()
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		f, err := a.CreateFile(ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{Replication: 1})
		check(t, err)
		want := pattern(100_000, 1)
		_, err = f.Write(want)
		check(t, err)
		check(t, f.Sync(ctx))
		check(t, f.Truncate(ctx, 10_000))
		check(t, f.Close())
		fail(ctx, t, cl)
		got, err := b.ReadFile(ctx, "/f")
		check(t, err)
		if !bytes.Equal(got, want[:10_000]) {
			t.Errorf("%d bytes after the power failure", len(got))
		}
	})
}

// TestSyncedWritesSurvive: when every append is followed by a sync, the client syncs with the write
// itself. Those appends survive a cluster-wide power failure, including the last, which no call
// follows.
func TestSyncedWritesSurvive(t *testing.T) {
	cfg, fail := powered()
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		want := pattern(10_000, 1)
		f := chunked(ctx, t, a, "/f", want)
		for i := range 5 {
			data := pattern(3000, uint64(i)+2)
			_, err := f.Append(ctx, data)
			check(t, err)
			want = append(want, data...)
			if i < 4 {
				check(t, f.LowLevel().SyncOwnWrites(ctx))
			}
		}
		fail(ctx, t, cl)
		got, err := b.ReadFile(ctx, "/f")
		check(t, err)
		if !bytes.Equal(got, want) {
			t.Errorf("after the power failure: %s", difference(got, want))
		}
		check(t, f.Close())
	})
}

// TestSyncCoversLaterChunks: a Sync makes another client's writes to a later chunk durable, even if
// the syncing client's own appends are already synced.
func TestSyncCoversLaterChunks(t *testing.T) {
	cfg, fail := powered()
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		want := pattern(10_000, 1)
		f := chunked(ctx, t, a, "/f", want)
		step := func(i int) {
			data := pattern(3000, uint64(i))
			_, err := f.Append(ctx, data)
			check(t, err)
			want = append(want, data...)
		}
		for i := range 4 {
			step(i + 2)
			check(t, f.Sync(ctx))
		}
		step(6)
		g, err := b.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		far := pattern(5000, 7)
		_, err = g.WriteAt(far, dfs.MinChunkSize)
		check(t, err)
		want = append(append(want, make([]byte, dfs.MinChunkSize-len(want))...), far...)
		check(t, f.Sync(ctx))
		fail(ctx, t, cl)
		got, err := b.ReadFile(ctx, "/f")
		check(t, err)
		if !bytes.Equal(got, want) {
			t.Errorf("after the power failure: %s", difference(got, want))
		}
		check(t, f.Close())
		check(t, g.Close())
	})
}
