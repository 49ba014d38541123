// Package proc reads from /proc what a FUSE request does not say about its process. It has no locks
// or goroutines, and is part of the implementation of fusefs.
//
// A request identifies its process (strictly, its thread), but not the supplementary groups or
// pending signals. The mount reads both from /proc. It caches nothing, so setgroups(2) takes effect
// with the next call.
//
// Some processes are invisible there. The kernel reports PID 0 for a process outside the mount's
// pid namespace, which for a mount in a container means all other processes, and /proc may hide
// other users' processes. The mount assumes nothing about these. It treats them as alive, and so
// never aborts their calls. It infers their groups from what the kernel, which checks permissions
// first (default_permissions), has allowed them to do.
package proc

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"dfs/internal/procstat"
)

// Processes inspects the processes that use the mount.
type Processes struct {
	hidden bool    // /proc belongs to another pid namespace than the PIDs in requests
	census *census // may be nil if hidden
}

// New checks whether /proc belongs to this process's pid namespace, to which the PIDs in
// requests refer.
func New() Processes {
	self, err := os.Readlink("/proc/self")
	return Processes{hidden: err != nil || self != strconv.Itoa(os.Getpid()), census: new(census)}
}

// Elsewhere returns the Processes of a mount that was made in another pid namespace. The PIDs in
// its requests go on referring to that one.
func Elsewhere() Processes { return Processes{hidden: true} }

// Namespace identifies this process's pid namespace, or returns 0.
func Namespace() uint64 {
	var st syscall.Stat_t
	_ = syscall.Stat("/proc/self/ns/pid", &st) // Without /proc, all processes are invisible anyway.
	return st.Ino
}

// hostNamespace is the target of /proc/self/ns/pid in the initial pid namespace (PROC_PID_INIT_INO
// in linux/proc_ns.h).
const hostNamespace = "pid:[4026531836]"

// WhyInvisible says why some processes that use the mount may be invisible, or returns "" if all
// are visible.
func (p Processes) WhyInvisible() string {
	namespace, err := os.Readlink("/proc/self/ns/pid")
	_, first := p.status(1, "Groups:")
	switch {
	case p.hidden:
		return "/proc belongs to another pid namespace"
	case err != nil || namespace != hostNamespace:
		return "the mount runs in its own pid namespace; in a container, use the host's (hostPID: true in Kubernetes, --pid=host in Docker)"
	case !first:
		return "/proc hides other users' processes (hidepid)"
	}
	return ""
}

// Groups returns the supplementary groups of a process; seen is false when they are not known.
func (p Processes) Groups(pid uint32) (groups []uint32, seen bool) {
	lines, ok := p.status(pid, "Groups:")
	if !ok {
		return nil, false
	}
	for s := range strings.FieldsSeq(lines[0]) {
		if n, err := strconv.ParseUint(s, 10, 32); err == nil {
			groups = append(groups, uint32(n))
		}
	}
	return groups, true
}

// IsRoot reports whether a process is visible, and accesses files as root.
func (p Processes) IsRoot(pid uint32) bool {
	lines, ok := p.status(pid, "Uid:")
	return ok && strings.HasSuffix(strings.TrimSpace(lines[0]), "\t0") // The fsuid comes last.
}

// IsSystemd reports whether a process is the system's service manager. In a container, the first
// process is usually an ordinary program.
func (p Processes) IsSystemd(pid uint32) bool {
	if pid != 1 || p.hidden {
		return false
	}
	name, _ := readFile("/proc/1/comm", nil) // It may be invisible.
	return string(name) == "systemd\n"
}

// MayRename reports whether a requesting thread is, or might be, in rename(2) or a variant of it.
func (p Processes) MayRename(pid uint32) bool {
	renames, known := p.Renames(pid)
	return renames || !known
}

