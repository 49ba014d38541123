package fusefs_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"

	"dfs/internal/race"
	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// exerciser does random things to one file, through one or two mounts, and compares what it reads
// with a model in memory.
type exerciser struct {
	t     *testing.T
	rng   *rand.Rand
	paths []string // of the file, one per mount
	fds   []int    // open through the mount of the same index
	dirs  []int    // direct handles, -1: none
	model []byte
	max   int
	ops   int
	last  []string // the latest operations
	buf   []byte   // page-aligned, for direct I/O

	before func(i, n int) // if set, called before operation i of n
	cold   int            // percentage of operations that are short reads of uncached pages
}

func newExerciser(t *testing.T, max int, paths ...string) *exerciser {
	file := crc32.ChecksumIEEE([]byte(filepath.Base(paths[0]))) // each file gets its own operations
	rng := rand.New(rand.NewPCG(suite.Seed(t), uint64(file)))
	e := &exerciser{t: t, rng: rng, paths: paths, max: max, fds: make([]int, len(paths)), dirs: make([]int, len(paths))}
	if err := os.WriteFile(paths[0], nil, 0o644); err != nil {
		t.Fatal(err)
	}
	var err error
	if e.buf, err = unix.Mmap(-1, 0, (max+2*4096)&^4095, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE); err != nil {
		t.Fatal(err)
	}
	for i := range paths {
		e.dirs[i] = -1
		e.fds[i] = e.open(i, 0)
	}
	t.Cleanup(func() {
		for i := range e.fds {
			unix.Close(e.fds[i])
			if e.dirs[i] >= 0 {
				unix.Close(e.dirs[i])
			}
		}
		unix.Munmap(e.buf)
	})
	return e
}

func (e *exerciser) open(i, flags int) int {
	fd, err := unix.Open(e.paths[i], unix.O_RDWR|unix.O_CLOEXEC|flags, 0)
	e.check(err)
	return fd
}

func (e *exerciser) note(format string, args ...any) {
	if len(e.last) >= 30 {
		e.last = e.last[1:]
	}
	e.last = append(e.last, fmt.Sprintf("%d: ", e.ops)+fmt.Sprintf(format, args...))
}

func (e *exerciser) fail(format string, args ...any) {
	e.t.Helper()
	for _, l := range e.last {
		e.t.Log(l)
	}
	e.t.Fatalf(format, args...)
}

func (e *exerciser) check(err error) {
	e.t.Helper()
	if err != nil {
		e.fail("%v", err)
	}
}

// span draws a range; page-aligned ones and short ones are as likely as others.
func (e *exerciser) span(limit int) (off, n int) {
	off = e.rng.IntN(limit + 1)
	n = e.rng.IntN(max(1, limit-off+1))
	switch e.rng.IntN(3) {
	case 0:
		n = min(n, e.rng.IntN(64))
	case 1:
		off &^= 4095
	}
	return off, min(n, limit-off)
}

func (e *exerciser) grow(n int) {
	if n > len(e.model) {
		e.model = append(e.model, make([]byte, n-len(e.model))...)
	}
}

func (e *exerciser) compare(what string, got []byte, off int) {
	e.t.Helper()
	want := e.model[min(off, len(e.model)):min(len(e.model), off+len(got))]
	if bytes.Equal(got, want) {
		return
	}
	if len(got) != len(want) {
		e.fail("operation %d, %s at %d: %d bytes, want %d (file of %d)", e.ops, what, off, len(got), len(want), len(e.model))
	}
	for i := range got {
		if got[i] != want[i] {
			e.fail("operation %d, %s: byte %d is %#x, want %#x (file of %d)", e.ops, what, off+i, got[i], want[i], len(e.model))
		}
	}
}

func (e *exerciser) fill(p []byte) {
	for i := range p {
		p[i] = byte(e.rng.Uint32())
	}
}

