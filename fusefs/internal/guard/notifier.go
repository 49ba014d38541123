package guard

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
)

// Codes of the kernel's notifications (enum fuse_notify_code).
const (
	notifyInvalInode = 2
	notifyInvalEntry = 3
	notifyPrune      = 9 // Linux 6.18
)

const (
	// maxGuardJobs bounds the jobs that run at a time. Each one that blocks occupies a thread of
	// the guard.
	maxGuardJobs = 1024
	// guardStartTimeout bounds the wait for a new guard's first answer.
	guardStartTimeout = 10 * time.Second
	// guardRetryDelay is how long the mount does without a guard after one has failed to start.
	guardRetryDelay = time.Minute
	// pruneBatch is the number of inodes in one FUSE_NOTIFY_PRUNE.
	pruneBatch = 512
)

// ErrUnavailable means that the guard cannot be started, or keeps exiting.
var ErrUnavailable = errors.New(Name + " is not running")

// Notifier is the mount's side of the guard. Its methods are safe for concurrent use, and do not
// wait for one another. They return dfserr.ErrClosed after close, ErrUnavailable, or the kernel's
// error.
type Notifier struct {
	dev   *os.File // nil if the guard is the parent
	slots chan struct{}
	wg    sync.WaitGroup

	mu      sync.Mutex
	guard   *guardConn // guarded by mu; nil before the first start
	failure error      // guarded by mu: why the last guard did not start
	retryAt time.Time  // guarded by mu: earliest time of the next start
	closed  bool       // guarded by mu
}

// NewNotifier returns a Notifier for the connection dev. It starts a guard as a child on first use,
// and replaces one that has died.
func NewNotifier(dev *os.File) *Notifier {
	return &Notifier{dev: dev, slots: make(chan struct{}, maxGuardJobs)}
}

// NewNotifierOn returns a Notifier that sends its jobs to a running guard, over a socket that it
// owns from then on.
func NewNotifierOn(sock *os.File) *Notifier {
	n := NewNotifier(nil)
	n.useLocked(sock)
	return n
}

// Forget returns once the kernel has invalidated a name.
func (n *Notifier) Forget(parent fuse.NodeID, name string) error {
	out := wire.NewReply(16 + len(name) + 1)
	out.U64(uint64(parent))
	out.U32(uint32(len(name)))
	out.U32(0) // flags
	out.Bytes = append(append(out.Bytes, name...), 0)
	return n.Notify(notifyInvalEntry, out)
}

// DropPages returns once the kernel has written back and dropped the cached pages of a file.
func (n *Notifier) DropPages(node fuse.NodeID) error {
	out := wire.NewReply(24)
	out.U64(uint64(node))
	out.U64(0) // from the start
	out.U64(0) // to the end
	return n.Notify(notifyInvalInode, out)
}

// Prune makes the kernel evict those of the inodes that are not in use. An older kernel returns an
// error that wire.UnknownNotification recognizes.
func (n *Notifier) Prune(inodes []dfs.InodeID) error {
	for len(inodes) > 0 {
		count := min(len(inodes), pruneBatch)
		out := wire.NewReply(16 + 8*count)
		out.U32(uint32(count))
		out.U32(0) // padding
		out.U64(0) // spare
		for _, inode := range inodes[:count] {
			out.U64(uint64(inode))
		}
		if err := n.Notify(notifyPrune, out); err != nil {
			return err
		}
		inodes = inodes[count:]
	}
	return nil
}

// EvictUnused makes the kernel evict all unused inodes of the file system with a device number,
// which must still be mounted on dir. It needs root.
func (n *Notifier) EvictUnused(dir string, device uint64) error {
	return n.run(jobEvictUnused, append(binary.NativeEndian.AppendUint64(nil, device), dir...))
}

// Notify sends a notification. It is no error if the kernel does not have what it names.
func (n *Notifier) Notify(code uint32, out *wire.Reply) error {
	binary.NativeEndian.PutUint32(out.Bytes[0:], uint32(len(out.Bytes)))
	binary.NativeEndian.PutUint32(out.Bytes[4:], code)
	if err := n.run(jobNotify, out.Bytes); !wire.NotCached(err) {
		return err
	}
	return nil
}

