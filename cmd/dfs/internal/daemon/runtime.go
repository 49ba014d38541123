package daemon

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// This file tunes the Go runtime for long-lived processes. The variables GOMEMLIMIT, GOGC and
// GOMAXPROCS take precedence.

// limitMemory sets the heap size above which the collector works harder, and adjusts it until ctx
// ends. The limit is soft: a process that needs more takes more.
func limitMemory(ctx context.Context, env *cli.Env, limit conf.Size) {
	if limit <= 0 || env.Getenv("GOMEMLIMIT") != "" {
		return
	}
	debug.SetMemoryLimit(int64(limit))
	go func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for {
			select {
			case <-tick.C:
				if metrics.Read(live); live[0].Value.Kind() == metrics.KindUint64 {
					debug.SetMemoryLimit(heapLimit(int64(limit), int64(live[0].Value.Uint64())))
				}
			case <-ctx.Done():
				return
			}
		}
	}()
}

// heapLimit raises the limit to leave headroom above the live heap, up to 1.5 times limit. With a
// live heap near the limit, the collector would run constantly and take half of the CPUs.
func heapLimit(limit, live int64) int64 { return min(max(limit, live+live/2), limit+limit/2) }

// raiseGCPercent lets the heap grow to four times the live heap, instead of twice, between
// collections. The live heap is small, and collecting after every few megabytes of messages took a
// tenth of the CPU time.
func raiseGCPercent(env *cli.Env) {
	if env.Getenv("GOGC") == "" {
		debug.SetGCPercent(300)
	}
}

// idleMemory is the heap size that an idle process may keep.
const idleMemory = 32 * dfs.MiB

// releaseMemoryWhenIdle returns memory to the operating system while idle reports true, until ctx
// ends. Without allocations, the runtime takes many minutes to do so.
func releaseMemoryWhenIdle(ctx context.Context, idle func() bool) {
	tick := time.NewTicker(10 * time.Second)
	defer tick.Stop()
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}}
	for wasIdle := false; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		isIdle := idle()
		if metrics.Read(heap); wasIdle && isIdle && heap[0].Value.Uint64()+heap[1].Value.Uint64() > idleMemory {
			runtime.GC() // a sync.Pool frees its items only at the second collection
			debug.FreeOSMemory()
		}
		wasIdle = isIdle
	}
}

// mountMemory is the heap size above which a mount collects garbage more often.
const mountMemory = 256 * dfs.MiB

// TuneMountRuntime limits a mount's memory, and leaves half of the CPUs to the programs that use
// it. With few CPUs this also makes the mount more efficient, because idle threads do not wake one
// another.
func TuneMountRuntime(ctx context.Context, env *cli.Env) {
	FitRuntime(ctx, env, mountMemory)
	raiseGCPercent(env)
	if env.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	}
}

// raiseMaxProcs gives a master on a small machine a GOMAXPROCS above its CPU count. During Badger's
// compactions several threads block in msync and page faults, where the scheduler counts them as
// running. Each then blocked other goroutines for up to 10 ms, and calls took a second.
func raiseMaxProcs(env *cli.Env) {
	if env.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(4, runtime.GOMAXPROCS(0)))
	}
}

// relaxTimers lets a master's timers fire a millisecond late. Go's monitor thread otherwise wakes
// about ten times during each commit. This needs CAP_SYS_NICE, so the systemd unit does the same.
func relaxTimers() {
	threads, _ := os.ReadDir("/proc/self/task") // Later threads inherit the setting.
	for _, thread := range threads {
		_ = os.WriteFile("/proc/"+thread.Name()+"/timerslack_ns", []byte("1000000"), 0)
	}
}
