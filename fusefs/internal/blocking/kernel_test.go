package blocking

import (
	"encoding/binary"
	"io"
	"runtime"
	"testing"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/suite"
)

// These tests pin the behavior of the kernel on which docs/design/page-cache.md relies. They need
// no cluster, and do not depend on races.

func TestKernelRaisesALengthWithoutStoringAByte(t *testing.T) {
	m := newBareMount(t)
	m.wantByte(0, 'a')
	m.letter.Store('b')
	m.length.Store(3 * m.page)
	m.must(raiseLength(m.dev, theFile, 3*m.page))
	m.wantLength(3 * m.page)
	m.wantByte(0, 'a')
	m.wantByte(3*m.page-1, 'b')

	// A stored byte would reach the file with this dirty page.
	mapped, err := unix.Mmap(m.fd, 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	m.must(err)
	defer unix.Munmap(mapped)
	_, err = unix.Pread(m.fd, mapped, 3*m.page-1) // A page fault of Go's own could block its runtime.
	m.must(err)
	during(m, func() { _ = raiseLength(m.dev, theFile, 1) }, func(r *fuse.WriteRequest) {
		if r.Data[0] != 'b' {
			t.Errorf("a raise has stored %q", r.Data[0])
		}
	})
	m.wantLength(3 * m.page)
}

func TestKernelDropsARange(t *testing.T) {
	m := newBareMount(t)
	m.wantByte(0, 'a')
	m.wantByte(m.page, 'a')
	m.letter.Store('b')
	m.invalidate(m.page + 10)
	m.wantByte(0, 'a')
	m.wantByte(m.page, 'b')
}

func TestKernelDropWaitsForARead(t *testing.T) {
	m := newBareMount(t)
	var blocked bool
	var ended <-chan struct{}
	during(m, func() { _, _ = unix.Pread(m.fd, []byte{0}, 0) }, func(*fuse.ReadRequest) {
		m.letter.Store('b')
		blocked, ended = m.tryDrop(0)
	})
	if <-ended; !blocked {
		t.Error("the drop has not waited")
	}
	m.wantByte(0, 'b')
}

func TestKernelDiscardsOvertakenReplies(t *testing.T) {
	for name, overtake := range map[string]func(*bareMount){
		"an invalidation": func(m *bareMount) { m.invalidate(-1) },
		"a raise":         func(m *bareMount) { m.must(raiseLength(m.dev, theFile, m.page*3/2)) },
		"a write":         func(m *bareMount) { m.write(m.fd, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newBareMount(t)
			old := m.length.Swap(10)
			var st unix.Stat_t
			during(m, func() { _ = unix.Fstat(m.fd, &st) }, func(*fuse.GetattrRequest) { overtake(m) })
			if m.wantLength(old); st.Size != 10 {
				t.Errorf("fstat has returned the length %d, and not that of its reply", st.Size)
			}
			for _, path := range []string{m.path(), m.path() + "2"} { // a known name, and a new one
				during(m, func() { _, _ = wire.DeviceOf(unix.AT_FDCWD, path) }, func(*fuse.LookupRequest) { overtake(m) })
				m.wantLength(old)
			}
		})
	}
}

func TestKernelAlwaysAppliesSetattr(t *testing.T) {
	m := newBareMount(t)
	m.length.Store(10)
	during(m, func() { _ = unix.Fchmod(m.fd, 0o644) }, func(*fuse.SetattrRequest) { m.invalidate(-1) })
	m.wantLength(10)
}

func TestKernelAppliesALookupUnderAnotherName(t *testing.T) {
	m := newBareMount(t)
	m.length.Store(10)
	m.mode.Store(0o600)
	device, err := wire.DeviceOf(m.fd, "")
	m.must(err)
	found, err := inspect(-1, device, m.dir+"\x00other")
	m.must(err)
	if m.wantLength(10); binary.NativeEndian.Uint64(found) != 10 || m.cached().Mode != unix.S_IFREG|0o600 {
		t.Errorf("the inspection has found %v, and left the mode %o", found, m.cached().Mode)
	}
	if _, err := inspect(-1, device+1, m.dir+"\x00other"); err == nil {
		t.Error("the guard has looked into another file system")
	}
}

func TestKernelMountsAConnectionAgain(t *testing.T) {
	suite.Need(t, "Linux 5.15")
	m := newBareMount(t)
	m.length.Store(10)
	_, err := inspect(m.dev, 0, t.TempDir()+"\x00other")
	m.must(err)
	m.wantLength(10)
}

func TestKernelAsksBeforeReadsAndSeeks(t *testing.T) {
	m := newBareMount(t)
	m.wantByte(0, 'a')
	for _, call := range []func(){func() { m.wantByte(0, 'a') }, func() { _, _ = unix.Seek(m.fd, 0, io.SeekEnd) }} {
		thread := make(chan int, 1)
		during(m, func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			thread <- unix.Gettid()
			call()
		}, func(r *fuse.GetattrRequest) {
			if r.Flags&fuse.GetattrFh == 0 || int(r.Pid) != <-thread {
				t.Errorf("%v lacks its handle or its thread", r)
			}
		})
	}
}

func TestKernelKeepsOnlyAnInvalidPageLockedDuringAWrite(t *testing.T) {
	m := newBareMount(t)
	var blocked bool
	var ended <-chan struct{}
	during(m, func() { m.write(m.fd, 0) }, func(*fuse.WriteRequest) { blocked, ended = m.tryDrop(0) })
	if <-ended; !blocked {
		t.Error("an invalid page was not locked")
	}
	m.wantByte(0, 'a')
	during(m, func() { m.write(m.fd, 0) }, func(*fuse.WriteRequest) { blocked, ended = m.tryDrop(0) })
	if <-ended; blocked {
		t.Error("a valid page was locked")
	}
}

func TestKernelMarksDirectRequests(t *testing.T) {
	m := newBareMount(t)
	for fd, direct := range map[int]bool{m.fd: false, m.open(unix.O_DIRECT): true} {
		during(m, func() { _, _ = unix.Pread(fd, []byte{0}, 0) }, func(r *fuse.ReadRequest) {
			if (r.Flags&fuse.ReadLockOwner != 0) != direct {
				t.Errorf("direct is %v: %v", direct, r)
			}
		})
		during(m, func() { m.write(fd, 0) }, func(r *fuse.WriteRequest) {
			if (r.Flags&fuse.WriteLockOwner != 0) != direct {
				t.Errorf("direct is %v: %v", direct, r)
			}
		})
	}
}

func TestKernelDropsPagesBeforeADirectWrite(t *testing.T) {
	suite.Need(t, "Linux 6.6") // The mount does it for older ones.
	m := newBareMount(t)
	direct := m.open(unix.O_DIRECT)
	m.wantByte(0, 'a')
	m.letter.Store('b')
	during(m, func() { m.write(direct, 10) }, func(*fuse.WriteRequest) { m.wantByte(0, 'b') })
}
