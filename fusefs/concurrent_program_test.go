package fusefs_test

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/historycheck"
)

// This file is the process that makes and records the calls of one program of a concurrent test.

// action is one step of a program.
type action int

const (
	readEnd   action = iota // read the last records, and beyond them
	readOn                  // read from where the last read has ended
	readStart               // read some of the first records
	overwriteStart
	overwriteMiddle
	extend // append, or pwrite at the end without O_APPEND
	cutEnd
	growEnd
	openTruncating
	reopen
	statPath
	statOpen
	seekEnd
	touch
	changeNames // any call in the directory
)

// locking is how a program excludes others during each step.
type locking int

const (
	unlocked  locking = iota
	inTurns           // outside the file system
	withFlock         // The lock is shared if the descriptor is read-only.
	withFcntl
)

// startRecords is the length of the file when the programs start.
const startRecords = 100

// plan is what a program does in one round.
type plan struct {
	Mount   int
	Flags   int
	Actions []action // Each step is a random one of these.
	Locking locking
	Leads   bool // The round ends when all such programs have made their steps.

	Program, Steps int
	Seed           uint64
	Dir            string
}

// board is the memory that the programs share outside the file system.
type board struct {
	leaders atomic.Int64 // that still run
	end     atomic.Int64 // the file's length; only an estimate if its writers do not exclude each other
}

func mapBoard(f *os.File) (*board, error) {
	memory, err := unix.Mmap(int(f.Fd()), 0, int(unsafe.Sizeof(board{})), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	return (*board)(unsafe.Pointer(unsafe.SliceData(memory))), err
}

// recorder carries out a plan. It panics if a call fails that is no part of the history.
type recorder struct {
	plan
	board    *board
	turns    int // a local file to lock
	random   *rand.Rand
	fd       int
	created  []int // They stay open, so that ext4 does not reuse their inode numbers.
	position int64
	calls    []*historycheck.Call
}

// playRecorder takes each plan three times: to open the file, to run, and to close it. It answers
// each with the calls that it has made.
func playRecorder(boardPath string) error {
	runtime.LockOSThread()
	f, err := os.OpenFile(boardPath, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	b, err := mapBoard(f)
	if err != nil {
		return err
	}
	fmt.Println(ready)
	for in, out := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout); ; {
		r := &recorder{board: b, turns: int(f.Fd())}
		for _, phase := range []func(){r.open, r.run, r.close} {
			if err := in.Decode(&r.plan); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			r.calls = nil
			phase()
			if err := out.Encode(r.calls); err != nil {
				return err
			}
		}
	}
}

func (r *recorder) must(err error) {
	if err != nil {
		panic(fmt.Sprintf("program %d in %s: %v", r.Program, r.Dir, err))
	}
}

func (r *recorder) path() string { return filepath.Join(r.Dir, "file") }

func (r *recorder) open() {
	var err error
	r.fd, err = unix.Open(r.path(), r.Flags|unix.O_CLOEXEC, 0o644)
	r.must(err)
}

func (r *recorder) close() {
	for _, fd := range append(r.created, r.fd) {
		r.must(unix.Close(fd))
	}
}

func (r *recorder) run() {
	r.random, r.position = rand.New(rand.NewPCG(r.Seed, uint64(r.Program))), r.board.end.Load()
	steps := 30 * r.Steps // This bounds the history while a leader waits.
	if r.Leads {
		steps = r.Steps
		defer r.board.leaders.Add(-1)
	}
	for ; steps > 0 && r.board.leaders.Load() > 0; steps-- {
		switch a := r.Actions[r.random.IntN(len(r.Actions))]; {
		case r.Locking == unlocked || a == reopen:
			r.do(a)
		case r.Locking == inTurns:
			r.must(unix.Flock(r.turns, unix.LOCK_EX))
			r.do(a)
			r.must(unix.Flock(r.turns, unix.LOCK_UN))
		default:
			r.underLock(a)
		}
		if r.Leads { // It would otherwise take all turns, and on ext4 finish before the others start.
			unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
		}
	}
}

func (r *recorder) underLock(a action) {
	kind, how, typ := historycheck.Hold, unix.LOCK_EX, int16(unix.F_WRLCK)
	if r.Flags&unix.O_ACCMODE == unix.O_RDONLY {
		kind, how, typ = historycheck.Share, unix.LOCK_SH, unix.F_RDLCK
	}
	r.lock(how, typ)
	r.record(kind, func(*historycheck.Call) error {
		r.do([]action{seekEnd, readEnd, a}[r.random.IntN(3)])
		r.do(a)
		return nil
	})
	r.lock(unix.LOCK_UN, unix.F_UNLCK)
}

func (r *recorder) lock(how int, typ int16) {
	err := error(unix.EINTR)
	for errors.Is(err, unix.EINTR) { // Go's runtime sends signals.
		if r.Locking == withFlock {
			err = unix.Flock(r.fd, how)
		} else {
			err = unix.FcntlFlock(uintptr(r.fd), unix.F_SETLKW, &unix.Flock_t{Type: typ})
		}
	}
	r.must(err)
}

func (r *recorder) now() int64 {
	var ts unix.Timespec
	r.must(unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts))
	return ts.Nano()
}

