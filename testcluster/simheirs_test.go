package testcluster

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// heirs is the part of the simulation in which a mount's process is replaced while a program has a
// file open: by a restart, or after a crash with a write on its way. Some successors die too. No
// rival may get the program's lock meanwhile, and the late write must not replace a later one.
type heirs struct {
	s       *sim
	rng     *rand.Rand
	mount   *mortal
	rival   *mortal
	inode   dfs.InodeID
	spawned int
	burials sync.WaitGroup

	checked, void int // rounds; a void one has reported a loss
}

const (
	heirKey   = 1
	heirCells = 2 * dfs.InlineMax / 8 // of 8 bytes, so that the file has a chunk
)

func (h *heirs) live(ctx context.Context, s *sim, stop <-chan struct{}) {
	defer s.recoverFailed()
	h.s, h.rng = s, s.rng(15000)
	defer h.burials.Wait()
	h.rival = h.spawn(ctx, nil)
	defer h.rival.Close()
	s.must(h.rival.WriteFile(ctx, "/heirs", make([]byte, 8*heirCells), 0o644))
	state, err := statefile.Create()
	s.must(err)
	h.mount = h.spawn(ctx, state)
	defer func() { h.mount.bury() }()
	_, err = h.mount.Inodes().Inherit(ctx, client.Inheritance{State: h.mount.state})
	s.must(err)
	a, err := h.mount.Inodes().Lookup(ctx, s.who, dfs.RootInode, []byte("heirs"))
	s.must(err)
	h.inode = a.Inode
	h.mount.Inodes().Keep(h.inode)
	for round := range int64(heirCells) {
		err := h.round(ctx, 8*round, round%2 == 0, round%3 == 1)
		s.trace.note("handover %d: %v", round, err != nil)
		switch {
		case err == nil:
			h.checked++
		case errors.Is(err, client.ErrLocksLost), errors.Is(err, client.ErrBehindLost), errors.Is(err, client.ErrUnknownSession):
			h.void++
		default:
			s.must(err)
		}
		select {
		case <-stop:
			s.t.Logf("seed %d: %d handovers were checked, and %d reported a loss", s.seed, h.checked, h.void)
			return
		case <-time.After(time.Duration(h.rng.IntN(2000)) * time.Millisecond):
		}
	}
}

func (h *heirs) spawn(ctx context.Context, state *client.StateFile) *mortal {
	h.spawned++
	m, err := h.s.cl.spawn(ctx, h.spawned, state, nil)
	h.s.must(err)
	return m
}

// replace kills the mount's process and starts the next. The dead one's bytes may travel for late.
func (h *heirs) replace(ctx context.Context, late time.Duration) {
	old := h.mount
	state := old.kill()
	h.burials.Go(func() {
		time.Sleep(late)
		old.bury()
	})
	h.mount = h.spawn(ctx, state)
}

// round has a program write the cell at off before and after a handover.
func (h *heirs) round(ctx context.Context, off int64, locked, orderly bool) error {
	const before, late, after = 1, 2, 3
	s := h.s
	f, _, err := h.mount.Inodes().OpenFile(ctx, s.who, h.inode, true, true)
	s.must(err)
	f.LowLevel().Save(heirKey, s.who)
	defer func() { _ = f.Close() }() // it repeats the round's error
	if locked {
		if _, err := f.Lock(ctx, client.ExclusiveLock); err != nil {
			return err
		}
		// With a rival that has the file open there is no delegation, whose end would fence too.
		contested, err := h.rival.OpenFile(ctx, "/heirs", os.O_RDONLY, 0)
		s.must(err)
		defer contested.Close()
	}
	if err := writeAsMount(f, binary.BigEndian.AppendUint64(nil, before), off); err != nil {
		return err
	}
	delay := time.Duration(0)
	if orderly {
		s.count("restart mount")
		s.must(h.mount.Inodes().PrepareHandover(ctx))
	} else {
		s.count("kill mount")
		delay = time.Duration(500+h.rng.IntN(2500)) * time.Millisecond
		for _, server := range s.servers() {
			s.cl.Net.SetDelay(h.mount.host, server, delay)
		}
		dying := f
		h.burials.Go(func() { _ = writeAsMount(dying, binary.BigEndian.AppendUint64(nil, late), off) })
		time.Sleep(time.Duration(1+h.rng.IntN(20)) * time.Millisecond)
	}
	arrived := time.Now().Add(delay + 500*time.Millisecond)
	inherited := h.inherit(ctx, orderly, delay+time.Second)
	f = inherited.File
	if errors.Is(inherited.Err, client.ErrLocksLost) {
		return inherited.Err
	}
	if inherited.Err == nil {
		if got := h.read(f, off); got != before && (got != late || orderly) {
			s.t.Errorf("seed %d: /heirs has %d at %d after a handover that reported no loss", s.seed, got, off)
		}
	}
	overtaken := locked && h.rivalLocks(ctx)
	again, _, err := h.mount.Inodes().OpenFile(ctx, s.who, h.inode, true, true)
	s.must(err)
	defer again.Close()
	writer := f
	if inherited.Err != nil { // a lock of the first handle binds the writes of the second too
		writer = again
	}
	if _, err := writer.WriteAt(binary.BigEndian.AppendUint64(nil, after), off); err != nil {
		return err
	}
	if overtaken && writer == f { // a handle that was opened after a loss of the locks may write
		s.t.Errorf("seed %d: a rival has had the lock on /heirs during a handover, and the heir still writes under it", s.seed)
	}
	time.Sleep(time.Until(arrived))
	if got := h.read(again, off); got != after {
		s.t.Errorf("seed %d: /heirs has %d at %d: a predecessor's write has replaced the heir's", s.seed, got, off)
	}
	return nil
}

// inherit replaces the process until one has taken the file over.
func (h *heirs) inherit(ctx context.Context, orderly bool, late time.Duration) client.InheritedFile {
	for {
		h.replace(ctx, late)
		m, from := h.mount, client.Inheritance{State: h.mount.state, Orderly: orderly, Kept: []dfs.InodeID{h.inode}}
		if h.rng.IntN(4) > 0 {
			files, err := m.Inodes().Inherit(ctx, from)
			h.s.must(err)
			return files[heirKey]
		}
		h.s.count("kill heir")
		for i := range h.s.cl.Masters() {
			h.s.cl.Net.SetDelay(m.host, masterHost(i), 5*time.Millisecond)
			h.s.cl.Net.SetDelay(masterHost(i), m.host, 5*time.Millisecond)
		}
		short, cancel := context.WithTimeout(ctx, time.Duration(h.rng.IntN(30))*time.Millisecond)
		_, _ = m.Inodes().Inherit(short, from) // it dies wherever it has got to
		cancel()
	}
}

// rivalLocks reports whether the rival can lock the file.
func (h *heirs) rivalLocks(ctx context.Context) bool {
	f, err := h.rival.OpenFile(ctx, "/heirs", os.O_RDONLY, 0)
	h.s.must(err)
	defer f.Close()
	_, err = f.TryLock(ctx, client.ExclusiveLock)
	return err == nil
}

func (h *heirs) read(f *client.File, off int64) uint64 {
	var cell [8]byte
	_, err := f.ReadAt(cell[:], off)
	h.s.must(err)
	return binary.BigEndian.Uint64(cell[:])
}
