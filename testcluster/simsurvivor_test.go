package testcluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// TestSurvivors is the simulation of a mount that keeps its power. Its programs write, read, sync,
// close and rename their files, while some or all servers lose power at random moments. The mount's
// network may return late, and its process may crash. The model demands that:
//   - A read returns what the program has last written, or fails.
//   - What a sync, a flush or a replacing rename has confirmed is never lost.
//   - After a loss, new handles fail until a sync has reported it or the program has ended.
//   - A program gets no error unless a power failure has followed one of its unsynced writes.
func TestSurvivors(t *testing.T) {
	suite.Long(t)
	for _, seed := range suite.Seeds(t, 0, 1, 2, 3, 4, 5) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { simulateSurvivors(t, seed) })
	}
}

const (
	survivorCell  = 3 * dfs.BlockSize / 2 // A cell repeats the number of its last write.
	survivorCells = 9                     // in each file, three to a chunk
	survivorSteps = 300
)

// survivors is one run. Only the fields that say so are shared with the goroutine of the faults.
type survivors struct {
	*lineage
	rng      *rand.Rand
	trace    *trace
	disks    []*vfstest.Crashable
	files    []*survivorFile
	writes   uint64
	programs uint64
	ended    sync.Map     // has the ids of programs; shared
	failures atomic.Int64 // twice the finished power failures, and one more during one; shared
	losses   int
}

// survivorFile is the model of one program and its file.
type survivorFile struct {
	name      string
	program   client.Program
	handle    *client.File // nil after a close
	written   map[int64]uint64
	synced    map[int64]uint64
	published map[int64]uint64 // the cells of the file that the last rename has put in place
	recovered bool             // The leader may refuse to let it replace a file.
	dirtyAt   int64            // failures before the first unsynced write, or -1
}

func simulateSurvivors(t *testing.T, seed uint64) {
	cryptotest.SetGlobalRandom(t, 1) // so that a run can be replayed (tools/replay)
	disks, on := disksOf(3+int(seed/2%2), vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: len(disks), Chunkserver: on, Certificates: seed%2 == 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		s := &survivors{lineage: &lineage{t: t, ctx: ctx, cl: cl}, rng: rand.New(rand.NewPCG(seed, 0)), trace: newTrace(t, seed), disks: disks}
		defer func() {
			for _, m := range s.all {
				m.bury()
			}
		}()
		s.begin()
		stop := make(chan struct{})
		var faults sync.WaitGroup
		defer faults.Wait()
		defer close(stop)
		faults.Go(func() { s.failPower(rand.New(rand.NewPCG(seed, 1)), stop) })
		for range survivorSteps {
			s.step(s.files[s.rng.IntN(len(s.files))])
		}
		for _, f := range s.files {
			s.checkPublished(f)
		}
		t.Logf("seed %d: %d power failures, %d losses", seed, s.failures.Load()/2, s.losses)
		t.Logf("seed %d: trace %s", seed, s.trace.end())
	})
}

func (s *survivors) begin() {
	admin := s.cl.admin(s.ctx, s.t)
	check(s.t, errors.Join(admin.Chmod(s.ctx, "/", 0o777), admin.Close()))
	time.Sleep(dfs.SyncInterval + time.Second) // the boot ids are recorded
	state, err := statefile.Create()
	check(s.t, err)
	s.start(state)
	s.adopt(s.inherit(false))
	for i := range 3 {
		f := &survivorFile{name: fmt.Sprint("/", i), written: map[int64]uint64{}, dirtyAt: -1}
		s.newProgram(f)
		check(s.t, s.WriteFile(s.ctx, f.name+".published", nil, 0o644))
		s.files = append(s.files, f)
	}
}

// adopt continues with the files of a new process of the mount.
func (s *survivors) adopt(files map[uint64]client.InheritedFile) {
	s.Inodes().WatchPrograms(func(id uint64) bool {
		_, ended := s.ended.Load(id)
		return !ended
	})
	for _, f := range s.files {
		if f.handle != nil {
			f.handle = files[f.program.ID].File
			f.handle.LowLevel().SetProgram(f.program)
		}
	}
}

func (s *survivors) newProgram(f *survivorFile) {
	s.ended.Store(f.program.ID, true)
	s.programs++
	f.program = client.Program{ID: s.programs, UID: uint32(s.programs)} // A flush then concerns only one file.
}

