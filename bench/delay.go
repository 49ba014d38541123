package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A delayer is a process that holds back what arrives on a descriptor: the packets of a TUN device,
// or the system calls that a seccomp filter reports. It has real-time priority, so that busy
// processors do not prolong the delay.
type delayer struct {
	cmd   *exec.Cmd
	input io.WriteCloser
}

// The kinds of delayers.
const (
	delayPackets = "packets"
	delaySyncs   = "syncs"
)

// startDelayer starts a delayer without a delay, and closes source.
func startDelayer(kind string, source *os.File) (*delayer, error) {
	defer source.Close()
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	d := &delayer{cmd: exec.Command("chrt", "--fifo", "1", self, "-serve-delay", kind)}
	// It must outlive an interrupt, because the clusters need it while they stop.
	d.cmd.ExtraFiles, d.cmd.Stderr, d.cmd.SysProcAttr = []*os.File{source}, os.Stderr, &syscall.SysProcAttr{Setpgid: true}
	if d.input, err = d.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	return d, d.cmd.Start()
}

func (d *delayer) set(delay time.Duration) error {
	return binary.Write(d.input, binary.NativeEndian, delay)
}

func (d *delayer) stop() error { return errors.Join(d.input.Close(), d.cmd.Wait()) }

// serveDelay delays what arrives on descriptor 3. It reads new delays from standard input, until
// that ends. It waits in ppoll(2), because Go's timers can be a millisecond late.
func serveDelay(kind string) error {
	const source = 3
	take, release := takePacket, releasePacket
	if kind == delaySyncs {
		take, release = takeSync, releaseSync
	}
	var line delayLine
	buf := make([]byte, lanMTU)
	fds := []unix.PollFd{{Fd: 0, Events: unix.POLLIN}, {Fd: source, Events: unix.POLLIN}}
	for {
		var timeout *unix.Timespec
		if wait, ok := line.wait(time.Now()); ok {
			spec := unix.NsecToTimespec(int64(wait))
			timeout = &spec
		}
		if _, err := unix.Ppoll(fds, timeout, nil); err != nil {
			continue // a signal has arrived
		}
		if fds[0].Revents != 0 && binary.Read(os.Stdin, binary.NativeEndian, &line.delay) != nil {
			return nil
		}
		if events := fds[1].Revents; events&unix.POLLIN != 0 {
			if item := take(source, buf); item != nil {
				line.add(time.Now(), item)
			}
		} else if events&(unix.POLLHUP|unix.POLLNVAL) != 0 {
			return fmt.Errorf("the source of %s is closed", kind)
		}
		for _, h := range line.removeDue(time.Now()) {
			release(source, h.item)
		}
	}
}

// delayLine is a queue whose items leave in order, each a delay after its arrival.
type delayLine struct {
	delay time.Duration
	queue []heldItem
}

type heldItem struct {
	item  []byte
	dueAt time.Time
}

func (l *delayLine) add(now time.Time, item []byte) {
	l.queue = append(l.queue, heldItem{item, now.Add(l.delay)})
}

// wait returns the time until the first item is due, or false if there is none.
func (l *delayLine) wait(now time.Time) (time.Duration, bool) {
	if len(l.queue) == 0 {
		return 0, false
	}
	return max(0, l.queue[0].dueAt.Sub(now)), true
}

func (l *delayLine) removeDue(now time.Time) (due []heldItem) {
	n := 0
	for n < len(l.queue) && !l.queue[n].dueAt.After(now) {
		n++
	}
	due, l.queue = l.queue[:n], l.queue[n:]
	return due
}

func takePacket(tun int, buf []byte) []byte {
	n, err := unix.Read(tun, buf)
	if err != nil {
		return nil
	}
	return slices.Clone(buf[:n])
}

func releasePacket(tun int, packet []byte) {
	_, _ = unix.Write(tun, packet) // TCP repeats a lost packet
}

// takeSync returns the ID of a waiting system call (seccomp_unotify(2)), or nil if a signal has
// interrupted that call.
func takeSync(listener int, _ []byte) []byte {
	var request [80]byte // struct seccomp_notif
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&request)))
	if errno != 0 {
		return nil
	}
	return request[:8]
}

// releaseSync lets the kernel execute a waiting system call. It fails only if the caller has died.
func releaseSync(listener int, id []byte) {
	var reply [24]byte // struct seccomp_notif_resp
	copy(reply[:], id)
	binary.NativeEndian.PutUint32(reply[20:], unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE)
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&reply)))
}
