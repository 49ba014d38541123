package fusefs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The notification by which the kernel forgets a name waits for the directory's lock, in a way that
// SIGKILL does not end. A program may hold that lock and wait for the mount. A mount that was
// killed in that wait could never end, and neither could the program. So another process notifies:
// the guard (docs/adr/0052-names-in-the-kernel.md).

// GuardName is the name under which a mount starts this binary to play the Guard.
const GuardName = "dfs-guard"

// The descriptors that a guard is started with.
const (
	guardDevice = 3 + iota // the mount's /dev/fuse
	guardLine              // a socket on which the mount sends notifications, and gets an errno for each
)

// notifier is the mount's end of a guard, which is started when it is first needed.
type notifier struct {
	dev  *os.File
	turn sync.Mutex // held for one notification
	wg   sync.WaitGroup

	mu     sync.Mutex
	line   *os.File // guarded by mu; nil: there is no guard
	closed bool     // guarded by mu
}

// notifyInvalEntry is FUSE_NOTIFY_INVAL_ENTRY.
const notifyInvalEntry = 3

// forget returns once the kernel has forgotten a name. A guard that has died is replaced.
func (n *notifier) forget(p place) (err error) {
	out := newReply(16 + len(p.name) + 1)
	out.u64(uint64(p.parent))
	out.u32(uint32(len(p.name)))
	out.u32(0) // flags
	out.b = append(append(out.b, p.name...), 0)
	binary.NativeEndian.PutUint32(out.b[0:], uint32(len(out.b)))
	binary.NativeEndian.PutUint32(out.b[4:], notifyInvalEntry)
	n.turn.Lock()
	defer n.turn.Unlock()
	for range 3 {
		var line *os.File
		if line, err = n.guard(); err != nil {
			return err
		}
		var answer [4]byte
		if _, err = line.Write(out.b); err == nil {
			_, err = line.Read(answer[:])
		}
		if err != nil {
			n.dismiss(false)
			continue
		}
		if errno := syscall.Errno(binary.NativeEndian.Uint32(answer[:])); errno != 0 && !notCached(errno) {
			return errno
		}
		return nil
	}
	return fmt.Errorf("%s keeps ending: %w", GuardName, err)
}

// guard returns the line to a guard, which it starts if there is none.
func (n *notifier) guard() (*os.File, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, dfserr.ErrClosed
	}
	if n.line != nil {
		return n.line, nil
	}
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	ours, its := os.NewFile(uintptr(ends[0]), GuardName), os.NewFile(uintptr(ends[1]), GuardName)
	defer its.Close()
	// In a session of its own: what kills the mount's group of processes spares it.
	cmd := &exec.Cmd{Path: "/proc/self/exe", Args: []string{GuardName}, Dir: "/", ExtraFiles: []*os.File{n.dev, its}, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, ours.Close())
	}
	n.wg.Go(func() { _ = cmd.Wait() }) // its end shows on the line
	n.line = ours
	return ours, nil
}

// dismiss has the guard end, as the death of the mount would: with forGood no other is started.
func (n *notifier) dismiss(forGood bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.line != nil {
		n.line.Close()
	}
	n.line, n.closed = nil, n.closed || forGood
}

// Guard passes a mount's notifications on to the kernel, until the mount has ended. If one waits
// for a lock then, it refuses requests in the mount's place: programs give the lock up by that.
func Guard() error {
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	_ = os.WriteFile("/proc/self/comm", []byte(GuardName), 0) // else ps shows "exe"
	dev, cloneErr := cloneDevice(guardDevice)
	line := os.NewFile(guardLine, "mount")
	notifications := make(chan []byte)
	go func() {
		for {
			b := make([]byte, 64+dfs.NameMax)
			n, err := line.Read(b)
			if err != nil {
				close(notifications)
				refuseRequests(dev)
				return
			}
			notifications <- b[:n]
		}
	}()
	for b := range notifications {
		err := cloneErr
		if err == nil {
			_, err = unix.Write(dev, b)
		}
		errno, _ := err.(syscall.Errno)
		if _, err := line.Write(binary.NativeEndian.AppendUint32(nil, uint32(errno))); err != nil {
			break // the mount has ended
		}
	}
	return cloneErr
}

// cloneDevice exchanges a descriptor of /dev/fuse for another to the same connection. When the last
// one of the mount's own is closed, the kernel fails the requests that the mount has read.
func cloneDevice(fd uint32) (int, error) {
	const ioctlClone = 0x8004e500 // FUSE_DEV_IOC_CLONE
	defer unix.Close(int(fd))
	clone, err := unix.Open("/dev/fuse", unix.O_RDWR, 0)
	if err != nil {
		return -1, err
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(clone), ioctlClone, uintptr(unsafe.Pointer(&fd))); errno != 0 {
		return -1, errno
	}
	return clone, nil
}

// refuseRequests answers each request as the kernel does for a mount that has no process.
func refuseRequests(dev int) {
	request := make([]byte, 2*dfs.MiB) // the kernel wants room for the longest write
	for {
		if _, err := unix.Read(dev, request); readAgain(err) {
			continue
		} else if err != nil {
			return
		}
		answer := binary.NativeEndian.AppendUint32(nil, outHeaderSize)
		answer = binary.NativeEndian.AppendUint32(answer, ^uint32(dead-1)) // negated
		_, _ = unix.Write(dev, append(answer, request[8:16]...))           // some requests take no answer
	}
}
