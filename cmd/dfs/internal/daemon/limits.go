package daemon

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/async"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/platform"
	"dfs/internal/rpc"
)

// This file reads the limits of the process (docs/admin/sizing.md). In each function, root is the
// root of the file system, and the result 0 means that no limit is known.

// machineMemory returns the memory that this process may use.
func machineMemory(root fs.FS) conf.Size {
	limits := cgroupLimits(root, "memory", "memory.max", "memory.high", "memory.limit_in_bytes")
	return conf.Size(lowest(append(limits, numberAfter(root, "proc/meminfo", "MemTotal:")*dfs.KiB)))
}

// maxThreads returns the number of threads that this process may have, together with the others of
// its user or control group.
func maxThreads(root fs.FS) int {
	return int(lowest(append(cgroupLimits(root, "pids", "pids.max"), numberAfter(root, "proc/self/limits", "Max processes"))))
}

// lowest ignores what stands for no limit: 0, and the huge number of control groups of version 1.
func lowest(limits []int64) (least int64) {
	for _, n := range limits {
		if n > 0 && n < 1<<60 && (least == 0 || n < least) {
			least = n
		}
	}
	return least
}

// numberAfter returns the number that follows a label in a file. It returns 0 for a missing file,
// and for a word such as "max".
func numberAfter(root fs.FS, name, label string) (n int64) {
	text, _ := fs.ReadFile(root, name)
	_, rest, _ := strings.Cut(string(text), label)
	_, _ = fmt.Sscan(rest, &n)
	return n
}

// cgroupLimits reads some files of a controller, for the process's group and its ancestors. A
// container may see its own group at the mount point, whatever /proc/self/cgroup says.
func cgroupLimits(root fs.FS, controller string, files ...string) (limits []int64) {
	text, _ := fs.ReadFile(root, "proc/self/cgroup") // a missing file sets no limit
	for line := range strings.Lines(string(text)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		mount := "sys/fs/cgroup"
		if slices.Contains(strings.Split(controllers, ","), controller) {
			mount += "/" + controller
		} else if controllers != "" {
			continue
		}
		for dir := path.Join(mount, path.Join("/", group)); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			for _, file := range files {
				limits = append(limits, numberAfter(root, path.Join(dir, file), ""))
			}
		}
	}
	return limits
}

// limitShare is the part of the descriptors or threads that one use may take, as a divisor. It
// leaves enough for the three chunkservers and the master of `dfs mini`.
const limitShare = 8

// maxOpenLogs returns how many unused logs a chunkserver keeps open.
func maxOpenLogs() int { return min(store.DefaultMaxOpen, platform.MaxDescriptors()/limitShare) }

// callsPerDisk bounds the system calls that wait for each of a chunkserver's disks. Each takes a
// thread, and Go ends a process that cannot get another.
func callsPerDisk(threads, disks int) int {
	const mostInGo = 10_000 // see debug.SetMaxThreads
	return max(2, min(cmp.Or(threads, math.MaxInt)/limitShare, mostInGo/2)/max(1, disks))
}

// FitRuntime keeps Go's runtime within the limits of the process, until ctx ends. heap is the soft
// limit of the heap on a large machine, or 0 for none.
func FitRuntime(ctx context.Context, env *cli.Env, heap conf.Size) {
	memory := Memory()
	useHugePages(memory)
	limitMemory(ctx, env, fitHeap(heap, memory))
	limitProcs(env)
}

// fitHeap lowers a default limit of the heap to half of the memory.
func fitHeap(heap, machineBytes conf.Size) conf.Size {
	return conf.Size(lowest([]int64{int64(heap), int64(machineBytes / 2)}))
}

// limitProcs uses fewer CPUs if their threads would take too much of the limit.
func limitProcs(env *cli.Env) {
	if threads := maxThreads(os.DirFS("/")); threads > 0 && threads/limitShare < runtime.GOMAXPROCS(0) && env.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, threads/limitShare))
	}
}

// WatchDescriptors warns once a minute while the process is short of descriptors, until stop is
// called. Dials and accepts only try again then.
func WatchDescriptors(ctx context.Context, log hclog.Logger) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	go func() {
		for async.Sleep(ctx, 5*time.Second) == nil {
			if rpc.ShortOfDescriptors() {
				log.Warn("too many open files. Raise the limit with 'ulimit -n' or LimitNOFILE", "limit", platform.MaxDescriptors())
				_ = async.Sleep(ctx, time.Minute) // The loop sees the error.
			}
		}
	}()
	return stop
}

// Memory returns the bytes that this process may use, or 0 if that is unknown.
func Memory() conf.Size { return machineMemory(os.DirFS("/")) }
