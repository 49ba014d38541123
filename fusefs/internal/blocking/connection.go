package blocking

import (
	"bytes"
	"encoding/binary"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// Connection is a guard's hold on the kernel's connection. It implements mountguard.Connection.
//
// It has two descriptors. The mount reads its requests from the device, and the kernel fails those
// that are unanswered when the last copy of the device is closed. Jobs use a clone, so that a
// blocked job cannot prevent this.
type Connection struct {
	device, clone int

	sockets sync.WaitGroup // the goroutines that receive jobs
	jobs    sync.WaitGroup
}

// Hold returns the Connection for a descriptor of /dev/fuse, which it owns from then on.
func Hold(device int) (*Connection, error) {
	clone, err := cloneDevice(device)
	if err != nil { // Some sandboxes cannot clone.
		clone, err = unix.FcntlInt(uintptr(device), unix.F_DUPFD_CLOEXEC, 3)
	}
	if err != nil {
		unix.Close(device)
		return nil, os.NewSyscallError("copying the descriptor of /dev/fuse", err)
	}
	return &Connection{device: device, clone: clone}, nil
}

// cloneDevice returns a new descriptor of /dev/fuse for the same connection.
func cloneDevice(device int) (int, error) {
	const ioctlClone = 0x8004e500 // FUSE_DEV_IOC_CLONE
	clone, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	fd := uint32(device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(clone), ioctlClone, uintptr(unsafe.Pointer(&fd))); errno != 0 {
		unix.Close(clone)
		return -1, errno
	}
	return clone, nil
}

// Device returns the descriptor from which the mount reads.
func (c *Connection) Device() int { return c.device }

// RunJobs runs the jobs that arrive on a socket, each in its own thread. It returns at once.
func (c *Connection) RunJobs(sock *os.File) {
	c.sockets.Go(func() {
		defer sock.Close()
		for buf := make([]byte, maxJobSize); ; {
			n, err := sock.Read(buf)
			if err != nil || n < jobHeaderSize {
				return
			}
			id, kind, body := binary.NativeEndian.Uint64(buf), buf[8], bytes.Clone(buf[jobHeaderSize:n])
			c.jobs.Go(func() {
				doJob(c.clone, kind, body, func(a guardAnswer) { writeAnswer(sock, guardAnswer{id, a.result, a.found}) })
			})
		}
	})
}

// Abort closes the connection once the mount has closed its sockets. If jobs are still blocked
// then, it fails requests in the mount's place, which releases the locks that they wait for.
func (c *Connection) Abort() <-chan struct{} { return c.close(true) }

// Leave is Abort for a connection whose requests another process answers.
func (c *Connection) Leave() <-chan struct{} { return c.close(false) }

func (c *Connection) close(refuse bool) <-chan struct{} {
	unix.Close(c.device)
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		defer unix.Close(c.clone)
		c.sockets.Wait()
		var refusing sync.WaitGroup
		defer refusing.Wait()
		idle := make(chan struct{})
		defer close(idle)
		if refuse {
			refusing.Go(func() { refuseRequests(c.clone, idle) })
		}
		c.jobs.Wait()
	}()
	return closed
}

// refuseRequests answers each request as the kernel does for a mount that has no process, until
// stop is closed.
func refuseRequests(dev int, stop <-chan struct{}) {
	const pollMS = 10
	_ = wire.Resend(dev)               // It matters only if dev is no clone.
	request := make([]byte, 2*dfs.MiB) // the kernel requires space for the largest write
	for {
		select {
		case <-stop:
			return
		default:
		}
		switch _, err := unix.Read(dev, request); {
		case err == nil:
			answer := binary.NativeEndian.AppendUint32(nil, wire.OutHeaderSize)
			answer = binary.NativeEndian.AppendUint32(answer, ^uint32(wire.Dead-1)) // negated
			_, _ = unix.Write(dev, append(answer, request[8:16]...))                // some requests take no reply
		case wire.NoRequest(err):
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(dev), Events: unix.POLLIN}}, pollMS) // The next read shows any error.
		case !wire.ReadAgain(err):
			return
		}
	}
}
