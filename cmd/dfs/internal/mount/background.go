package mount

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"dfs/cmd/dfs/internal/cli"
)

// readyVariable is the environment variable that gives a background mount the descriptor on which
// it reports whether mounting succeeded.
const readyVariable = "DFS_MOUNT_READY"

// spawn reruns this command line in a background process, and returns when that process reports
// that it serves.
func (m *Args) spawn(ctx context.Context, env *cli.Env) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	cmd := exec.Command(self, os.Args[1:]...) //nolint:noctx // it outlives this command
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), readyVariable+"=3")
	cmd.ExtraFiles = []*os.File{w}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: !m.isHelper}
	if err := cmd.Start(); err != nil {
		return errors.Join(err, w.Close())
	}
	if err := w.Close(); err != nil {
		return err
	}
	told := make(chan string, 1)
	go func() {
		b, _ := io.ReadAll(r) // a read error only shortens the text
		told <- string(b)
	}()
	select {
	case text := <-told:
		notice, serves := strings.CutPrefix(text, readyText)
		switch {
		case serves:
			cli.PrintWrapped(env.Err, "%s", notice)
			return nil
		case text == "":
			return fmt.Errorf("the background process exited before mounting: %w", cmd.Wait())
		}
		_ = cmd.Wait() // text holds the reason
		return errors.New(text)
	case <-ctx.Done():
		return errors.Join(context.Cause(ctx), cmd.Process.Signal(syscall.SIGTERM))
	}
}

// readyText begins the report of a background mount that serves. The rest is a notice for the user.
const readyText = "ready\n"

// serveDaemon is the background process.
func (m *Args) serveDaemon(ctx context.Context, env *cli.Env) error {
	fd, err := strconv.Atoi(env.Getenv(readyVariable))
	if err != nil {
		return fmt.Errorf("%s: %w", readyVariable, err)
	}
	tell := os.NewFile(uintptr(fd), "ready")
	syscall.CloseOnExec(fd)
	logTo, err := backgroundLog(m.logFile)
	if err != nil {
		fmt.Fprint(tell, cli.Sentence(err))
		return err
	}
	serving := false
	err = m.guard(ctx, env, logTo, func(notice string) {
		serving = true
		if m.isHelper {
			_, _ = syscall.Setsid() // It fails only for the leader of a process group.
		}
		fmt.Fprint(tell, readyText, notice)
		tell.Close() // the report is complete
	})
	if !serving && err != nil {
		fmt.Fprint(tell, cli.Sentence(err))
	}
	return err
}
