package mountguard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"dfs/internal/statefile"
)

// Role says why the guard has started a worker.
type Role string

// The roles of a worker.
const (
	// First mounts the file system, and calls Mounted.
	First Role = "first"
	// Standby checks that it could serve while another worker still does, and then calls AwaitTurn.
	Standby Role = "standby"
	// Recovery follows a worker that has already exited. Programs are waiting, so it calls
	// AwaitTurn even if it cannot reach the cluster.
	Recovery Role = "recovery"
)

// PauseFunc brings a worker to a state in which a kill loses nothing, and keeps it there until
// resume is called. After an error the worker serves as before.
type PauseFunc func(ctx context.Context) (resume func(), err error)

// Worker is a worker's link to its guard. Its methods are safe for concurrent use, except that
// AwaitTurn replaces State.
type Worker struct {
	Role     Role
	Settings []byte   // as in Config
	Guard    Address  // where Restart reaches the guard
	Jobs     *os.File // the other end of the socket of Connection.RunJobs
	// State is the state file. Only the First worker may change it before AwaitTurn has returned.
	State *statefile.File

	link     *link
	stop     context.CancelCauseFunc
	started  chan message  // receives kindStart
	orphaned chan struct{} // closed when the guard has gone
	pause    atomic.Pointer[PauseFunc]
	ending   sync.Once
}

// IsWorker reports whether a guard has started this process.
func IsWorker() bool { return os.Getenv(workerVariable) != "" }

// ErrOrphaned is the cause with which a worker's context ends when its guard has died.
var ErrOrphaned = errors.New("the mount's guard process has died")

// RunWorker runs serve in a process for which IsWorker is true. The context of serve also ends when
// the guard asks for that or dies. RunWorker reports the error of serve to the guard, and returns
// it.
func RunWorker(ctx context.Context, serve func(context.Context, *Worker) error) error {
	os.Unsetenv(workerVariable)
	unix.Close(workerBinary)
	surviveClosedLog()
	_ = os.WriteFile("/proc/self/comm", []byte(WorkerName), 0) // else ps shows the descriptor's number
	l, err := linkOn(os.NewFile(workerLink, "guard"))
	if err != nil {
		return fmt.Errorf("%s is set, but no guard has started this process: %w", workerVariable, err)
	}
	defer l.close()
	hello, err := l.await(ctx, kindHello, nil)
	if err != nil {
		return err
	}
	w := &Worker{Role: hello.Role, Settings: hello.Settings, Guard: hello.Guard, link: l, started: make(chan message, 1), orphaned: make(chan struct{})}
	if err = w.open(hello.fds); err == nil {
		ctx, w.stop = context.WithCancelCause(ctx)
		defer w.stop(nil)
		go w.obey(ctx, hello.Paired)
		err = serve(ctx, w)
	}
	if err != nil {
		l.send(failure(err))
	}
	return err
}

func (w *Worker) open(fds []int) (err error) {
	switch {
	case w.Role == First && len(fds) >= 1:
		w.State, err = statefile.Create()
	case len(fds) >= 2:
		w.State, err = statefile.Open(os.NewFile(uintptr(fds[1]), "state file"))
	default:
		return errors.New("the guard's first message came without its descriptors")
	}
	w.Jobs = os.NewFile(uintptr(fds[0]), "jobs")
	if err == nil && w.Role == First {
		err = w.lockState()
	}
	return err
}

// lockState makes sure that no other worker uses the state file. A Recovery worker waits for one
// whose guard has died. A Standby that finds one has come too late, because the old guard has given
// up on the takeover.
func (w *Worker) lockState() error {
	command := unix.F_SETLK
	if w.Role == Recovery {
		command = unix.F_SETLKW
	}
	if err := unix.FcntlFlock(w.State.Descriptor().Fd(), command, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return fmt.Errorf("another worker serves the mount (locking its state file: %w)", err)
	}
	return nil
}

