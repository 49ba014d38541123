package testcluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// Tests of local reads, on real directories. The reader must get the right bytes under every fault.

// local is a cluster of three chunkservers with one file of three replicas per chunk.
type local struct {
	t    *testing.T
	ctx  context.Context
	cl   *Cluster
	c    *client.Client
	data []byte
	rng  *rand.Rand
}

const localPath = "/file"

func localData(size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{1}).Read(data)
	return data
}

// startLocal makes the cluster and the file.
func startLocal(t *testing.T, size int, change func(*Config)) *local {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	dir := suite.SocketDir(t)
	cfg := Config{
		Dir: dir, Real: true, Chunkservers: 3, Logger: testLogger(), Chunkserver: func(_ int, c *chunkserver.Config) { c.Reserve = -1 },
		Client: func(c *client.Config) { c.HedgeAfter = -1 },
	}
	if change != nil {
		change(&cfg)
	}
	cl, err := Start(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	l := &local{t: t, rng: rand.New(rand.NewPCG(1, 0)), ctx: ctx, cl: cl, data: localData(size)}
	l.dial()
	f, err := l.c.Create(ctx, localPath, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(l.data, 0); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(ctx); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	return l
}

// dial replaces the client with one whose caches are empty.
func (l *local) dial() {
	l.t.Helper()
	c, err := l.cl.Client(l.ctx, "test")
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { c.Close() })
	l.c = c
}

// mustRead reads the file whole, at once and as a stream, and in parts.
func (l *local) mustRead() {
	l.t.Helper()
	f, err := l.c.Open(l.ctx, localPath)
	if err != nil {
		l.t.Fatal(err)
	}
	defer f.Close()
	got := make([]byte, len(l.data)+10)
	n, err := f.ReadAt(got, 0)
	if err != nil && err != io.EOF || !bytes.Equal(got[:n], l.data) {
		l.t.Fatalf("ReadAt gives %d bytes, %v, and not what was written", n, err)
	}
	var out bytes.Buffer
	if _, err := io.Copy(&out, f); err != nil || !bytes.Equal(out.Bytes(), l.data) {
		l.t.Fatalf("the stream gives %d bytes, %v, and not what was written", out.Len(), err)
	}
	for range 20 {
		off := l.rng.IntN(len(l.data))
		part := got[:1+l.rng.IntN(len(l.data)-off)]
		if n, err := f.ReadAt(part, int64(off)); err != nil || !bytes.Equal(part[:n], l.data[off:off+n]) {
			l.t.Fatalf("ReadAt of %d at %d gives %d bytes, %v, and not what was written", len(part), off, n, err)
		}
	}
}

// write puts random bytes at off.
func (l *local) write(off, n int) {
	l.t.Helper()
	f, err := l.c.OpenFile(l.ctx, localPath, os.O_RDWR, 0)
	if err != nil {
		l.t.Fatal(err)
	}
	for i := range n {
		l.data[off+i] = byte(l.rng.Uint32())
	}
	if _, err := f.WriteAt(l.data[off:off+n], int64(off)); err != nil {
		l.t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		l.t.Fatal(err)
	}
}

// handed returns how many logs the chunkservers have handed out.
func (l *local) handed() (logs int64) {
	for _, s := range l.cl.servers {
		if s != nil {
			_, n := s.LocalReads()
			logs += n
		}
	}
	return logs
}

// log returns the path of the log of the file's first chunk on chunkserver i.
func (l *local) log(i int) string {
	l.t.Helper()
	chunks, err := l.c.Admin().Chunks(l.ctx, localPath)
	if err != nil {
		l.t.Fatal(err)
	}
	id := chunks[0].Chunk.String()
	found, err := filepath.Glob(filepath.Join(l.cl.cfg.Dir, fmt.Sprintf("chunkserver-%d", i), "chunks", "*", id))
	if err != nil || len(found) != 1 {
		l.t.Fatalf("log of chunk %s: %v, %v", id, found, err)
	}
	return found[0]
}

func (l *local) socket(i int) string {
	return filepath.Join(l.cl.cfg.Dir, fmt.Sprintf("chunkserver-%d", i), "read.sock")
}

func TestLocalReads(t *testing.T) {
	l := startLocal(t, 9*dfs.MiB+12345, nil)
	l.mustRead()
	first := l.c.LocalReads()
	if first.Bytes < int64(2*len(l.data)) || first.Fallbacks != 0 || first.Opened != 1 || l.handed() != 1 {
		t.Fatalf("%+v, %d logs handed out", first, l.handed())
	}
	f, err := l.c.Open(l.ctx, localPath)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	counted := func() (bytes int64) { // after one more read, which reports the earlier ones
		if n, err := f.ReadAt(make([]byte, dfs.MiB), 9*dfs.MiB); n != 12345 {
			t.Fatalf("%d bytes at the end: %v", n, err)
		}
		for _, s := range l.cl.servers {
			bytes += s.Figures().Read
		}
		return bytes
	}
	if before, after := counted(), counted(); before < first.Bytes || after-before != 12345 {
		t.Errorf("the chunkservers know of %d bytes that were read, of %d, and count %d for the end", before, first.Bytes, after-before)
	}
	// Overwrites that cut pieces, holes, and what is in no log. Less than half of the log becomes
	// garbage, because a read that meets a compaction falls back to the network.
	for range 30 {
		off := l.rng.IntN(len(l.data) - 70_000)
		l.write(off, 1+l.rng.IntN(70_000))
	}
	if err := l.c.Truncate(l.ctx, localPath, 6*dfs.MiB+1); err != nil {
		t.Fatal(err)
	}
	if err := l.c.Truncate(l.ctx, localPath, 7*dfs.MiB); err != nil {
		t.Fatal(err)
	}
	l.data = l.data[:7*dfs.MiB]
	clear(l.data[6*dfs.MiB+1:])
	l.mustRead()
	if after := l.c.LocalReads(); after.Fallbacks != 0 || after.Reads == first.Reads {
		t.Fatalf("%+v", after)
	}
}

// TestLocalReadsOff: reads use the network if the client or the chunkservers disable local reads.
func TestLocalReadsOff(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"client":      func(c *Config) { c.Client = func(c *client.Config) { c.NoLocalReads = true } },
		"chunkserver": func(c *Config) { c.Chunkserver = func(_ int, c *chunkserver.Config) { c.LocalSocket = "" } },
	} {
		t.Run(name, func(t *testing.T) {
			l := startLocal(t, 3*dfs.MiB, change)
			l.mustRead()
			if n := l.c.LocalReads(); n != (client.LocalReads{}) || l.handed() != 0 {
				t.Fatalf("%+v, %d logs handed out", n, l.handed())
			}
		})
	}
}

