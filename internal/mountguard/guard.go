package mountguard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
)

// Connection is the guard's hold on the kernel's connection. The guard calls its methods from one
// goroutine, and the last call is Abort or Leave.
type Connection interface {
	// Device returns the descriptor that workers get.
	Device() int
	// RunJobs makes, in the background, the calls that a worker asks for on a socket because they
	// can block on the mount. It closes the socket when the worker has.
	RunJobs(socket *os.File)
	// Abort lets the connection end as soon as no worker has it. Its channel is closed after that.
	Abort() <-chan struct{}
	// Leave gives up a connection that another guard holds now. Its channel is closed once all
	// jobs have ended.
	Leave() <-chan struct{}
}

// Config configures a guard.
type Config struct {
	// Settings is a JSON value that tells workers what to mount.
	Settings []byte
	// TakeOver, if set, makes the guard take a running mount over instead of mounting. Settings is
	// then ignored.
	TakeOver *TakeOver
	// Hold returns the Connection for a descriptor of /dev/fuse, which it owns from then on.
	Hold func(device int) (Connection, error)
	// Ready is called once, when the first worker serves, with that worker's notice for the user.
	Ready func(notice string)
	// KeepGroup leaves the first worker in the guard's process group until it serves.
	KeepGroup bool
	// RunDir is the directory for the control socket's file; "" means none.
	RunDir string
	// WorkerArgs are the workers' command-line arguments.
	WorkerArgs []string
	// Stderr is the workers' standard error.
	Stderr io.Writer
	// Idle, if set, runs after another guard has taken the mount over, and supplies Run's result.
	Idle func() error
	// Leave is set for a guard that may have a spare, or is one. Once it is closed, a guard asks
	// its spare to take over, and serves until then. A spare that is still waiting returns.
	Leave  <-chan struct{}
	Logger hclog.Logger

	after func(time.Duration) <-chan time.Time // replaces time.After in tests
}

// guard is the state of Run.
type guard struct {
	cfg       Config
	installed string // the path of the binary for restarts
	control   *control

	settings []byte
	conn     Connection // nil until the file system is mounted
	state    int        // the state file's descriptor; -1 until then
	binary   *binary    // of the last worker that has served
	worker   *process   // nil after the mount was handed over
	spare    *link      // nil if the guard has none

	leaving  bool            // cfg.Leave is closed
	stopping bool            // the context has ended
	aborted  <-chan struct{} // the result of conn.Abort; nil before that call
	delayed  time.Duration   // the sum of the delays since a worker has last proved healthy
}

// Run mounts, or takes a mount over, and guards it until it has ended. It unmounts when ctx ends.
// The error is that of the last worker, or says why the guard could not replace it.
func Run(ctx context.Context, cfg Config) (err error) {
	if cfg.after == nil {
		cfg.after = time.After
	}
	surviveClosedLog()
	g := &guard{cfg: cfg, settings: cfg.Settings, state: -1}
	if g.installed, err = installedPath(); err != nil {
		return err
	}
	if g.binary, err = openBinary("/proc/self/exe", g.installed); err != nil {
		return err
	}
	defer g.release()
	if g.control, err = listen(cfg.RunDir, cfg.Logger); err != nil {
		return err
	}
	switch t := cfg.TakeOver; {
	case t == nil:
		g.worker, err = g.spawn(g.binary, First)
	case t.Spare:
		err = g.standBy(ctx, t)
	default:
		err = g.takeOver(ctx, t)
	}
	if err == nil {
		err = g.loop(ctx)
	}
	if g.control.close(); err == nil && g.worker == nil && cfg.Idle != nil {
		return cfg.Idle()
	}
	return err
}

// surviveClosedLog keeps Go from ending the process when the reader of its standard error has gone.
func surviveClosedLog() { signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) }

// release frees what the guard holds. It ends the connection, unless another guard has it.
func (g *guard) release() {
	if g.conn != nil {
		g.abort()
		<-g.aborted
	}
	g.closeState()
	g.binary.file.Close()
}

func (g *guard) closeState() {
	if g.state >= 0 {
		unix.Close(g.state)
		g.state = -1
	}
}

// abort decides that the current worker is the last.
func (g *guard) abort() {
	if g.conn != nil && g.aborted == nil {
		g.dismissSpare()
		g.aborted = g.conn.Abort()
	}
}

