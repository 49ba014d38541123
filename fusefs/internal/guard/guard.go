// Package guard runs the calls that can block on the mount in a separate process. It is part of the
// implementation of fusefs.
//
// Some notifications wait uninterruptibly in the kernel: invalidating a name waits for the
// directory's lock, and invalidating pages waits for their reads and writes. These in turn wait for
// the mount. A mount that was killed in such a wait could never exit, and neither could its
// programs. So another process, the guard, makes every call that can wait for the mount
// (docs/design/mount.md). Connection is the guard's side, and Notifier is the mount's.
//
// Under `dfs mount` the guard is the mount's parent (package mountguard). Any other program that
// mounts starts it as a child, which calls Run.
//
// Goroutines: the guard has one per job. For each guard, a Notifier has one that reads its answers
// and one that waits for its exit. Notifier.mu and guardConn.mu are never held together.
package guard

import (
	"encoding/binary"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// Name is the program name under which a mount starts its own binary to call Run.
const Name = "dfs-guard"

// The descriptors that a guard is started with.
const (
	guardDevice = 3 + iota // the mount's /dev/fuse
	guardSocket            // a socket on which the mount sends jobs, and the guard answers them
)

// A job is one message: an id of 8 bytes, one of these kinds, and a body. Its answer is the id and
// an errno of 4 bytes. The guard's first answer has the id 0, and says whether it could start.
const (
	jobNotify      = iota // The body is a notification for /dev/fuse.
	jobEvictUnused        // The body is a device number of 8 bytes and a mount point.

	jobHeaderSize = 9
	maxJobSize    = 8 * dfs.KiB // enough for a path, or for pruneBatch inodes
	answerSize    = 12
)

// guardAnswer is the answer to a job.
type guardAnswer struct {
	id     uint64
	result error // nil or a syscall.Errno
}

func writeAnswer(sock *os.File, a guardAnswer) {
	errno, _ := errors.AsType[syscall.Errno](a.result)
	// An error means that the mount has ended, which the next read shows.
	_, _ = sock.Write(binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint64(nil, a.id), uint32(errno)))
}

func readAnswer(sock *os.File) (a guardAnswer, err error) {
	var b [answerSize]byte
	if _, err := sock.Read(b[:]); err != nil {
		return a, err
	}
	a.id = binary.NativeEndian.Uint64(b[:])
	if errno := syscall.Errno(binary.NativeEndian.Uint32(b[8:])); errno != 0 {
		a.result = errno
	}
	return a, nil
}

// Run is a guard that a mount has started as its child. It runs the mount's jobs until the mount
// has ended.
func Run() error {
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	_ = os.WriteFile("/proc/self/comm", []byte(Name), 0) // else ps shows "exe"
	sock := os.NewFile(guardSocket, "mount")
	clone, err := cloneDevice(guardDevice)
	if writeAnswer(sock, guardAnswer{result: err}); err != nil {
		return err
	}
	c := &Connection{device: guardDevice, clone: clone}
	c.RunJobs(sock)
	<-c.Abort()
	return nil
}

func doJob(dev int, kind byte, body []byte) error {
	if kind == jobEvictUnused {
		return reconfigure(string(body[8:]), binary.NativeEndian.Uint64(body))
	}
	_, err := unix.Write(dev, body)
	return err
}

// reconfigure remounts the file system on dir without changing an option, if it has this device
// number. The kernel then evicts all its unused inodes, and waits for the write-back of its pages.
func reconfigure(dir string, device uint64) error {
	root, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	config := -1
	found, err := wire.DeviceOf(root, "")
	if err == nil && found != device {
		err = wire.NotMounted
	}
	if err == nil {
		config, err = unix.Fspick(root, "", unix.FSPICK_EMPTY_PATH|unix.FSPICK_CLOEXEC)
	}
	unix.Close(root) // It would keep the mount busy.
	if err != nil {
		return err
	}
	defer unix.Close(config)
	return unix.FsconfigReconfigure(config)
}