// TestLocalSocketGone removes the sockets. The reader falls back to the network.
func TestLocalSocketGone(t *testing.T) {
	l := startLocal(t, 3*dfs.MiB, nil)
	for i := range 3 {
		if err := os.Remove(l.socket(i)); err != nil {
			t.Fatal(err)
		}
	}
	l.mustRead()
	if n := l.c.LocalReads(); n.Reads != 0 || n.Fallbacks == 0 || n.Mismatches != 0 {
		t.Fatalf("%+v", n)
	}
}

// TestLocalSocketOfAnother: a different chunkserver listens at the socket path in a read plan, as
// it might on another host.
func TestLocalSocketOfAnother(t *testing.T) {
	l := startLocal(t, 3*dfs.MiB, nil)
	for _, step := range [][2]string{{l.socket(0), "tmp"}, {l.socket(1), l.socket(0)}, {l.socket(2), l.socket(1)}, {"tmp", l.socket(2)}} {
		for i := range step {
			if step[i] == "tmp" {
				step[i] = l.socket(0) + ".tmp"
			}
		}
		if err := os.Rename(step[0], step[1]); err != nil {
			t.Fatal(err)
		}
	}
	l.mustRead()
	if n := l.c.LocalReads(); n.Reads != 0 || n.Fallbacks == 0 || l.handed() != 0 {
		t.Fatalf("%+v, %d logs handed out", n, l.handed())
	}
}

