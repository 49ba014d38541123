package testcluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

const (
	oldBytesChunk  = dfs.MinChunkSize
	chunkBlocks    = oldBytesChunk / dfs.BlockSize
	oldBytesBlocks = 2*chunkBlocks + 64 // at most, in three chunks
	absent         = ^uint64(0)         // the stamp of a block beyond the end
)

// blockWas says what a block has held since a change.
type blockWas struct {
	change uint64
	stamp  uint64 // 0: zeros
}

// changing is a file that is changed by two clients, one change after the other, while both read it
// all the time.
type changing struct {
	t       *testing.T
	ctx     context.Context
	clients [2]*client.Client
	dir     dfs.InodeID

	acked, begun atomic.Uint64 // changes
	replaced     atomic.Uint64 // the last one that put another file in its place
	reads        atomic.Int64
	progress     chan struct{} // has a token when a reader has read, or has ended

	mu     sync.Mutex
	blocks [oldBytesBlocks][]blockWas // guarded by mu: in the order of changes

	// The remaining fields belong to the goroutine that makes changes.
	rng    *rand.Rand
	length int64 // in blocks
	open   [2]*client.File
}

// change applies an operation after which blocks [from, to) hold a new stamp, or zeros, and the
// file has length blocks.
func (w *changing) change(what string, from, to, length int64, zeros bool, do func(stamp uint64) error) {
	n := w.begun.Load() + 1
	w.mu.Lock()
	for i := range int64(oldBytesBlocks) {
		stamp := absent
		switch {
		case i >= length:
		case i >= from && i < to && !zeros:
			stamp = n
		case i >= from && i < to, i >= w.length:
			stamp = 0
		default:
			continue
		}
		if stamp == n && i >= w.length && from/chunkBlocks != (to-1)/chunkBlocks {
			w.blocks[i] = append(w.blocks[i], blockWas{n, 0}) // until the write returns: what it brings to a later chunk may be there first
		}
		w.blocks[i] = append(w.blocks[i], blockWas{n, stamp})
	}
	w.mu.Unlock()
	w.begun.Store(n)
	if err := do(n); err != nil {
		w.t.Fatalf("change %d, %s: %v", n, what, err)
	}
	w.length = length
	w.acked.Store(n)
}

// allowed reports whether a block held a stamp at any time between the changes least and most.
func (w *changing) allowed(block int64, stamp, least, most uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, was := range slices.Backward(w.blocks[block]) {
		if was.change <= most && was.stamp == stamp {
			return true
		}
		if was.change <= least {
			return false
		}
	}
	return false
}

func stamped(blocks int64, stamp uint64) []byte {
	p := make([]byte, blocks*dfs.BlockSize)
	for i := 0; i < len(p); i += 8 {
		binary.LittleEndian.PutUint64(p[i:], stamp)
	}
	return p
}

const (
	changingName = "f"
	changingPath = "/" + changingName
)

// replace puts a new file in the place of the one there is, if any.
func (w *changing) replace(c *client.Client, length int64) {
	w.forget()
	w.change("replace", 0, length, length, false, func(stamp uint64) error {
		f, err := c.CreateFile(w.ctx, "/new", os.O_WRONLY, 0o644, client.CreateOptions{ChunkSize: oldBytesChunk})
		if err != nil {
			return err
		}
		if _, err = f.WriteAt(stamped(length, stamp), 0); err == nil {
			err = f.CloseRename(changingPath, false)
		}
		w.replaced.Store(stamp)
		return err
	})
}

// forget closes the changer's handles.
func (w *changing) forget() {
	for i, f := range w.open {
		if f != nil {
			if err := f.Close(); err != nil {
				w.t.Fatal(err)
			}
			w.open[i] = nil
		}
	}
}

// step makes one change through one of the clients.
func (w *changing) step() {
	i := w.rng.IntN(2)
	c := w.clients[i]
	if w.rng.IntN(12) == 0 {
		w.replace(c, 1+w.rng.Int64N(oldBytesBlocks))
		return
	}
	if w.open[i] == nil {
		a, err := c.Inodes().Lookup(w.ctx, nobody, w.dir, []byte(changingName))
		if err == nil {
			w.open[i], _, err = c.Inodes().OpenFile(w.ctx, nobody, a.Inode, true, true)
		}
		if err != nil {
			w.t.Fatal(err)
		}
	}
	f := w.open[i]
	from := w.rng.Int64N(oldBytesBlocks)
	n := 1 + w.rng.Int64N(min(48, oldBytesBlocks-from))
	switch k := w.rng.IntN(10); {
	case k < 5:
		w.change("write", from, from+n, max(w.length, from+n), false, func(stamp uint64) error {
			if k < 3 {
				return writeAsMount(f, stamped(n, stamp), from*dfs.BlockSize)
			}
			_, err := f.WriteAt(stamped(n, stamp), from*dfs.BlockSize)
			return err
		})
	case k < 7 && w.length+n <= oldBytesBlocks:
		w.change("append", w.length, w.length+n, w.length+n, false, func(stamp uint64) error {
			off, err := f.Append(w.ctx, stamped(n, stamp))
			if err == nil && off != w.length*dfs.BlockSize {
				err = fmt.Errorf("appended at %d, want %d", off, w.length*dfs.BlockSize)
			}
			return err
		})
	case k < 8:
		w.change("punch", from, min(from+n, max(from, w.length)), w.length, true, func(uint64) error { return f.Zero(w.ctx, from*dfs.BlockSize, n*dfs.BlockSize) })
	default:
		w.change("truncate", 0, 0, from, false, func(uint64) error {
			if k == 8 {
				return f.Truncate(w.ctx, from*dfs.BlockSize)
			}
			_, err := c.Inodes().Truncate(w.ctx, nobody, f.Inode(), from*dfs.BlockSize, true)
			return err
		})
	}
	if w.rng.IntN(3) > 0 {
		w.forget()
	}
}

