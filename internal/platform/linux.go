//go:build linux && !portable

package platform

import (
	"errors"
	"math"
	"net"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
)

const (
	// Linux is false where the stand-ins are in use.
	Linux = true
	// NoFollow makes an open refuse a symbolic link.
	NoFollow = unix.O_NOFOLLOW
	// ControlTruncated marks a message whose descriptors the kernel has dropped.
	ControlTruncated = unix.MSG_CTRUNC
)

// Suspended returns how far CLOCK_BOOTTIME is ahead of CLOCK_MONOTONIC. The two cannot be
// read atomically, so it retries if too much time passed between the readings.
func Suspended() time.Duration {
	for tolerance := 10 * time.Microsecond; ; tolerance *= 2 {
		before, boot, after := readClock(unix.CLOCK_MONOTONIC), readClock(unix.CLOCK_BOOTTIME), readClock(unix.CLOCK_MONOTONIC)
		if after-before < tolerance {
			return boot - before
		}
	}
}

func readClock(clock int32) time.Duration {
	var ts unix.Timespec
	if unix.ClockGettime(clock, &ts) != nil {
		return 0 // does not happen on Linux; suspends would go unnoticed
	}
	return time.Duration(ts.Nano())
}

// MaxDescriptors returns how many descriptors the process may have open.
func MaxDescriptors() int {
	limit := unix.Rlimit{Cur: math.MaxInt32}
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // An unknown limit counts as none.
	return int(min(limit.Cur, math.MaxInt32))
}

// RoundTrip returns the round-trip time of a TCP socket.
func RoundTrip(fd uintptr) (time.Duration, error) {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	return time.Duration(info.Rtt) * time.Microsecond, err
}

// LimitUnsent sets TCP_NOTSENT_LOWAT. A connection also works without it.
func LimitUnsent(fd uintptr, bytes int) {
	_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, bytes)
}

// SetUserTimeout sets TCP_USER_TIMEOUT.
func SetUserTimeout(fd uintptr, timeout time.Duration) error {
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
}

// RawRead reads from a non-blocking descriptor without telling Go's scheduler. p must not be empty.
func RawRead(fd uintptr, p []byte) (int, syscall.Errno) { return transfer(unix.SYS_READ, fd, p) }

// RawWrite writes as RawRead reads.
func RawWrite(fd uintptr, p []byte) (int, syscall.Errno) { return transfer(unix.SYS_WRITE, fd, p) }

func transfer(call, fd uintptr, p []byte) (int, syscall.Errno) {
	for {
		n, _, errno := unix.RawSyscall(call, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
		switch {
		case errno == 0:
			return int(n), 0
		case !dfserr.IsInterrupted(errno):
			return 0, errno
		}
	}
}

// Rights returns the control data that passes a descriptor.
func Rights(fd uintptr) []byte { return unix.UnixRights(int(fd)) }

// Descriptors returns the descriptors in the control data of a received message. The caller closes
// them.
func Descriptors(control []byte) (fds []int) {
	messages, _ := unix.ParseSocketControlMessage(control) // The kernel has written them.
	for i := range messages {
		rights, _ := unix.ParseUnixRights(&messages[i]) // Other kinds of messages have none.
		fds = append(fds, rights...)
	}
	return fds
}

// Peer returns the effective user and group of the process that has made the other end.
func Peer(conn *net.UnixConn) (uid, gid uint32, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, 0, err
	}
	var cred *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) { cred, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err := errors.Join(controlErr, err); err != nil {
		return 0, 0, err
	}
	return cred.Uid, cred.Gid, nil
}

// PeerGroups returns the supplementary groups that the process at the other end had when it
// connected.
func PeerGroups(conn *net.UnixConn) ([]uint32, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	groups := make([]uint32, 65536) // NGROUPS_MAX
	size := uint32(4 * len(groups))
	var errno syscall.Errno
	err = raw.Control(func(fd uintptr) {
		_, _, errno = unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.SOL_SOCKET, unix.SO_PEERGROUPS,
			uintptr(unsafe.Pointer(&groups[0])), uintptr(unsafe.Pointer(&size)), 0)
	})
	if err != nil || errno != 0 { // With room for all groups, only Linux before 4.13 refuses the call.
		return nil, err
	}
	return groups[:size/4], nil
}

// Unlinked reports whether a file has been deleted or replaced, and takes space only because it is
// open.
func Unlinked(f *os.File) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Nlink == 0
}

// Lock waits for an exclusive lock, which lasts while any process has the file open.
func Lock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX) }

// Locked reports whether another open file has that lock.
func Locked(f *os.File) bool {
	return dfserr.IsLocked(unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB))
}

// SyncDir makes the entries of an open directory durable.
func SyncDir(dir *os.File) error { return dir.Sync() }

// MemoryFile returns an empty file that has no path and lives in memory.
func MemoryFile(name string) (*os.File, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

// Map maps a part of a file, shared and writable.
func Map(f *os.File, off int64, n int) ([]byte, error) {
	return unix.Mmap(int(f.Fd()), off, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
}

// Unmap undoes Map.
func Unmap(b []byte) { _ = unix.Munmap(b) } // It fails only for memory that is not mapped.