// obey carries out the guard's orders until the guard has gone.
func (w *Worker) obey(ctx context.Context, paired bool) {
	endPause := func() {}
	for m := range w.link.received {
		switch m.Kind {
		case kindStart:
			w.started <- m
			continue
		case kindPause:
			endPause()
			endPause = w.beginPause(ctx, m.Pause)
		case kindResume:
			endPause()
		case kindStop:
			endPause()
			w.stop(nil)
		}
		m.discard()
	}
	select {
	case <-w.link.closed: // RunWorker is returning.
	default:
		if paired { // Closing the files would end the mount, which the spare can recover as it is.
			_ = unix.Kill(os.Getpid(), unix.SIGKILL) // It cannot fail.
		}
	}
	close(w.orphaned)
	w.stop(ErrOrphaned)
	endPause()
}

// beginPause pauses the worker in the background, and reports the result to the guard. end calls
// the pause off, and returns when the worker serves again.
//
// Once the guard has heard kindPaused, it may kill the worker at any moment, so only the guard ends
// a pause.
func (w *Worker) beginPause(ctx context.Context, number int) (end func()) {
	calledOff, callOff := context.WithCancel(context.WithoutCancel(ctx))
	over := make(chan struct{})
	go func() {
		defer close(over)
		bounded, cancel := context.WithTimeout(calledOff, PauseTimeout)
		defer cancel()
		resume, err := func() {}, errEnding
		if pause := w.pause.Load(); pause == nil {
			err = errors.New("the mount's worker is still starting; try again")
		} else if ctx.Err() == nil {
			resume, err = (*pause)(bounded)
		}
		switch {
		case err == nil:
			w.link.send(message{Kind: kindPaused, Pause: number})
			<-calledOff.Done()
			resume()
		case calledOff.Err() == nil:
			m := failure(err)
			m.Pause = number
			w.link.send(m)
		}
	}()
	return func() {
		callOff()
		<-over
	}
}

// OnPause sets the function that pauses the worker. It must precede Serving.
func (w *Worker) OnPause(pause PauseFunc) { w.pause.Store(&pause) }

// Mounted gives the guard the connection that the First worker has opened, and the state file.
func (w *Worker) Mounted(device int) {
	w.link.send(message{Kind: kindMounted, fds: []int{device, int(w.State.Descriptor().Fd())}})
}

// AwaitTurn waits until the previous worker has exited, and returns the descriptor of the
// connection. From then on State is complete, and belongs to this worker. Records from before the
// call become invalid.
func (w *Worker) AwaitTurn(ctx context.Context) (device int, err error) {
	var start message
	if w.Role == Standby {
		w.link.send(message{Kind: kindPrepared})
		select {
		case start = <-w.started:
		case <-ctx.Done():
			return -1, context.Cause(ctx)
		}
	} else {
		select { // The guard has sent it already, and a stop must unmount.
		case start = <-w.started:
		case <-w.orphaned:
			return -1, ErrOrphaned
		}
	}
	if device, err = onlyDescriptor(start); err != nil {
		return -1, err
	}
	if err = w.lockState(); err == nil {
		file := w.State.Descriptor()
		w.State.Unmap()
		w.State, err = statefile.Open(file)
	}
	if err != nil {
		unix.Close(device)
		return -1, err
	}
	return device, nil
}

// Serving reports that the worker answers requests. The notice is for the user, and may be empty.
func (w *Worker) Serving(version, notice string) {
	_, _ = unix.Setsid() // See Config.KeepGroup. It fails if this process already has its own session.
	w.link.send(message{Kind: kindServing, Text: notice, Worker: Serving{PID: os.Getpid(), Version: version}})
}

// Ending reports that the mount is ending, so that the guard does not replace this worker.
func (w *Worker) Ending() { w.ending.Do(func() { w.link.send(message{Kind: kindEnding}) }) }

// Orphaned returns a channel that is closed when the guard has died.
func (w *Worker) Orphaned() <-chan struct{} { return w.orphaned }