// failPower cuts the power of random servers again and again.
func (s *survivors) failPower(rng *rand.Rand, stop <-chan struct{}) {
	pause := func() { time.Sleep([]time.Duration{0, 0, 100 * time.Millisecond, 3 * time.Second}[rng.IntN(4)]) }
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.Int64N(int64(20 * time.Second)))):
		}
		s.failures.Add(1)
		some, master, late := rng.Perm(len(s.disks)), rng.IntN(3) > 0, rng.IntN(5) == 0
		if rng.IntN(4) == 0 {
			some = some[:1]
		}
		s.trace.note("the power fails: %v, master %v, late %v", some, master, late)
		if master {
			check(s.t, s.cl.KillMaster(s.ctx))
		}
		s.cl.kills(s.ctx, s.t, some...)
		hosts := s.mountHosts()
		if late {
			s.eachLink(hosts, s.cl.Net.Cut)
		}
		if master {
			check(s.t, s.cl.StartMaster(s.ctx))
		}
		for _, i := range some {
			if rng.IntN(3) == 0 {
				s.disks[i] = s.disks[i].Crash(rng)
			} else {
				s.disks[i] = s.disks[i].CrashKeepNothing()
			}
			s.cl.starts(s.ctx, s.t, i)
			pause()
		}
		if late {
			time.Sleep(time.Minute)
			s.eachLink(hosts, s.cl.Net.Heal)
		}
		s.failures.Add(1)
	}
}

// mountHosts returns the hosts of all processes that the mount can have.
func (s *survivors) mountHosts() (hosts []string) {
	for i := range survivorSteps / 10 {
		hosts = append(hosts, mortalHost(i))
	}
	return hosts
}

func (s *survivors) eachLink(hosts []string, change func(a, b string)) {
	for _, host := range hosts {
		change(host, MasterHost)
		for i := range s.disks {
			change(host, ChunkserverHost(i))
		}
	}
}

func cellOffset(cell int64) int64 { return cell/3*dfs.MiB + cell%3*survivorCell }

func (s *survivors) open(f *survivorFile) (h *client.File) {
	var err error
	for range 10 { // The session may expire during the call.
		h, err = s.CreateFile(s.ctx, f.name, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB})
		if !errors.Is(err, dfserr.ErrUnknownSession) {
			break
		}
	}
	check(s.t, err)
	h.LowLevel().SetProgram(f.program)
	return h
}

// step makes one call of a program.
func (s *survivors) step(f *survivorFile) {
	time.Sleep([]time.Duration{0, 0, 0, 10 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second}[s.rng.IntN(6)])
	if f.handle == nil {
		f.handle = s.open(f)
		f.handle.LowLevel().Save(f.program.ID, ann)
	}
	what, cell := s.rng.IntN(40), s.rng.Int64N(survivorCells)
	var err error
	switch {
	case what < 14:
		err = s.write(f, cell, what%2 == 0)
	case what < 28:
		err = s.read(f, cell)
	case what < 33:
		err, f.handle = f.handle.Close(), nil
	case what < 35:
		err = s.confirms(f, f.handle.Sync(s.ctx))
	case what < 36:
		err = s.confirms(f, s.flush(f))
	case what < 38:
		err = s.publish(f)
	case what < 39:
		s.checkPublished(f)
	default:
		s.crashMount()
	}
	s.trace.note("%s: step %d of cell %d: %v", f.name, what, cell, err != nil)
	if err != nil {
		s.recover(f, err, what == 33 || what == 34)
	}
}

func (s *survivors) write(f *survivorFile, cell int64, writeBack bool) error {
	s.writes++
	f.written[cell] = s.writes
	if f.dirtyAt < 0 {
		f.dirtyAt = s.failures.Load() &^ 1
	}
	write := f.handle.WriteAt
	if writeBack {
		write = f.handle.LowLevel().WriteBackAt
	}
	return second(write(slices.Repeat(binary.LittleEndian.AppendUint64(nil, s.writes), survivorCell/8), cellOffset(cell)))
}

// readCell returns the number in a cell, which is 0 in a hole and beyond the end.
func (s *survivors) readCell(h *client.File, cell int64) (uint64, error) {
	p := make([]byte, survivorCell)
	if _, err := h.ReadAt(p, cellOffset(cell)); err != nil && err != io.EOF {
		return 0, err
	}
	if !slices.Equal(p, slices.Repeat(p[:8], survivorCell/8)) {
		s.t.Fatalf("cell %d of %s is torn", cell, h.Name())
	}
	return binary.LittleEndian.Uint64(p), nil
}

func (s *survivors) read(f *survivorFile, cell int64) error {
	got, err := s.readCell(f.handle, cell)
	if err == nil && got != f.written[cell] {
		s.t.Fatalf("cell %d of %s has write %d, but the program has made write %d", cell, f.name, got, f.written[cell])
	}
	return err
}

