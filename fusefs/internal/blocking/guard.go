// Package blocking runs the calls that can block on the mount in a separate process. It is part of
// the implementation of fusefs.
//
// Some notifications wait uninterruptibly in the kernel: invalidating a name waits for the
// directory's lock, and invalidating pages waits for their reads and writes. These in turn wait for
// the mount. A mount that was killed in such a wait could never exit, and neither could its
// programs. So another process, the guard, makes every call that can wait for the mount
// (docs/design/mount.md). Connection is the guard's side, and Notifier is the mount's.
//
// Under `dfs mount` the guard is the mount's parent (package mountguard). Any other program that
// mounts starts it as a child, which calls Run. So does a mount whose parent is too old for a job.
//
// Goroutines: both sides have one per job. For each guard, a Notifier has one that reads its
// answers and one that waits for its exit. Notifier.mu and guardConn.mu are never held together.
package blocking

import (
	"encoding/binary"
	"errors"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// Name is the program name under which a mount starts its own binary to call Run.
const Name = "dfs-guard"

// besideParent is the argument of a child that runs the jobs which the mount's parent is too old
// for. It must not fail requests when the mount ends, because a successor answers them.
const besideParent = "beside-parent"

// The descriptors that a guard is started with.
const (
	guardDevice = 3 + iota // the mount's /dev/fuse
	guardSocket            // a socket on which the mount sends jobs, and the guard answers them
)

// A job is one message: an id of 8 bytes, one of these kinds, and a body. Its answer is the id, an
// errno of 4 bytes, and what the job has found. The guard's first answer has the id 0, and says
// whether it could start.
const (
	jobNotify      = iota // The body is a notification for /dev/fuse.
	jobEvictUnused        // The body is a device number of 8 bytes and a mount point.

	// An old guard takes the following kinds for jobNotify.
	jobHello       // The body is a byte, which is no valid notification.
	jobTryNotify   // The body is as for jobNotify. It finds a byte if the notification is blocked.
	jobRaiseLength // The body is a node id and a length.
	jobRaiseDirty  // The body is the same. It is answered even if the last page is locked.
	jobInspect     // The body is as for jobEvictUnused, then NUL and a path. It finds a length and a time.
	jobOpenDir     // The body is as for jobInspect. Guards of release 0.7 do not know it.

	jobHeaderSize = 9
	maxJobSize    = 8 * dfs.KiB // enough for a path, or for pruneBatch inodes
	answerSize    = 12
	maxFoundSize  = 16
)

// guardAnswer is the answer to a job.
type guardAnswer struct {
	id     uint64
	result error // nil or a syscall.Errno
	found  []byte
}

func writeAnswer(sock *os.File, a guardAnswer) {
	errno, _ := errors.AsType[syscall.Errno](a.result)
	// An error means that the mount has ended, which the next read shows.
	_, _ = sock.Write(append(binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint64(nil, a.id), uint32(errno)), a.found...))
}

func readAnswer(sock *os.File) (a guardAnswer, err error) {
	var b [answerSize + maxFoundSize]byte
	n, err := sock.Read(b[:])
	if err != nil {
		return a, err
	}
	a.id, a.found = binary.NativeEndian.Uint64(b[:]), b[answerSize:max(n, answerSize)]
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
	<-c.close(!slices.Contains(os.Args, besideParent))
	return nil
}

// doJob calls answer once, which may be before the job has ended.
func doJob(dev int, kind byte, body []byte, answer func(guardAnswer)) {
	var a guardAnswer
	var once sync.Once
	blocked := func() { once.Do(func() { answer(guardAnswer{found: []byte{1}}) }) }
	switch ne := binary.NativeEndian; kind {
	case jobHello:
	case jobEvictUnused:
		a.result = reconfigure(string(body[8:]), ne.Uint64(body))
	case jobTryNotify:
		a.result = tryNotify(func() error { _, err := unix.Write(dev, body); return err }, blocked)
	case jobRaiseDirty:
		a.result = tryNotify(func() error { return storeNothing(dev, fuse.NodeID(ne.Uint64(body)), int64(ne.Uint64(body[8:]))) }, blocked)
	case jobRaiseLength:
		a.result = raiseLength(dev, fuse.NodeID(ne.Uint64(body)), int64(ne.Uint64(body[8:])))
	case jobInspect:
		a.found, a.result = inspect(dev, ne.Uint64(body), string(body[8:]))
	case jobOpenDir:
		a.result = openDir(dev, ne.Uint64(body), string(body[8:]))
	default:
		_, a.result = unix.Write(dev, body)
	}
	once.Do(func() { answer(a) })
}

// openRoot opens the file system on dir, if it has this device number. That keeps the mount busy.
func openRoot(dir string, device uint64) (int, error) {
	root, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	found, err := wire.DeviceOf(root, "")
	if err == nil && found != device {
		err = wire.NotMounted
	}
	if err != nil {
		unix.Close(root)
		return -1, err
	}
	return root, nil
}

// reconfigure remounts the file system on dir without changing an option, if it has this device
// number. The kernel then evicts all its unused inodes, and waits for the write-back of its pages.
func reconfigure(dir string, device uint64) error {
	root, err := openRoot(dir, device)
	if err != nil {
		return err
	}
	config, err := unix.Fspick(root, "", unix.FSPICK_EMPTY_PATH|unix.FSPICK_CLOEXEC)
	unix.Close(root)
	if err != nil {
		return err
	}
	defer unix.Close(config)
	return unix.FsconfigReconfigure(config)
}
