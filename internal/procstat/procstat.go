// Package procstat reads the state of a process or a thread from /proc.
package procstat

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// A Stat has the fields of a stat file that follow the program's name. Its methods report false or
// 0 for a field that is missing, so they also work on the result of a failed Read.
type Stat []string

// These are the numbers of the fields in proc_pid_stat(5).
const (
	state    = 3
	parent   = 4
	flags    = 9
	threads  = 20
	start    = 22
	stack    = 28
	pending  = 31
	exitCode = 52
)

// Read reads the stat file of a process.
func Read(pid int) (Stat, error) { return ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) }

// ReadFile reads the stat file at a path.
func ReadFile(path string) (Stat, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	// The name stands in parentheses, and may itself contain spaces and parentheses.
	s := Stat(strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:])))
	if s.field(start) == "" {
		return nil, fmt.Errorf("%s has too few fields", path)
	}
	return s, nil
}

// Parent returns the PID of the parent process, or 0 if that is in another namespace.
func (s Stat) Parent() int { return int(s.number(parent)) }

// Forked reports whether the process has not called exec since it was forked.
func (s Stat) Forked() bool {
	const forkedWithoutExec = 0x40
	return s.number(flags)&forkedWithoutExec != 0
}

// Kernel reports whether the process is a thread of the kernel.
func (s Stat) Kernel() bool {
	const kernelThread = 0x200000
	return s.number(flags)&kernelThread != 0
}

// Stack returns the address of the stack, which exec chooses at random and fork keeps. It is 0 if
// the caller may not trace the process.
func (s Stat) Stack() uint64 { return s.number(stack) }

// Start returns when the process started, in clock ticks since the machine's boot.
func (s Stat) Start() uint64 { return s.number(start) }

// Dying reports whether the thread has exited or has a SIGKILL pending.
func (s Stat) Dying() bool {
	return s.field(state) == "Z" || s.number(pending)&(1<<(syscall.SIGKILL-1)) != 0
}

// ExitingOnSignal reports whether the process is exiting because of a signal. The signal is no
// longer pending while the process closes its files.
func (s Stat) ExitingOnSignal() bool {
	const exiting, signal = 0x4, 0x7f
	return s.number(flags)&exiting != 0 && s.number(exitCode)&signal != 0
}

// Ended reports whether all threads of the process have exited. Until then, even a zombie holds its
// ports.
func (s Stat) Ended() bool {
	return (s.field(state) == "Z" || s.field(state) == "X") && s.number(threads) <= 1
}

func (s Stat) field(n int) string {
	if n-state >= len(s) {
		return ""
	}
	return s[n-state]
}

func (s Stat) number(n int) uint64 {
	value, _ := strconv.ParseUint(s.field(n), 10, 64)
	return value
}

// Blocked reports whether the thread sleeps uninterruptibly, as it does for the lock of a page.
func (s Stat) Blocked() bool { return len(s) > 0 && s[0] == "D" }