// TestLocalCompaction: a log that is open is replaced. The reader gets the new one.
func TestLocalCompaction(t *testing.T) {
	l := startLocal(t, 3*dfs.MiB, nil)
	l.mustRead()
	before := map[string]os.FileInfo{}
	for i := range 3 {
		st, err := os.Stat(l.log(i))
		if err != nil {
			t.Fatal(err)
		}
		before[l.log(i)] = st
	}
	replaced := func() bool {
		for path, old := range before {
			if st, err := os.Stat(path); err != nil || os.SameFile(st, old) {
				return false
			}
		}
		return true
	}
	for !replaced() { // more than half of the log is garbage soon
		l.write(0, len(l.data))
		l.mustRead()
		if l.ctx.Err() != nil {
			t.Fatal("no log is compacted")
		}
	}
	l.mustRead()
	if n := l.c.LocalReads(); n.Opened < 2 || n.Mismatches != 0 {
		t.Fatalf("%+v", n)
	}
}

// TestLocalCorruption flips a bit in the log that is being read. The reader gets the right bytes,
// and the replica is repaired.
func TestLocalCorruption(t *testing.T) {
	suite.Long(t)
	for name, damage := range map[string]func(*os.File) error{
		"flipped bit": func(f *os.File) error {
			b := make([]byte, 1)
			if _, err := f.ReadAt(b, dfs.MiB); err != nil {
				return err
			}
			b[0] ^= 4
			_, err := f.WriteAt(b, dfs.MiB)
			return err
		},
		"truncated log": func(f *os.File) error { return f.Truncate(dfs.MiB) },
	} {
		t.Run(name, func(t *testing.T) {
			l := startLocal(t, 3*dfs.MiB, func(c *Config) { c.Chunkservers = 4 })
			l.mustRead()
			server := -1
			for i, s := range l.cl.servers {
				if _, logs := s.LocalReads(); logs > 0 {
					server = i
				}
			}
			f, err := os.OpenFile(l.log(server), os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if err := damage(f); err != nil {
				t.Fatal(err)
			}
			chunks, err := l.c.Admin().Chunks(l.ctx, localPath)
			if err != nil {
				t.Fatal(err)
			}
			version := chunks[0].Version
			l.mustRead()
			if n := l.c.LocalReads(); n.Mismatches == 0 {
				t.Fatalf("%+v", n)
			}
			// The configuration goes on without the bad replica, and then there are three good
			// ones.
			tick := time.NewTicker(20 * time.Millisecond)
			defer tick.Stop()
			for {
				chunks, err := l.c.Admin().Chunks(l.ctx, localPath)
				if err != nil {
					t.Fatal(err)
				}
				good := 0
				for _, r := range chunks[0].Replicas {
					if r.State == "valid" {
						good++
					}
				}
				if chunks[0].Version > version && good == 3 {
					break
				}
				select {
				case <-tick.C:
				case <-l.ctx.Done():
					t.Fatalf("chunk %+v", chunks[0])
				}
			}
			l.mustRead()
		})
	}
}

// TestLocalKill kills chunkservers under a reader, one after the other.
func TestLocalKill(t *testing.T) {
	suite.Long(t)
	l := startLocal(t, 6*dfs.MiB, nil)
	done := make(chan struct{})
	failed := make(chan error, 1)
	go func() {
		defer close(failed)
		buf := make([]byte, len(l.data))
		for {
			select {
			case <-done:
				return
			default:
			}
			f, err := l.c.Open(l.ctx, localPath)
			if err == nil {
				_, err = f.ReadAt(buf, 0)
				err = errors.Join(err, f.Close())
			}
			if err == nil && !bytes.Equal(buf, l.data) {
				err = errors.New("not what was written")
			}
			if err != nil {
				failed <- err
				return
			}
		}
	}()
	for i := range 3 {
		if err := l.cl.KillChunkserver(l.ctx, i); err != nil {
			t.Fatal(err)
		}
		l.mustRead()
		if err := l.cl.StartChunkserver(l.ctx, i); err != nil {
			t.Fatal(err)
		}
		l.mustRead()
	}
	close(done)
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
	if n := l.c.LocalReads(); n.Reads == 0 {
		t.Fatalf("%+v", n)
	}
}

// TestLocalDescriptorLimit: a client that can open no more files reads through the connections that
// it has. It runs in a process of its own, because the limit would also bind the servers.
func TestLocalDescriptorLimit(t *testing.T) {
	const masterEnv, size = "LIMITED_CLIENT_MASTER", 3 * dfs.MiB
	if master := os.Getenv(masterEnv); master != "" {
		readWithoutDescriptors(t, master, localData(size))
		return
	}
	l := startLocal(t, size, nil)
	cmd := exec.CommandContext(l.ctx, os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), masterEnv+"="+l.cl.Masters()[0])
	if out, err := cmd.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("--- PASS")) {
		t.Fatalf("%v:\n%s", err, out)
	}
}

