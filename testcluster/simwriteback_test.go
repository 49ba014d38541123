package testcluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// simWriteBackClients is how many clients take part in the write-back simulation. One writes, and
// the others occasionally read and write.
const simWriteBackClients = 2

// writeBackSim is the part of the simulation in which one client writes cells in write-back mode,
// and another occasionally opens the file, reads and overwrites them, and closes it. Under any
// partition, freeze or restart, a write that has returned must be visible to every later read,
// unless its writer gets an error for the loss.
type writeBackSim struct {
	cells cellSet        // of "/behind"
	c     *client.Client // the writer
	host  string         // its host
	come  chan struct{}  // makes the other client access the file at once

	quick, lost, landed atomic.Int64 // writes that returned at once; rounds whose writes were lost, and were not
}

// pendingWrite is a write that has returned and may still be lost.
type pendingWrite struct {
	history           *History
	value             uint64
	invoked, returned int64
}

// setup makes the writer's client, the second of all.
func (b *writeBackSim) setup(ctx context.Context, s *sim) {
	b.c, b.host, b.come = s.client(ctx, "cacher-behind"), ClientHost(1), make(chan struct{})
}

// disturb delays the writer's acknowledgements, so that more writes are in flight, and occasionally
// freezes it, mostly while the other client accesses the file.
func (b *writeBackSim) disturb(s *sim, stop <-chan struct{}) {
	rng := s.rng(6000)
	wait := func(d time.Duration) bool {
		select {
		case <-stop:
			return false
		case <-time.After(d):
			return true
		}
	}
	for wait(time.Duration(rng.IntN(2000)) * time.Millisecond) {
		for i := range s.cl.Chunkservers() {
			s.cl.Net.SetDelay(ChunkserverHost(i), b.host, time.Duration(1+rng.IntN(20))*time.Millisecond)
		}
		if rng.IntN(6) > 0 {
			continue
		}
		s.count("pause writer behind")
		s.cl.Net.Pause(b.host)
		select {
		case s.home.come <- struct{}{}:
		default:
		}
		if rng.IntN(3) > 0 {
			select {
			case b.come <- struct{}{}:
			case <-time.After(time.Second):
			}
		}
		wait(time.Duration(rng.IntN(10_000)) * time.Millisecond)
		s.cl.Net.Resume(b.host)
	}
}

// write is the writer, until stop.
func (b *writeBackSim) write(ctx context.Context, s *sim, id int, stop <-chan struct{}) {
	defer s.recoverFailed()
	rng := s.rng(uint64(5000 + id))
	t := b.c.Inodes()
	who := s.who
	file, err := t.Lookup(ctx, who, dfs.RootInode, []byte("behind"))
	s.must(err)
	value := uint64(100+id) << 32
	for stopped := false; !stopped; {
		f, _, err := t.OpenFile(ctx, who, file.Inode, true, true)
		s.must(err)
		var pending []pendingWrite
		// settle records the outcome of the writes.
		settle := func(err error) {
			s.trace.note("%d writes behind: %v", len(pending), err != nil)
			for _, p := range pending {
				if err != nil {
					p.returned = 0
				}
				p.history.Wrote(p.value, p.invoked, p.returned)
			}
			pending = nil
			if err != nil {
				b.lost.Add(1)
			} else {
				b.landed.Add(1)
			}
		}
		for range 1 + rng.IntN(500) {
			if rng.IntN(8) == 0 {
				if err = s.tryReadCells(rng, b.cells, f.ReadAt); err != nil { // A loss fails reads too.
					break
				}
				continue
			}
			var p []pendingWrite
			if p, err = b.writeCells(s, rng, f, &value); err != nil {
				pending = append(pending, p...)
				break
			}
			pending = append(pending, p...)
			if rng.IntN(20) == 0 {
				if err = f.Sync(ctx); err != nil {
					break
				}
				settle(nil)
			}
			select {
			case <-stop:
				stopped = true
			case <-time.After(time.Duration(rng.IntN(30)) * time.Millisecond):
			}
			if stopped {
				break
			}
		}
		if cerr := f.Close(); err == nil {
			err = cerr
		}
		settle(err)
		if err != nil && !errors.Is(err, dfserr.ErrBehindLost) && !errors.Is(err, dfserr.ErrUnknownSession) {
			s.must(err)
		}
		// If another client has written, give the master time to finalize the tail, so that the
		// next round has the file to itself.
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(4000)) * time.Millisecond):
		}
	}
}