// loop runs until the mount has ended or belongs to another guard.
func (g *guard) loop(ctx context.Context) error {
	for stop, leave := ctx.Done(), g.cfg.Leave; g.worker != nil; {
		var spareGone <-chan message // A spare sends nothing.
		if g.spare != nil {
			spareGone = g.spare.received
		}
		select {
		case <-spareGone:
			g.dismissSpare()
		case <-leave:
			leave, g.leaving = nil, true
			g.callSpare()
		case <-stop:
			stop, g.stopping = nil, true
			g.worker.send(message{Kind: kindStop})
		case r := <-g.control.requests:
			if r.kind == kindSpare {
				g.acceptSpare(r.link)
			} else if err := g.answer(ctx, r); err != nil {
				return err
			}
		case m, ok := <-g.worker.received:
			if ok {
				g.heard(m)
			} else if ended, err := g.workerExited(ctx); ended {
				return err
			}
		}
	}
	return nil
}

// heard handles a message from the current worker.
func (g *guard) heard(m message) {
	defer m.discard()
	switch w := g.worker; m.Kind {
	case kindMounted:
		if g.conn != nil || len(m.fds) != 2 {
			return
		}
		conn, err := g.cfg.Hold(m.fds[0])
		g.conn, g.state, m.fds = conn, m.fds[1], nil
		if err != nil {
			g.conn, w.failure = nil, err.Error()
			w.send(message{Kind: kindStop})
			return
		}
		g.runJobs(w)
	case kindServing:
		g.served(w, m)
	case kindEnding:
		g.abort()
	case kindFailed:
		if m.Pause == 0 {
			w.failure = m.Text
		}
	}
}

// served records that a worker has sent kindServing.
func (g *guard) served(w *process, m message) {
	w.servingAt = time.Now()
	if w.binary != g.binary {
		g.binary.file.Close()
		g.binary = w.binary
	}
	if ready := g.cfg.Ready; ready != nil {
		g.cfg.Ready = nil
		ready(m.Text)
	}
}

func (g *guard) runJobs(w *process) {
	g.conn.RunJobs(w.jobs)
	w.jobs = nil
}

// start gives the connection to a worker. The previous one must have exited.
func (g *guard) start(w *process) {
	g.runJobs(w)
	w.send(message{Kind: kindStart, fds: []int{g.conn.Device()}})
}

// A worker has proved healthy if it has served for healthyAfter, or until a SIGKILL. The guard
// replaces such a worker at once. It waits longer and longer before it replaces others, because a
// lack of memory or descriptors may pass, and gives up when it has waited for recoveryTimeout.
const (
	healthyAfter    = 10 * time.Second
	firstDelay      = 50 * time.Millisecond
	maxDelay        = 4 * time.Second
	recoveryTimeout = 2 * time.Minute
)

// workerExited replaces a worker that has died. ended means that the mount is over instead.
func (g *guard) workerExited(ctx context.Context) (ended bool, err error) {
	w := g.worker
	<-w.exited
	w.discard()
	switch status := w.cmd.ProcessState; {
	case g.conn != nil && g.aborted == nil && !g.stopping && g.cfg.Ready == nil:
		// The next worker starts first, because the log may block.
		defer g.cfg.Logger.Warn("the mount's worker has died", "pid", w.cmd.Process.Pid, "status", status.String(), "error", w.failure)
	case w.failure != "":
		return true, errors.New(w.failure)
	case !status.Success():
		return true, fmt.Errorf("the mount's worker exited (%v)", status)
	default:
		return true, nil
	}
	healthy := !w.servingAt.IsZero() && (w.killed() || time.Since(w.servingAt) >= healthyAfter)
	if !healthy {
		err = errors.New(cmp.Or(w.failure, w.cmd.ProcessState.String()))
	}
	err = g.recover(ctx, err)
	return err != nil, err
}

// recover starts the binary that has served last, in place of a worker that has exited. failed is
// that worker's error, or nil if it was healthy.
func (g *guard) recover(ctx context.Context, failed error) error {
	if failed == nil {
		g.delayed = 0
	}
	for {
		if failed != nil {
			if g.delayed >= recoveryTimeout || ctx.Err() != nil {
				return fmt.Errorf("the mount has ended, because its workers keep failing (the last: %w); mount it again", failed)
			}
			delay := min(g.delayed+firstDelay, maxDelay)
			g.delayed += delay
			select {
			case <-g.cfg.after(delay):
			case <-ctx.Done(): // One more worker gets the chance to unmount.
			}
		}
		if g.worker, failed = g.spawn(g.binary, Recovery); failed == nil {
			g.start(g.worker)
			return nil
		}
	}
}