func (r *recorder) record(kind historycheck.Kind, call func(*historycheck.Call) error) *historycheck.Call {
	c := &historycheck.Call{Kind: kind, Program: r.Program, Mount: r.Mount, Direct: r.Flags&unix.O_DIRECT != 0, Locked: r.Locking >= withFlock, Begin: r.now()}
	if err := call(c); !errors.As(err, &c.Errno) {
		r.must(err)
	}
	c.End, r.calls = r.now(), append(r.calls, c)
	return c
}

// records returns the length of fewer than n records.
func (r *recorder) records(n int64) int64 { return r.random.Int64N(n) * historycheck.Record }

// size returns the length of a change, which now and then covers a whole page.
func (r *recorder) size() int64 {
	if r.random.IntN(10) == 0 {
		return historycheck.Record + r.records(90)
	}
	return historycheck.Record + r.records(3)
}

func (r *recorder) do(a action) {
	switch end := r.board.end.Load(); a {
	case readEnd:
		r.read(max(0, end-r.records(5)), 20*historycheck.Record)
	case readOn:
		r.position += r.read(r.position, 100*historycheck.Record) / historycheck.Record * historycheck.Record
	case readStart:
		r.read(r.records(3), 3*historycheck.Record+r.size())
	case overwriteStart:
		r.write(r.records(3), r.size())
	case overwriteMiddle:
		r.write((startRecords-5)*historycheck.Record, historycheck.Record)
	case extend:
		r.board.end.Add(r.write(end, r.size()))
	case cutEnd:
		r.truncate(max(0, end-r.size()))
	case growEnd:
		r.truncate(end + r.size())
	case openTruncating:
		r.record(historycheck.Truncate, func(*historycheck.Call) error { return os.WriteFile(r.path(), nil, 0o644) }).Opens = true
		r.board.end.Store(0)
	case reopen:
		r.close()
		r.open()
	case statPath, statOpen:
		r.record(historycheck.Stat, func(c *historycheck.Call) (err error) {
			var st unix.Stat_t
			if a == statPath {
				err = unix.Stat(r.path(), &st)
			} else {
				err = unix.Fstat(r.fd, &st)
			}
			c.Length = st.Size
			return err
		})
	case seekEnd:
		r.record(historycheck.Seek, func(c *historycheck.Call) (err error) {
			c.Length, err = unix.Seek(r.fd, 0, io.SeekEnd)
			return err
		})
	case touch:
		r.must(unix.Utimes(r.path(), nil))
	case changeNames:
		r.changeNames()
	}
}

func (r *recorder) read(offset, length int64) int64 {
	data := make([]byte, length)
	return int64(len(r.record(historycheck.Read, func(c *historycheck.Call) error {
		n, err := unix.Pread(r.fd, data, offset)
		c.Offset, c.Length, c.Data = offset, length, data[:max(0, n)]
		return err
	}).Data))
}

// write repeats a call that is interrupted or ends short.
func (r *recorder) write(offset, length int64) int64 {
	kind, id := historycheck.Write, uint64(r.Program)<<32|uint64(len(r.calls))
	if r.Flags&unix.O_APPEND != 0 {
		kind = historycheck.Append
	}
	data := historycheck.Content(id, length)
	r.record(kind, func(c *historycheck.Call) error {
		c.ID, c.Offset, c.Length = id, offset, length
		for done := 0; ; c.Repeated = true {
			n, err := unix.Pwrite(r.fd, data[done:], offset+int64(done))
			if done += max(0, n); done == len(data) || err != nil && !errors.Is(err, unix.EINTR) {
				return err
			}
		}
	})
	return length
}

func (r *recorder) truncate(length int64) {
	r.record(historycheck.Truncate, func(c *historycheck.Call) error {
		c.Length = length
		return unix.Ftruncate(r.fd, length)
	})
	r.board.end.Store(length)
}

func (r *recorder) changeNames() {
	kinds := []historycheck.Kind{historycheck.Create, historycheck.Rename, historycheck.Link, historycheck.Unlink, historycheck.Lookup, historycheck.Listed}
	kind, names := kinds[r.random.IntN(len(kinds))], r.random.Perm(historycheck.Names)
	if kind == historycheck.Listed {
		r.list()
		return
	}
	name, target := filepath.Join(r.Dir, strconv.Itoa(names[0])), filepath.Join(r.Dir, strconv.Itoa(names[1]))
	var st unix.Stat_t
	c := r.record(kind, func(*historycheck.Call) error {
		switch kind {
		case historycheck.Rename:
			return unix.Rename(name, target)
		case historycheck.Link:
			return unix.Link(name, target)
		case historycheck.Unlink:
			return unix.Unlink(name)
		case historycheck.Lookup:
			return unix.Stat(name, &st)
		}
		fd, err := unix.Open(name, unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY|unix.O_CLOEXEC, 0o644)
		if err != nil {
			return err
		}
		r.created = append(r.created, fd)
		return unix.Fstat(fd, &st)
	})
	c.Name, c.Target, c.Inode = names[0], names[1], st.Ino
}

func (r *recorder) list() {
	begin := r.now()
	entries, err := os.ReadDir(r.Dir)
	r.must(err)
	for name := range historycheck.Names {
		r.record(historycheck.Listed, func(c *historycheck.Call) error {
			c.Begin, c.Name = begin, name
			if !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == strconv.Itoa(name) }) {
				return unix.ENOENT
			}
			return nil
		})
	}
}
