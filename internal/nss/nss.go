// Package nss runs the programs through which a static binary reaches the name services of
// nsswitch.conf, whose libraries it cannot load.
package nss

import (
	"context"
	"os/exec"
	"time"
)

// timeout bounds one run, which may wait for a server.
const timeout = 5 * time.Second

// Run returns the output of getent or id, or "" if the program is missing, fails or takes too long.
func Run(program string, args ...string) string {
	if _, err := exec.LookPath(program); err != nil { // a mount helper may have no PATH
		program = "/usr/bin/" + program
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second // a child of the program may hold the pipe
	out, err := cmd.Output()
	if err != nil {
		return ""
	}
	return string(out)
}