// Renames is like MayRename, but distinguishes "yes" from "unknown".
func (p Processes) Renames(pid uint32) (yes, known bool) {
	// The system call numbers of rename, renameat and renameat2, where the architecture has them.
	renames := map[string][]string{"amd64": {"82", "264", "316"}, "arm64": {"38", "276"}}[runtime.GOARCH]
	if pid == 0 || p.hidden || renames == nil {
		return false, false
	}
	for range 1000 {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", pid))
		if number, _, _ := strings.Cut(strings.TrimSpace(string(text)), " "); number != "running" {
			return slices.Contains(renames, number), err == nil && number != "-1"
		}
		<-time.After(time.Millisecond) // the thread has not yet blocked on the reply
	}
	return false, false
}

// Signals as bits of the masks in /proc.
const (
	sigkill = 1 << (syscall.SIGKILL - 1)
	// cores are the signals whose default action terminates a process with a core dump. The kernel
	// turns all other fatal signals into SIGKILL.
	cores = 1<<(syscall.SIGQUIT-1) | 1<<(syscall.SIGILL-1) | 1<<(syscall.SIGTRAP-1) | 1<<(syscall.SIGABRT-1) | 1<<(syscall.SIGBUS-1) |
		1<<(syscall.SIGFPE-1) | 1<<(syscall.SIGSEGV-1) | 1<<(syscall.SIGSYS-1) | 1<<(syscall.SIGXCPU-1) | 1<<(syscall.SIGXFSZ-1)
)

// Dying reports whether a process has a fatal signal pending, or is exiting because of one.
func (p Processes) Dying(pid uint32) bool {
	lines, ok := p.status(pid, "SigPnd:", "ShdPnd:", "SigBlk:", "SigIgn:", "SigCgt:")
	if !ok {
		return false
	}
	var masks [5]uint64
	for i, s := range lines {
		masks[i], _ = strconv.ParseUint(strings.TrimSpace(s), 16, 64) // 0 if missing
	}
	pending, handled := masks[0]|masks[1], masks[2]|masks[3]|masks[4]
	if pending&(sigkill|cores&^handled) != 0 {
		return true
	}
	stat, _ := procstat.Read(int(pid))
	return stat.ExitingOnSignal()
}

// Ending reports whether a thread is known to have ended, or to be dying.
func (p Processes) Ending(pid uint32) bool {
	if pid == 0 || p.hidden {
		return false
	}
	// /proc may hide the threads of other users, whereas kill(2) then denies permission.
	if err := syscall.Kill(int(pid), 0); err != nil && !errors.Is(err, os.ErrPermission) {
		return true
	}
	stat, _ := procstat.Read(int(pid))
	return stat.Dying() || p.Dying(pid)
}

// Runnable reports whether a thread is known to run or to wait for a processor.
func (p Processes) Runnable(pid uint32) bool {
	state, ok := p.status(pid, "State:")
	return ok && strings.HasPrefix(strings.TrimSpace(state[0]), "R")
}

// status returns the text after each label in /proc/<pid>/status, or "" for a missing label. ok is
// false if the process is invisible.
func (p Processes) status(pid uint32, labels ...string) (found []string, ok bool) {
	if pid == 0 || p.hidden {
		return nil, false
	}
	var buf [4096]byte
	text, err := readFile("/proc/"+strconv.FormatUint(uint64(pid), 10)+"/status", buf[:0])
	if err != nil {
		return nil, false
	}
	found = make([]string, len(labels))
	for i, label := range labels {
		// The first line has the program's name, in which the kernel escapes newlines.
		if _, rest, is := bytes.Cut(text, []byte("\n"+label)); is {
			line, _, _ := bytes.Cut(rest, []byte("\n"))
			found[i], ok = string(line), true
		}
	}
	return found, ok
}

// readFile appends a file of /proc to buf. Most requests of users other than root need one, and
// package os would more than double the system calls.
func readFile(name string, buf []byte) ([]byte, error) {
	fd, err := syscall.Open(name, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer syscall.Close(fd)
	for {
		buf = slices.Grow(buf, 1)
		n, err := syscall.Read(fd, buf[len(buf):cap(buf)])
		if n <= 0 {
			return buf, err
		}
		buf = buf[:len(buf)+n]
	}
}
