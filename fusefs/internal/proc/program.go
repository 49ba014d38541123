package proc

import (
	"errors"
	"io/fs"
	"strconv"
	"strings"

	"dfs/internal/procstat"
)

// A program is a process that has called exec, together with its forks, such as a database with its
// workers. Its id has the start time of that process above its PID, so that no other gets the same.
const (
	pidBits = 22 // PID_MAX_LIMIT in linux/threads.h

	// UnknownProgram is the id for invisible processes. It counts as running.
	UnknownProgram = 1 << pidBits
)

// Program returns the id of a thread's program. forked says that the thread belongs to a fork,
// which becomes another program if it calls exec.
func (p Processes) Program(thread uint32) (id uint64, forked bool) {
	group, ok := p.status(thread, "Tgid:")
	if !ok {
		return UnknownProgram, false
	}
	pid, _ := strconv.Atoi(strings.TrimSpace(group[0])) // The next step fails for 0.
	stat, err := procstat.Read(pid)
	if err != nil {
		return UnknownProgram, false
	}
	forked = stat.Forked()
	for stat.Forked() && stat.Parent() > 1 {
		parent, err := procstat.Read(stat.Parent())
		if err != nil || parent.Stack() != stat.Stack() { // The parent has adopted a daemon, or called exec.
			break
		}
		pid, stat = stat.Parent(), parent
	}
	return stat.Start()<<pidBits | uint64(pid), forked
}

// Runs reports whether a program may still be running.
func (p Processes) Runs(program uint64) bool {
	if program == UnknownProgram || p.hidden {
		return true
	}
	stat, err := procstat.Read(int(program & (1<<pidBits - 1)))
	if err != nil { // A process that ends during the read gives another error, and the next call knows.
		return !errors.Is(err, fs.ErrNotExist)
	}
	return stat.Start() == program>>pidBits && !stat.Ended()
}

// DumpsCore reports whether a thread's process is writing its core dump.
func (p Processes) DumpsCore(thread uint32) bool {
	dumping, ok := p.status(thread, "CoreDumping:")
	return ok && strings.TrimSpace(dumping[0]) == "1"
}
