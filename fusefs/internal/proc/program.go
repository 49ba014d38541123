package proc

import (
	"errors"
	"io/fs"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"dfs/internal/procstat"
)

// A program is a process that has called exec, together with its forks, such as a database with its
// workers. They all have the stack at the address that exec has chosen at random. From the top, a
// program's id has the start time of its first process, the end of its PID, and a mark of that
// address.
const (
	pidBits  = 7 // enough to tell the processes of one clock tick apart
	markBits = 21

	// UnknownProgram is the id for invisible processes. It counts as running.
	UnknownProgram = math.MaxUint64
	// Kernel is the id for the kernel's own threads. It counts as running too.
	Kernel = math.MaxUint64 - 1
)

// idOf returns the id of the program whose first process this is. The mark is 0 if the mount may
// not see the stack.
func idOf(pid int, stat procstat.Stat) uint64 {
	const alignment = 16
	return (stat.Start()<<pidBits|uint64(pid)%(1<<pidBits))<<markBits | markOf(stat.Stack()/alignment)
}

func startOf(id uint64) uint64   { return id >> (pidBits + markBits) }
func processOf(id uint64) uint64 { return id >> markBits }
func markOf(id uint64) uint64    { return id % (1 << markBits) }

// forkedFrom returns the parent of a process if both belong to one program. Otherwise the process
// has called exec, its parent has, or another parent has adopted it.
func forkedFrom(stat procstat.Stat) (parent procstat.Stat, ok bool) {
	if !stat.Forked() {
		return nil, false
	}
	parent, err := procstat.Read(stat.Parent())
	return parent, err == nil && parent.Stack() == stat.Stack() && (stat.Stack() != 0 || stat.Parent() > 1)
}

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
	if stat.Kernel() {
		return Kernel, false
	}
	forked = stat.Forked()
	for parent, ok := forkedFrom(stat); ok; parent, ok = forkedFrom(stat) {
		pid, stat = stat.Parent(), parent
	}
	return idOf(pid, stat), forked
}

// A head is a process whose parent does not belong to its program.
type head struct {
	pid    int
	id     uint64
	orphan bool // It is a fork, such as a daemon, that has outlived its parent.
}

// readHead returns false if a process is no head, or has ended. An error means that it cannot tell.
func readHead(pid int) (h head, ok bool, err error) {
	stat, err := procstat.Read(pid)
	if err != nil { // A process that ends during the read gives another error than afterwards.
		stat, err = procstat.Read(pid)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return head{}, false, nil
	}
	if err != nil || stat.Ended() {
		return head{}, false, err
	}
	_, follows := forkedFrom(stat)
	return head{pid, idOf(pid, stat), stat.Forked()}, !follows, nil
}

// belongsTo also holds for a first process that has called exec again, because it keeps its files.
func (h head) belongsTo(program uint64) bool {
	return processOf(h.id) == processOf(program) || h.orphan && markOf(h.id) == markOf(program) && markOf(program) != 0
}

// census is the latest list of all heads. It spares most calls of Runs a walk through /proc.
type census struct {
	mu     sync.Mutex
	heads  []head // guarded by mu
	newest uint64 // guarded by mu: the latest start among them
}

// Runs reports whether a program may still be running.
func (p Processes) Runs(program uint64) bool {
	if program == UnknownProgram || program == Kernel || p.hidden {
		return true
	}
	c := p.census
	c.mu.Lock()
	defer c.mu.Unlock()
	belongs := func(h head) bool { return h.belongsTo(program) }
	if i := slices.IndexFunc(c.heads, belongs); i >= 0 {
		if h, ok, _ := readHead(c.heads[i].pid); ok && belongs(h) { // After an error, the walk decides.
			return true
		}
	} else if startOf(program) < c.newest { // It had ended before the walk.
		return false
	}
	return c.take() != nil || slices.ContainsFunc(c.heads, belongs)
}

// take walks through /proc. The caller holds mu.
func (c *census) take() error {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return err
	}
	var heads []head
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if h, ok, err := readHead(pid); err != nil {
			return err
		} else if ok {
			heads = append(heads, h)
		}
	}
	c.heads = heads
	for _, h := range heads {
		c.newest = max(c.newest, startOf(h.id))
	}
	return nil
}

// DumpsCore reports whether a thread's process is writing its core dump.
func (p Processes) DumpsCore(thread uint32) bool {
	dumping, ok := p.status(thread, "CoreDumping:")
	return ok && strings.TrimSpace(dumping[0]) == "1"
}