// read reads random blocks until done is closed. Like a mount, it gets the attributes before each
// read.
func (w *changing) read(c *client.Client, seed uint64, done <-chan struct{}) error {
	rng := rand.New(rand.NewPCG(seed, 1))
	in := c.Inodes()
	var f *client.File
	var opened uint64
	defer func() {
		if f != nil {
			_ = f.Close()
		}
	}()
	p := make([]byte, dfs.BlockSize)
	for {
		select {
		case <-done:
			return nil
		default:
		}
		block := rng.Int64N(oldBytesBlocks)
		least, replaced := w.acked.Load(), w.replaced.Load()
		if f == nil || opened < replaced || rng.IntN(1000) == 0 {
			if f != nil {
				if err := f.Close(); err != nil {
					return err
				}
			}
			a, err := in.Lookup(w.ctx, nobody, w.dir, []byte(changingName))
			if err == nil {
				f, _, err = in.OpenFile(w.ctx, nobody, a.Inode, true, false)
			}
			if err != nil {
				return err
			}
			opened = replaced
		}
		if _, err := in.GetAttr(w.ctx, f.Inode()); err != nil {
			return err
		}
		n, err := f.ReadAt(p, block*dfs.BlockSize)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		most := w.begun.Load()
		stamp := absent
		if n > 0 {
			stamp = binary.LittleEndian.Uint64(p)
		}
		if n != 0 && n != len(p) || n > 0 && binary.LittleEndian.Uint64(p[n-8:]) != stamp {
			return fmt.Errorf("block %d: %d bytes, of which some are of another change", block, n)
		}
		if !w.allowed(block, stamp, least, most) {
			return fmt.Errorf("block %d holds what change %d wrote (-1: it is absent); change %d had been acknowledged before it was read, and %d had begun after", block, int64(stamp), least, most)
		}
		w.reads.Add(1)
		w.advance()
	}
}

func (w *changing) advance() {
	select {
	case w.progress <- struct{}{}:
	default:
	}
}

// TestNoOldBytes: small reads use cached read plans while the reader's client and another one
// occasionally change the file. They never return bytes older than a change that was acknowledged
// before the read.
func TestNoOldBytes(t *testing.T) {
	suite.Long(t)
	seed, ops := suite.Seed(t), suite.Effort[int64](10_000, 100_000)
	l := startLocal(t, 1, func(c *Config) {
		c.Client = func(c *client.Config) { c.CacheNames = true }
	})
	w := &changing{t: t, ctx: t.Context(), dir: dfs.RootInode, progress: make(chan struct{}, 1), rng: rand.New(rand.NewPCG(seed, 0))}
	for i := range w.clients {
		l.dial()
		w.clients[i] = l.c
	}
	w.replace(w.clients[0], oldBytesBlocks)
	done, failed := make(chan struct{}), make(chan error, 6)
	var readers sync.WaitGroup
	end := sync.OnceFunc(func() {
		close(done)
		readers.Wait()
	})
	defer end()
	for i := range 6 {
		readers.Go(func() {
			if err := w.read(w.clients[i%2], seed+uint64(i), done); err != nil {
				failed <- err
				w.advance()
			}
		})
	}
	changes := int64(0)
	for w.reads.Load()+changes < ops && len(failed) == 0 {
		w.step()
		changes++
		// Some changes follow each other directly, others after enough reads for plans to be
		// cached.
		for until := w.reads.Load() + w.rng.Int64N(3)*w.rng.Int64N(100); w.reads.Load() < until && len(failed) == 0; {
			<-w.progress
		}
	}
	end()
	select {
	case err := <-failed:
		t.Fatal(err)
	default:
	}
	w.forget()
	plans := int64(0)
	for _, s := range l.cl.servers {
		n, _ := s.LocalReads()
		plans += n
	}
	local := w.clients[0].LocalReads().Reads + w.clients[1].LocalReads().Reads
	t.Logf("%d changes, %d reads, %d of them by %d plans", changes, w.reads.Load(), local, plans)
	if local < w.reads.Load()/10 || plans > local/2 {
		t.Errorf("of %d reads %d went by %d plans: hardly any was kept", w.reads.Load(), local, plans)
	}
}
