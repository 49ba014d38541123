// Package nss runs the programs through which a static binary reaches the name services of
// nsswitch.conf, whose libraries it cannot load.
package nss

import (
	"context"
	"errors"
	"io/fs"
	"os/exec"
	"time"
)

// timeout bounds one run, which may wait for a server.
const timeout = 5 * time.Second

// Run returns the output of getent or id, which is "" if the entry or the program does not exist.
// After an error, such as a timeout, the answer is unknown.
func Run(program string, args ...string) (string, error) {
	if _, err := exec.LookPath(program); err != nil { // a mount helper may have no PATH
		program = "/usr/bin/" + program
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second // a child of the program may hold the pipe
	out, err := cmd.Output()
	const notFound = 2 // an exit status of getent
	if errors.Is(err, fs.ErrNotExist) || cmd.ProcessState.ExitCode() == notFound {
		return "", nil
	}
	return string(out), err
}