// step does one operation through mount i.
func (e *exerciser) step(i int) {
	e.ops++
	fd := e.fds[i]
	if e.rng.IntN(100) < e.cold {
		e.readCold(i)
		return
	}
	switch k := e.rng.IntN(100); {
	case k < 25:
		off, n := e.span(e.max)
		e.note("mount %d: read %d at %d", i, n, off)
		p := make([]byte, n)
		got, err := unix.Pread(fd, p, int64(off))
		e.check(err)
		if want := max(0, min(n, len(e.model)-off)); got != want {
			e.fail("operation %d: read %d bytes of %d at %d, want %d (file of %d)", e.ops, got, n, off, want, len(e.model))
		}
		e.compare("read", p[:got], off)
	case k < 50:
		off, n := e.span(e.max)
		e.note("mount %d: write %d at %d", i, n, off)
		p := make([]byte, n)
		e.fill(p)
		for done := 0; done < n; {
			m, err := unix.Pwrite(fd, p[done:], int64(off+done))
			e.check(err)
			done += m
		}
		if n > 0 {
			e.grow(off + n)
			copy(e.model[off:], p)
		}
	case k < 55:
		off, n := e.span(e.max)
		off, n = off&^4095, (n+4095)&^4095
		if off+n > e.max {
			return
		}
		if e.dirs[i] < 0 {
			e.dirs[i] = e.open(i, unix.O_DIRECT)
		}
		e.note("mount %d: direct write %d at %d", i, n, off)
		e.fill(e.buf[:n])
		m, err := unix.Pwrite(e.dirs[i], e.buf[:n], int64(off))
		e.check(err)
		if m != n {
			e.fail("direct write of %d wrote %d", n, m)
		}
		if n > 0 {
			e.grow(off + n)
			copy(e.model[off:], e.buf[:n])
		}
	case k < 60:
		off, n := e.span(e.max)
		off, n = off&^4095, (n+4095)&^4095
		if e.dirs[i] < 0 {
			e.dirs[i] = e.open(i, unix.O_DIRECT)
		}
		n = min(n, len(e.buf))
		e.note("mount %d: direct read %d at %d", i, n, off)
		m, err := unix.Pread(e.dirs[i], e.buf[:n], int64(off))
		e.check(err)
		if want := max(0, min(n, len(e.model)-off)); m != want {
			e.fail("operation %d: direct read %d bytes of %d at %d, want %d", e.ops, m, n, off, want)
		}
		e.compare("direct read", e.buf[:m], off)
	case k < 70:
		size := e.rng.IntN(e.max + 1)
		if e.rng.IntN(8) == 0 {
			size = 0
		}
		e.note("mount %d: truncate to %d from %d", i, size, len(e.model))
		if e.rng.IntN(2) == 0 {
			e.check(unix.Ftruncate(fd, int64(size)))
		} else {
			e.check(unix.Truncate(e.paths[i], int64(size)))
		}
		if size < len(e.model) {
			e.model = e.model[:size]
		}
		e.grow(size)
	case k < 76:
		off, n := e.span(e.max)
		if n == 0 {
			return
		}
		e.note("mount %d: punch %d at %d", i, n, off)
		e.check(unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, int64(off), int64(n)))
		if off < len(e.model) {
			clear(e.model[off:min(len(e.model), off+n)])
		}
	case k < 79:
		off, n := e.span(e.max)
		if n == 0 {
			return
		}
		e.note("mount %d: allocate %d at %d", i, n, off)
		e.check(unix.Fallocate(fd, 0, int64(off), int64(n)))
		e.grow(off + n)
	case k < 90:
		e.mapped(i, k < 84)
	case k < 92:
		e.seek(i)
	case k < 95:
		e.note("mount %d: reopen", i)
		e.check(unix.Close(fd))
		e.fds[i] = e.open(i, 0)
		if e.dirs[i] >= 0 && e.rng.IntN(2) == 0 {
			e.check(unix.Close(e.dirs[i]))
			e.dirs[i] = -1
		}
	case k < 97:
		e.note("mount %d: fsync", i)
		e.check(unix.Fsync(fd))
	case k < 99:
		e.note("mount %d: stat", i)
		var st unix.Stat_t
		e.check(unix.Stat(e.paths[i], &st))
		if st.Size != int64(len(e.model)) {
			e.fail("operation %d: length %d, want %d", e.ops, st.Size, len(e.model))
		}
	default:
		e.note("mount %d: drop caches", i)
		e.check(unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED))
	}
}

// seek visits the holes of the file, which must contain only zeros.
func (e *exerciser) seek(i int) {
	e.note("mount %d: seek holes", i)
	for off := int64(0); off < int64(len(e.model)); {
		hole, err := unix.Seek(e.fds[i], off, unix.SEEK_HOLE)
		e.check(err)
		if off, err = unix.Seek(e.fds[i], hole, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) {
			off, err = int64(len(e.model)), nil
		}
		e.check(err)
		e.compare("hole", make([]byte, off-hole), int(hole))
	}
}