func readWithoutDescriptors(t *testing.T, master string, want []byte) {
	empty := t.TempDir()
	c, err := client.Dial(t.Context(), client.Config{Masters: []string{master}, Caller: &client.Caller{}, LoginDir: empty, MachineDir: empty})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	f, err := c.Open(t.Context(), localPath)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	got := make([]byte, len(want))
	if _, err := f.ReadAt(got[:4096], 0); err != nil { // connects, and is too short for a local read
		t.Fatal(err)
	}
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
			t.Error(err)
		}
	}()
	// Only the three standard descriptors are below this limit, so closing a file frees none.
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 3, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	if n, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got[:n], want) {
		t.Fatalf("ReadAt gives %d bytes, %v", n, err)
	}
	if n := c.LocalReads(); n.Reads != 0 || n.Fallbacks == 0 {
		t.Fatalf("%+v", n)
	}
}

// TestLocalReadersSeeWrites: readers that share plans never get bytes older than a write that was
// acknowledged before they asked.
func TestLocalReadersSeeWrites(t *testing.T) {
	suite.Long(t)
	const blocks, size = 256, 256 * dfs.BlockSize
	l := startLocal(t, size, nil)
	var acked, begun atomic.Uint64
	stamp := func(p []byte, n uint64) {
		for i := 0; i < len(p); i += dfs.BlockSize {
			binary.LittleEndian.PutUint64(p[i:], n)
		}
	}
	f, err := l.c.OpenFile(l.ctx, localPath, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	write := func(n uint64) {
		begun.Store(n)
		stamp(l.data, n)
		if _, err := f.WriteAt(l.data, 0); err != nil {
			t.Fatal(err)
		}
		acked.Store(n)
	}
	write(1)
	done := make(chan struct{})
	var readers sync.WaitGroup
	for i := range 12 {
		readers.Go(func() {
			p := make([]byte, 32*dfs.BlockSize)
			for {
				select {
				case <-done:
					return
				default:
				}
				i = (i + 7) % (blocks - 32)
				least := acked.Load()
				if _, err := f.ReadAt(p, int64(i)*dfs.BlockSize); err != nil {
					t.Error(err)
					return
				}
				most := begun.Load()
				for at := 0; at < len(p); at += dfs.BlockSize {
					if n := binary.LittleEndian.Uint64(p[at:]); n < least || n > most {
						t.Errorf("block %d holds write %d; %d was acknowledged before the read, %d begun after it", i+at/dfs.BlockSize, n, least, most)
						return
					}
				}
			}
		})
	}
	for n := uint64(2); n <= 60; n++ {
		write(n)
	}
	close(done)
	readers.Wait()
	if n := l.c.LocalReads(); n.Reads == 0 || n.Mismatches != 0 {
		t.Errorf("%+v", n)
	}
}
