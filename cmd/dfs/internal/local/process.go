package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"dfs/internal/procstat"
)

// processID identifies a process uniquely. The kernel reuses pids, but never with the same start
// time in the same boot.
type processID struct {
	Pid   int    `json:"pid"`
	Start uint64 `json:"start_ticks"` // since boot
	Boot  string `json:"boot_id"`
}

// Identify looks a running process up.
func Identify(pid int) (processID, error) {
	stat, err := procstat.Read(pid)
	if err != nil {
		return processID{}, err
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return processID{}, err
	}
	return processID{Pid: pid, Start: stat.Start(), Boot: strings.TrimSpace(string(boot))}, nil
}

// Alive reports whether the process is still this one and running; a zombie is not.
func (p processID) Alive() bool {
	if p.Pid <= 0 {
		return false
	}
	now, err := Identify(p.Pid)
	if err != nil || now != p {
		return false
	}
	stat, err := procstat.Read(p.Pid)
	return err == nil && !stat.Ended()
}

// ErrNoProcess means that the process is gone. A process that has reused its pid gets no signal.
var ErrNoProcess = errors.New("the process is not running")

// Signal sends a signal to exactly this process. It takes the handle first and checks the identity
// afterwards, so that a reused pid cannot receive the signal.
func (p processID) Signal(sig syscall.Signal) error {
	if p.Pid <= 0 {
		return ErrNoProcess
	}
	handle, err := os.FindProcess(p.Pid)
	if err != nil {
		return ErrNoProcess
	}
	defer handle.Release() // only releases the handle
	if !p.Alive() {
		return ErrNoProcess
	}
	err = handle.Signal(sig)
	if errors.Is(err, os.ErrProcessDone) {
		return ErrNoProcess
	}
	return err
}

// exitPoll is waitGone's polling interval. The process is usually not a child of this one, so
// wait(2) cannot be used.
const exitPoll = 10 * time.Millisecond

// waitGone waits until the process has exited, and returns an error if ctx ends first.
func (p processID) waitGone(ctx context.Context) error {
	tick := time.NewTicker(exitPoll)
	defer tick.Stop()
	for p.Alive() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
	return nil
}

// stop sends SIGTERM, and SIGKILL if the process still runs after the timeout. forced reports that
// SIGKILL was needed.
func (p processID) stop(ctx context.Context, timeout time.Duration) (forced bool, err error) {
	err = p.Signal(syscall.SIGTERM)
	if errors.Is(err, ErrNoProcess) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	gentle, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if p.waitGone(gentle) == nil {
		return false, nil
	}
	if err := p.Kill(context.WithoutCancel(ctx)); err != nil {
		return true, err
	}
	return true, ctx.Err()
}

// Children returns the process's children, or none if the kernel does not list them.
func (p processID) Children() (children []processID) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", p.Pid)) // The pattern is valid.
	for _, list := range lists {
		text, _ := os.ReadFile(list) // The thread may have exited.
		for field := range strings.FieldsSeq(string(text)) {
			pid, _ := strconv.Atoi(field)
			if child, err := Identify(pid); err == nil {
				children = append(children, child)
			}
		}
	}
	if !p.Alive() { // Another process may have its pid.
		return nil
	}
	return children
}

// Kill ends the process and its children with SIGKILL, and waits until they are gone. The child of
// a mount is its worker. It comes second, because the guard would replace it, and may need its
// answers in order to exit.
func (p processID) Kill(ctx context.Context) error {
	children := p.Children()
	err := p.killAlone(ctx)
	for _, child := range children {
		err = errors.Join(err, child.killAlone(ctx))
	}
	return err
}

func (p processID) killAlone(ctx context.Context) error {
	err := p.Signal(syscall.SIGKILL)
	if errors.Is(err, ErrNoProcess) {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return p.waitGone(ctx)
}

// tailOf returns the last lines of a file, for messages.
func tailOf(path string, lines int) string {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "(no log)"
	}
	if err != nil {
		return "(" + err.Error() + ")"
	}
	all := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
