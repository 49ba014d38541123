package blocking

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
)

// Codes of the kernel's notifications (enum fuse_notify_code).
const (
	notifyInvalInode = 2
	notifyInvalEntry = 3
	notifyStore      = 4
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
	// Unguarded, unless nil, lets the mount run the jobs about pages itself if there is no guard.
	// It is called before each.
	Unguarded func(error)

	dev         *os.File
	parent      *guardConn // nil unless the guard is the parent
	parentIsOld func() bool
	calls       atomic.Int64
	slots       async.Slots
	wg          sync.WaitGroup

	mu      sync.Mutex
	guard   *guardConn // guarded by mu: the child; nil before the first start
	failure error      // guarded by mu: why the last guard did not start
	retryAt time.Time  // guarded by mu: earliest time of the next start
	closed  bool       // guarded by mu
}

// NewNotifier returns a Notifier for the connection dev. It starts a guard as a child on first use,
// and replaces one that has died.
func NewNotifier(dev *os.File) *Notifier {
	return &Notifier{dev: dev, slots: make(async.Slots, maxGuardJobs)}
}

// NewNotifierOn returns a Notifier that sends its jobs to a running guard, over a socket that it
// owns from then on. It starts a child only for the jobs that this guard does not know.
func NewNotifierOn(dev, sock *os.File) *Notifier {
	n := NewNotifier(dev)
	n.parent = n.newConn(sock)
	n.parentIsOld = sync.OnceValue(func() bool {
		a, _ := n.parent.call(jobHello, []byte{0})
		return wire.UnknownNotification(a.result)
	})
	return n
}

// Calls returns the number of jobs so far.
func (n *Notifier) Calls() int64 { return n.calls.Load() }

// Busy reports whether the mount waits for a job.
func (n *Notifier) Busy() bool { return len(n.slots) > 0 }

// Forget returns once the kernel has invalidated a name.
func (n *Notifier) Forget(parent fuse.NodeID, name string) error {
	out := wire.NewReply(16 + len(name) + 1)
	out.U64(uint64(parent))
	out.U32(uint32(len(name)))
	out.U32(0) // flags
	out.Bytes = append(append(out.Bytes, name...), 0)
	return n.Notify(notifyInvalEntry, out)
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
	_, err := n.run(context.Background(), jobEvictUnused, append(binary.NativeEndian.AppendUint64(nil, device), dir...))
	return err
}

// Notify sends a notification. It is no error if the kernel does not have what it names.
func (n *Notifier) Notify(code uint32, out *wire.Reply) error {
	if _, err := n.run(context.Background(), jobNotify, notification(code, out)); !wire.NotCached(err) {
		return err
	}
	return nil
}

func notification(code uint32, out *wire.Reply) []byte {
	binary.NativeEndian.PutUint32(out.Bytes[0:], uint32(len(out.Bytes)))
	binary.NativeEndian.PutUint32(out.Bytes[4:], code)
	return out.Bytes
}

// run sends a job to the guard and waits for the result. All jobs are idempotent.
func (n *Notifier) run(ctx context.Context, kind byte, body []byte) (found []byte, _ error) {
	n.calls.Add(1)
	if err := n.slots.Take(ctx); err != nil {
		return nil, err
	}
	// A job keeps its slot until the guard has answered, because it occupies a thread there.
	return await(ctx, func(answer func(guardAnswer)) {
		a := n.send(kind, body)
		n.slots.Release()
		answer(a)
	})
}

func (n *Notifier) send(kind byte, body []byte) guardAnswer {
	for range 3 {
		g, err := n.connect(kind)
		if err != nil {
			return guardAnswer{result: err}
		}
		if a, answered := g.call(kind, body); answered {
			return a
		}
	}
	return guardAnswer{result: fmt.Errorf("%w: it keeps exiting", ErrUnavailable)}
}

// await runs a job in a goroutine, which ends with the connection at the latest.
func await(ctx context.Context, job func(answer func(guardAnswer))) (found []byte, _ error) {
	result := make(chan guardAnswer, 1)
	go job(func(a guardAnswer) { result <- a })
	select {
	case a := <-result:
		return a.found, a.result
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// runOrDo is run for a notification about pages. Without a guard the mount sends it itself, because
// wrong bytes would be worse than the risk. It is no error if the kernel does not have the file.
func (n *Notifier) runOrDo(ctx context.Context, kind byte, body []byte) ([]byte, error) {
	found, err := n.run(ctx, kind, body)
	if errors.Is(err, ErrUnavailable) && n.Unguarded != nil {
		n.Unguarded(err)
		found, err = await(ctx, func(answer func(guardAnswer)) {
			dev, err := n.dev.SyscallConn() // It keeps the descriptor from being closed and reused.
			if err == nil {
				err = dev.Control(func(fd uintptr) { doJob(int(fd), kind, body, answer) })
			}
			if err != nil {
				answer(guardAnswer{result: dfserr.ErrClosed})
			}
		})
	}
	if wire.NotCached(err) {
		err = nil
	}
	return found, err
}

// connect returns the connection to a guard that knows a kind of job, and starts one if none runs.
func (n *Notifier) connect(kind byte) (*guardConn, error) {
	toParent := n.parent != nil && (kind < jobHello || !n.parentIsOld())
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.closed:
		return nil, dfserr.ErrClosed
	case toParent && n.parent.hasEnded():
		return nil, ErrUnavailable
	case toParent:
		return n.parent, nil
	case n.guard != nil && !n.guard.hasEnded():
		return n.guard, nil
	case time.Now().Before(n.retryAt):
		return nil, n.failure
	}
	sock, err := n.start()
	if err != nil {
		// The cause is not wrapped, so that callers do not mistake it for the kernel's answer.
		n.failure, n.retryAt = fmt.Errorf("%w: %v", ErrUnavailable, err), time.Now().Add(guardRetryDelay)
		return nil, n.failure
	}
	n.guard = n.newConn(sock)
	return n.guard, nil
}

func (n *Notifier) newConn(sock *os.File) *guardConn {
	g := &guardConn{sock: sock, ended: make(chan struct{}), waiting: map[uint64]chan<- guardAnswer{}}
	n.wg.Go(g.receive)
	return g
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
	if n.parent != nil {
		cmd.Args = append(cmd.Args, besideParent)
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
	for _, g := range []*guardConn{n.parent, n.guard} {
		if g != nil {
			g.sock.Close()
		}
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
	last    uint64                        // guarded by mu: the id of the latest job
	waiting map[uint64]chan<- guardAnswer // guarded by mu
}

// call sends a job and waits for its result. answered is false if the guard has ended first.
func (g *guardConn) call(kind byte, body []byte) (_ guardAnswer, answered bool) {
	result := make(chan guardAnswer, 1)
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
		return guardAnswer{result: fmt.Errorf("%w: %v", ErrUnavailable, err)}, true
	}
	select {
	case a := <-result:
		return a, true
	case <-g.ended:
		return guardAnswer{}, false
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
			result <- a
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