// readCold reads some bytes that the kernel no longer caches.
func (e *exerciser) readCold(i int) {
	off, p := e.rng.IntN(e.max), make([]byte, 1+e.rng.IntN(8192))
	e.note("mount %d: cold read %d at %d", i, len(p), off)
	e.check(unix.Fadvise(e.fds[i], 0, 0, unix.FADV_DONTNEED))
	n, err := unix.Pread(e.fds[i], p, int64(off))
	e.check(err)
	if want := max(0, min(len(p), len(e.model)-off)); n != want {
		e.fail("operation %d: cold read %d bytes of %d at %d, want %d", e.ops, n, len(p), off, want)
	}
	e.compare("cold read", p[:n], off)
}

// mapped reads or writes through a mapping. With two mounts the file is opened for it: a mapping of
// a file that another mount has changed shows the change from the next open on
// (docs/reference/posix.md).
func (e *exerciser) mapped(i int, write bool) {
	if len(e.model) == 0 {
		return
	}
	off, n := e.span(len(e.model))
	if n == 0 {
		return
	}
	fd := e.fds[i]
	if len(e.paths) > 1 {
		fd = e.open(i, 0)
		defer unix.Close(fd)
	}
	// The kernel has no other way to report that a page is unavailable.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			e.fail("operation %d: %v", e.ops, r)
		}
	}()
	base := off &^ 4095
	m, err := unix.Mmap(fd, int64(base), off+n-base, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	e.check(err)
	if write {
		e.note("mount %d: mapped write %d at %d", i, n, off)
		e.fill(m[off-base : off-base+n])
		copy(e.model[off:], m[off-base:off-base+n])
		if len(e.paths) > 1 || e.rng.IntN(2) == 0 {
			e.check(unix.Msync(m, unix.MS_SYNC))
		}
	} else {
		e.note("mount %d: mapped read %d at %d", i, n, off)
		e.compare("mapped read", m[off-base:off-base+n], off)
	}
	e.check(unix.Munmap(m))
}

func (e *exerciser) run(n int) {
	for i := range n {
		if e.before != nil {
			e.before(i, n)
		}
		e.step(e.rng.IntN(len(e.paths)))
	}
	e.finish()
}

// finish compares the whole file, through every mount.
func (e *exerciser) finish() {
	for _, path := range e.paths {
		b, err := os.ReadFile(path)
		e.check(err)
		if len(b) != len(e.model) {
			e.fail("at the end the file has %d bytes, want %d", len(b), len(e.model))
		}
		e.compare("read of the whole file", b, 0)
	}
}

// randomSteps returns the length of a random test. The race detector makes each step slow.
func randomSteps(usual, soak int) int {
	if race.Enabled {
		return usual / 4
	}
	return suite.Effort(usual, soak)
}

func TestExercise(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.FUSE)
	ops := randomSteps(10_000, 100_000)
	t.Run("local", func(t *testing.T) {
		newExerciser(t, 300_000, filepath.Join(t.TempDir(), "f")).run(ops / 10)
	})
	one, _ := mountCluster(t)
	two, _ := mountCluster(t)
	t.Run("mount", func(t *testing.T) {
		newExerciser(t, 300_000, filepath.Join(one, "exercise1")).run(ops * 6 / 10)
	})
	t.Run("mostly read", func(t *testing.T) { // uses read plans, which are cached while nothing changes
		e := newExerciser(t, 300_000, filepath.Join(one, "exercise4"))
		e.cold = 90
		e.run(ops)
	})
	t.Run("small", func(t *testing.T) {
		newExerciser(t, 10_000, filepath.Join(one, "exercise2")).run(ops * 2 / 10)
	})
	t.Run("two mounts", func(t *testing.T) {
		newExerciser(t, 200_000, filepath.Join(one, "exercise3"), filepath.Join(two, "exercise3")).run(ops * 2 / 10)
	})
	t.Run("chunkservers die", func(t *testing.T) {
		m, cluster := ownCluster(t, "30s", nil)
		one, _ := mountOf(t, m)
		two, _ := mountOf(t, m)
		e := newExerciser(t, 200_000, filepath.Join(one, "f"), filepath.Join(two, "f"))
		killed := 0
		e.before = func(i, n int) {
			const turns, servers = 6, 4
			switch each := n / turns; {
			case i%each == each/3:
				e.note("kill %d", killed%servers)
				e.check(cluster.command("kill", killed%servers))
				killed++
			case i%each == 2*each/3:
				e.note("start %d", (killed-1)%servers)
				e.check(cluster.command("start", (killed-1)%servers))
			}
		}
		e.run(ops / 10)
		if killed == 0 {
			t.Fatal("no chunkserver was killed")
		}
	})
}