func (s *survivors) flush(f *survivorFile) error {
	err := errors.Join(s.Inodes().SyncFS(s.ctx), f.handle.LowLevel().Flush(s.ctx))
	s.Inodes().TakeLostWrites(s.ctx, f.program.UID, func(client.InodeID, client.Program) { err = dfserr.ErrUnsyncedLost })
	return err
}

// confirms takes the result of a call that makes all of a program's writes durable.
func (s *survivors) confirms(f *survivorFile, err error) error {
	if err == nil {
		f.synced, f.dirtyAt = maps.Clone(f.written), -1
	}
	return err
}

// publish renames the file over its published version, with or without a close, and begins a new
// one.
func (s *survivors) publish(f *survivorFile) error {
	if err := f.handle.LowLevel().Flush(s.ctx); err != nil {
		return err
	}
	if s.rng.IntN(2) == 0 {
		err := f.handle.Close()
		if f.handle = nil; err != nil {
			return err
		}
	}
	err := s.Rename(s.ctx, f.name, f.name+".published")
	if f.recovered && errors.Is(err, dfserr.ErrUnsyncedLost) {
		return nil // The next call finds a new loss.
	}
	if errors.Is(err, dfserr.ErrUnknownSession) {
		if _, statErr := s.Stat(s.ctx, f.name); errors.Is(statErr, dfserr.ErrNotExist) {
			err = nil
		}
	}
	if err != nil {
		return err
	}
	if f.handle != nil {
		_ = f.handle.Close() // The rename has confirmed its writes.
	}
	f.handle, f.published, f.written, f.synced, f.dirtyAt = nil, f.written, map[int64]uint64{}, nil, -1
	f.recovered = false
	return nil
}

func (s *survivors) checkPublished(f *survivorFile) {
	h, err := s.Open(s.ctx, f.name+".published")
	check(s.t, err)
	defer h.Close()
	for cell := range int64(survivorCells) {
		if got, err := s.readCell(h, cell); err != nil || got != f.published[cell] {
			s.t.Fatalf("cell %d of %s has write %d, want %d: %v", cell, h.Name(), got, f.published[cell], err)
		}
	}
}

func (s *survivors) crashMount() {
	if len(s.all) == len(s.mountHosts()) {
		return
	}
	for _, f := range s.files {
		if f.handle != nil {
			_ = f.handle.LowLevel().Flush(s.ctx) // The program gets the error later.
		}
	}
	s.adopt(s.crash())
}

// recover continues after a program has got an error, which a sync has reported or not.
func (s *survivors) recover(f *survivorFile, cause error, reported bool) {
	lost := errors.Is(cause, dfserr.ErrUnsyncedLost) || errors.Is(cause, dfserr.ErrBehindLost)
	switch {
	case !lost && !errors.Is(cause, dfserr.ErrUnknownSession):
		s.t.Fatalf("%s: %v", f.name, cause)
	case lost && (f.dirtyAt < 0 || f.dirtyAt == s.failures.Load()):
		s.t.Fatalf("%s has had no unsynced write in a power failure: %v", f.name, cause)
	}
	if f.handle != nil {
		_ = f.handle.Close() // It repeats the error.
		f.handle = nil
	}
	if lost {
		s.losses++
	}
	if lost && !reported {
		h := s.open(f)
		wantErr(s.t, "a read by a new handle", second(s.readCell(h, 0)), dfserr.ErrUnsyncedLost)
		if reported = s.rng.IntN(2) == 0; reported {
			wantErr(s.t, "a sync by a new handle", h.Sync(s.ctx), dfserr.ErrUnsyncedLost)
		}
		_ = h.Close() // likewise
	}
	if !reported || !lost {
		s.newProgram(f)
	}
	s.Inodes().TakeLostWrites(s.ctx, f.program.UID, func(client.InodeID, client.Program) {})
	s.reload(f)
	f.recovered = true
}

// reload reads what is left of a file, as a database does when it recovers.
func (s *survivors) reload(f *survivorFile) {
	h := s.open(f)
	check(s.t, h.Sync(s.ctx))
	for cell := range int64(survivorCells) {
		got, err := s.readCell(h, cell)
		if err != nil || got < f.synced[cell] || got > f.written[cell] {
			s.t.Fatalf("cell %d of %s has write %d, want %d to %d: %v", cell, f.name, got, f.synced[cell], f.written[cell], err)
		}
		f.written[cell] = got
	}
	check(s.t, s.confirms(f, h.Close()))
}
