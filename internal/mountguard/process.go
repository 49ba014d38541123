package mountguard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/fdpass"
)

// WorkerName is the name of a worker in lists of processes.
const WorkerName = "dfs-worker"

// workerVariable is set in the environment of a worker. Unlike the program's name, it survives a
// script that wraps the binary.
const workerVariable = "DFS_MOUNT_WORKER"

// The descriptors that a worker is started with.
const (
	workerLink   = 3
	workerBinary = 4
)

// binary is a program that stays executable after an upgrade has replaced or removed its file.
type binary struct {
	file *os.File
	path string
}

func openBinary(open, path string) (*binary, error) {
	file, err := os.OpenFile(open, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	return &binary{file, path}, nil
}

// installedPath returns the path at which an upgrade puts the next release: the one by which this
// process was started. It may be a symbolic link, which the upgrade may change.
func installedPath() (string, error) {
	if path, err := exec.LookPath(os.Args[0]); err == nil {
		found, err1 := os.Stat(path)
		running, err2 := os.Stat("/proc/self/exe")
		if err1 == nil && err2 == nil && os.SameFile(found, running) {
			return filepath.Abs(path)
		}
	}
	return os.Executable()
}

// process is the guard's side of a worker.
type process struct {
	*link
	binary *binary
	cmd    *exec.Cmd
	jobs   *os.File      // the guard's end of the socket for jobs; nil once the Connection has it
	exited chan struct{} // closed when cmd.ProcessState is set

	servingAt time.Time // when it sent kindServing; zero until then
	pauses    int       // the Pause of the last kindPause
	failure   string    // the Text of its last kindFailed that answered no pause
}

// spawn starts a worker, and sends it kindHello.
func (g *guard) spawn(b *binary, role Role) (*process, error) {
	ours, theirs, err := fdpass.SocketPair(fdpass.Packets)
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	l, err := linkOn(ours)
	if err != nil {
		return nil, err
	}
	jobs, theirJobs, err := fdpass.SocketPair(fdpass.Packets)
	if err != nil {
		l.close()
		return nil, err
	}
	defer theirJobs.Close()
	// The worker gets a session of its own, so that signals from a terminal reach it only through
	// the guard. With KeepGroup, Worker.Serving creates that session.
	cmd := &exec.Cmd{
		Path: fmt.Sprintf("/proc/self/fd/%d", workerBinary), Args: append([]string{WorkerName}, g.cfg.WorkerArgs...),
		Env: append(os.Environ(), workerVariable+"=1"), ExtraFiles: []*os.File{theirs, b.file}, Stderr: g.cfg.Stderr,
		SysProcAttr: &syscall.SysProcAttr{Setsid: role != First || !g.cfg.KeepGroup}, WaitDelay: time.Second,
	}
	if err := cmd.Start(); err != nil {
		l.close()
		jobs.Close()
		if cause, ok := errors.AsType[*os.PathError](err); ok {
			err = cause.Err // its path is that of the descriptor
		}
		return nil, fmt.Errorf("cannot run %s: %w", b.path, err)
	}
	p := &process{link: l, binary: b, cmd: cmd, jobs: jobs, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		_ = cmd.Wait()         // ProcessState has the result.
		_ = l.conn.CloseRead() // A child of the worker may still have the other end.
	}()
	hello := message{Kind: kindHello, Role: role, Settings: g.settings, Guard: g.control.address, Paired: g.cfg.Leave != nil, fds: []int{int(theirJobs.Fd())}}
	if role != First {
		hello.fds = append(hello.fds, g.state)
	}
	p.send(hello)
	return p, nil
}

// errLate means that a process has not answered in time.
var errLate = errors.New("it did not respond in time")

// await waits for a message of one kind. It fails if the worker reports a failure or exits.
func (p *process) await(ctx context.Context, want kind, late <-chan time.Time) (message, error) {
	m, err := p.link.await(ctx, want, late)
	if errors.Is(err, errGone) {
		select { // A worker closes its link just before it exits.
		case <-p.exited:
		case <-time.After(answerTimeout):
			p.kill()
		}
		err = fmt.Errorf("it exited (%v)", p.cmd.ProcessState)
	}
	return m, err
}

var (
	errGone   = errors.New("its process has ended")
	errEnding = errors.New("the file system is being unmounted")
)

// await waits for a message of one kind, and returns a kindFailed as an error. late may be nil.
func (l *link) await(ctx context.Context, want kind, late <-chan time.Time) (message, error) {
	for {
		select {
		case m, ok := <-l.received:
			if m.Kind == want {
				return m, nil
			}
			m.discard()
			switch {
			case !ok:
				return m, errGone
			case m.Kind == kindFailed:
				return m, errors.New(m.Text)
			case m.Kind == kindEnding:
				return m, errEnding
			}
		case <-late:
			return message{}, errLate
		case <-ctx.Done():
			return message{}, context.Cause(ctx)
		}
	}
}

// kill ends the worker, if it still runs, and waits for its exit.
func (p *process) kill() {
	_ = p.cmd.Process.Kill() // It may have exited already.
	<-p.exited
}

// discard kills a worker and frees what the guard has of it, except its binary.
func (p *process) discard() {
	p.kill()
	p.close()
	if p.jobs != nil {
		p.jobs.Close()
	}
}

// killed reports whether SIGKILL has ended a worker that has exited.
func (p *process) killed() bool {
	status, _ := p.cmd.ProcessState.Sys().(syscall.WaitStatus)
	return status.Signaled() && status.Signal() == syscall.SIGKILL
}