// run sends a job to the guard and waits for the result. All jobs are idempotent.
func (n *Notifier) run(kind byte, body []byte) error {
	n.slots <- struct{}{}
	defer func() { <-n.slots }()
	for range 3 {
		g, err := n.connect()
		if err != nil {
			return err
		}
		if answered, err := g.call(kind, body); answered {
			return err
		}
	}
	return fmt.Errorf("%w: it keeps exiting", ErrUnavailable)
}

// connect returns the connection to a guard, and starts one if none runs.
func (n *Notifier) connect() (*guardConn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.closed:
		return nil, dfserr.ErrClosed
	case n.guard != nil && !n.guard.hasEnded():
		return n.guard, nil
	case n.dev == nil:
		return nil, ErrUnavailable
	case time.Now().Before(n.retryAt):
		return nil, n.failure
	}
	sock, err := n.start()
	if err != nil {
		// The cause is not wrapped, so that callers do not mistake it for the kernel's answer.
		n.failure, n.retryAt = fmt.Errorf("%w: %v", ErrUnavailable, err), time.Now().Add(guardRetryDelay)
		return nil, n.failure
	}
	n.useLocked(sock)
	return n.guard, nil
}

func (n *Notifier) useLocked(sock *os.File) {
	n.guard = &guardConn{sock: sock, ended: make(chan struct{}), waiting: map[uint64]chan<- error{}}
	n.wg.Go(n.guard.receive)
}

// start starts a guard, and returns the socket to it once it is ready.
func (n *Notifier) start() (*os.File, error) {
	ours, its, err := fdpass.SocketPair(fdpass.Packets)
	if err != nil {
		return nil, err
	}
	// The guard gets a session of its own, so that a signal to the mount's process group spares it.
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{Name}, Dir: "/", ExtraFiles: []*os.File{n.dev, its},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	err = cmd.Start()
	its.Close()
	if err != nil {
		return nil, errors.Join(err, ours.Close())
	}
	n.wg.Go(func() { _ = cmd.Wait() }) // The socket shows that it has ended.
	if err := awaitGuard(ours); err != nil {
		_ = cmd.Process.Kill() // It may have ended already.
		return nil, errors.Join(err, ours.Close())
	}
	return ours, nil
}

// awaitGuard reads a guard's first answer, which says whether it can work.
func awaitGuard(sock *os.File) error {
	if err := sock.SetReadDeadline(time.Now().Add(guardStartTimeout)); err != nil {
		return err
	}
	a, err := readAnswer(sock)
	if err != nil {
		return err
	}
	return errors.Join(a.result, sock.SetReadDeadline(time.Time{}))
}

// Close stops the guard, as the death of the mount would, and prevents a restart.
func (n *Notifier) Close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	if n.guard != nil {
		n.guard.sock.Close()
	}
}

// Wait returns when every guard has exited. It must follow Close.
func (n *Notifier) Wait() { n.wg.Wait() }

// guardConn is the connection to one guard. A guard interprets a closed socket as the death of the
// mount and starts to fail requests, so a failed call must not close it.
type guardConn struct {
	sock  *os.File
	ended chan struct{} // closed when no more answers come

	mu      sync.Mutex
	last    uint64                  // guarded by mu: the id of the latest job
	waiting map[uint64]chan<- error // guarded by mu
}

// call sends a job and waits for its result. answered is false if the guard has ended first.
func (g *guardConn) call(kind byte, body []byte) (answered bool, _ error) {
	result := make(chan error, 1)
	g.mu.Lock()
	g.last++
	id := g.last
	g.waiting[id] = result
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.waiting, id)
	}()
	job := append(binary.NativeEndian.AppendUint64(make([]byte, 0, jobHeaderSize+len(body)), id), kind)
	if _, err := g.sock.Write(append(job, body...)); err != nil && !wire.PeerGone(err) && !errors.Is(err, os.ErrClosed) {
		return true, fmt.Errorf("%w: %v", ErrUnavailable, err)
	}
	select {
	case err := <-result:
		return true, err
	case <-g.ended:
		return false, nil
	}
}

// receive hands answers to the calls that wait for them, until the guard or the mount ends.
func (g *guardConn) receive() {
	defer close(g.ended)
	defer g.sock.Close()
	for {
		a, err := readAnswer(g.sock)
		if err != nil {
			return
		}
		g.mu.Lock()
		if result := g.waiting[a.id]; result != nil {
			result <- a.result
			delete(g.waiting, a.id)
		}
		g.mu.Unlock()
	}
}

func (g *guardConn) hasEnded() bool {
	select {
	case <-g.ended:
		return true
	default:
		return false
	}
}
