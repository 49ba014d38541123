package proc

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

// shell is a script that prints a PID whenever it waits for a line of input. A read from its
// descriptor 3 waits for the end of the test.
type shell struct {
	*exec.Cmd
	t   *testing.T
	in  io.WriteCloser
	out *bufio.Reader
}

func startShell(t *testing.T, script string) shell {
	cmd := exec.Command("sh", "-c", script)
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	held, end, pipeErr := os.Pipe()
	cmd.ExtraFiles = []*os.File{held}
	if err := errors.Join(inErr, outErr, pipeErr, cmd.Start(), held.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { end.Close(); in.Close(); cmd.Wait() })
	return shell{cmd, t, in, bufio.NewReader(out)}
}

func (s shell) pid() (pid uint32) {
	s.t.Helper()
	if _, err := fmt.Fscanln(s.out, &pid); err != nil {
		s.t.Fatal(err)
	}
	return pid
}

func programOf(thread uint32) uint64 {
	id, _ := New().Program(thread)
	return id
}

// A fork belongs to its parent's program only until the parent calls exec. It would otherwise count
// as ended when an unrelated program ends.
func TestProgramOfAFork(t *testing.T) {
	// The long argument moves the stack even on a machine that does not choose its address at
	// random.
	s := startShell(t, `read -r line <&3 & echo $!; read -r line; exec sh -c 'echo $$; read -r line' "$(printf %9000s)"`)
	parent, fork := uint32(s.Process.Pid), s.pid()
	if programOf(parent) == programOf(uint32(os.Getpid())) {
		t.Error("a process that has called exec belongs to its parent's program")
	}
	if id, forked := New().Program(fork); id != programOf(parent) || !forked {
		t.Errorf("the fork has the program %#x (forked: %v), want %#x", id, forked, programOf(parent))
	}
	fmt.Fprintln(s.in)
	if programOf(s.pid()) == programOf(fork) {
		t.Error("the fork belongs to the program that has replaced its parent")
	}
}

func TestRunsUntilItsProcessEnds(t *testing.T) {
	s := startShell(t, `echo $$; read -r line`)
	program := programOf(s.pid())
	if !New().Runs(program) {
		t.Error("a running program counts as ended")
	}
	if New().Runs(program - 1<<(pidBits+markBits)) {
		t.Error("an earlier program with the same PID counts as running")
	}
	s.in.Close()
	var err error = unix.EINTR
	for errors.Is(err, unix.EINTR) {
		err = unix.Waitid(unix.P_PID, s.Process.Pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil)
	}
	if err != nil || New().Runs(program) {
		t.Errorf("a zombie counts as running: %v", err)
	}
	if s.Wait(); New().Runs(program) {
		t.Error("a program without a process counts as running")
	}
}

// The end of an invisible program must not be assumed, because that would end the errors for its
// lost writes.
func TestInvisibleProgramRuns(t *testing.T) {
	if !New().Runs(programOf(0)) {
		t.Error("a program outside the namespace counts as ended")
	}
	if !Elsewhere().Runs(programOf(uint32(os.Getpid())) + 1<<(pidBits+markBits)) {
		t.Error("a program counts as ended according to the /proc of another namespace")
	}
}