// writeAsMount writes as a mount does.
func writeAsMount(f *client.File, p []byte, off int64) error {
	if taken, outcome := f.LowLevel().TryWriteBackAt(p, off); outcome != nil {
		return outcome(context.Background())
	} else if taken {
		return nil
	}
	_, err := f.LowLevel().WriteBackAt(p, off)
	return err
}

func (b *writeBackSim) writeCells(s *sim, rng *rand.Rand, f *client.File, value *uint64) ([]pendingWrite, error) {
	region, from := rng.IntN(len(regions)), rng.IntN(regionLen)
	n := 1 + rng.IntN(regionLen-from)
	var data []byte
	var pending []pendingWrite
	for i := range n {
		*value++
		pending = append(pending, pendingWrite{history: b.cells[region][from+i], value: *value})
		data = append(data, bytes.Repeat(binary.BigEndian.AppendUint64(nil, *value), cellBytes/8)...)
	}
	invoked, begun := s.tick(), time.Now()
	err := writeAsMount(f, data, regions[region]+int64(from)*cellBytes)
	returned := s.tick()
	if time.Since(begun) == 0 {
		b.quick.Add(1)
	}
	s.trace.note("wrote up to %x behind at %d of region %d, ticks %d to %d: %v", *value, from, region, invoked, returned, err != nil)
	for i := range pending {
		pending[i].invoked, pending[i].returned = invoked, returned
	}
	return pending, err
}

// visit is the other client, which occasionally accesses the file until stop.
func (b *writeBackSim) visit(ctx context.Context, s *sim, id int, stop <-chan struct{}) {
	defer s.recoverFailed()
	rng := s.rng(uint64(5000 + id))
	c := s.client(ctx, fmt.Sprintf("visitor-%d", id))
	defer c.Close()
	value := uint64(100+id) << 32
	for {
		// Usually long enough for the writer to regain its delegation.
		select {
		case <-stop:
			return
		case <-b.come:
		case <-time.After(time.Duration(2000+rng.IntN(20_000)) * time.Millisecond):
		}
		if rng.IntN(4) == 0 {
			s.readCells(rng, b.cells, func(p []byte, off int64) (int, error) {
				whole, err := c.ReadFile(ctx, "/behind")
				return copy(p, whole[min(off, int64(len(whole))):]), err
			})
			continue
		}
		flag := os.O_RDONLY
		if rng.IntN(4) == 0 {
			flag = os.O_RDWR
		}
		f, err := c.OpenFile(ctx, "/behind", flag, 0)
		s.must(err)
		for range 1 + rng.IntN(6) {
			if flag == os.O_RDWR && rng.IntN(2) == 0 {
				s.writeCells(rng, f, b.cells, &value)
			} else {
				s.readCells(rng, b.cells, f.ReadAt)
			}
		}
		s.must(f.Close())
	}
}

// check verifies the recorded histories.
func (b *writeBackSim) check(s *sim) {
	for r, row := range b.cells {
		for i, h := range row {
			if err := h.Check(); err != nil {
				s.t.Errorf("seed %d: /behind: region %d cell %d: %v", s.seed, r, i, err)
			}
		}
	}
	s.t.Logf("seed %d: %d writes returned at once; of the rounds of writes %d were lost, %d not", s.seed, b.quick.Load(), b.lost.Load(), b.landed.Load())
}
