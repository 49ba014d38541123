// Package nss runs the programs through which a static binary reaches the name services of
// nsswitch.conf, whose libraries it cannot load.
package nss

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// timeout bounds one run, which may wait for a server.
const timeout = 5 * time.Second

// Run returns the output of getent or id, which is "" if the entry or the program does not exist.
// After an error, such as a timeout, the answer is unknown.
func Run(program string, args ...string) (string, error) {
	// A mount helper may have no PATH, and a mount would wait for itself if its PATH led into it.
	if _, err := os.Stat("/usr/bin/" + program); err == nil {
		program = "/usr/bin/" + program
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second // a child of the program may hold the pipe
	out, err := cmd.Output()
	notFound := 2 // an exit status
	if filepath.Base(program) == "id" && slices.Contains(args, "-u") {
		notFound = 1
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, exec.ErrNotFound) || cmd.ProcessState.ExitCode() == notFound {
		return "", nil
	}
	return string(out), err
}
