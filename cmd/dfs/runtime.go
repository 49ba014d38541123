package main

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// How the long-lived processes set Go's runtime up. Its own variables, GOMEMLIMIT, GOGC and
// GOMAXPROCS, go before all of this.

// limitMemory sets the heap size above which the collector works harder, until ctx ends. It is
// soft: a process that needs more takes more.
func limitMemory(ctx context.Context, env *environ, limit conf.Size) {
	if limit <= 0 || env.getenv("GOMEMLIMIT") != "" {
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

// heapLimit leaves room above what is in use, up to half as much as the limit again: close to it
// the collector would run all the time, and take half of the processors.
func heapLimit(limit, live int64) int64 { return min(max(limit, live+live/2), limit+limit/2) }

// raiseGCPercent lets the heap grow to four times what is in use, instead of twice, before garbage
// is collected. What is in use is little, and collecting it for every few megabytes of messages was
// a tenth of the work.
func raiseGCPercent(env *environ) {
	if env.getenv("GOGC") == "" {
		debug.SetGCPercent(300)
	}
}

// idleMemory is the heap that a process may keep from the system while it has nothing to do.
const idleMemory = 32 * dfs.MiB

// releaseMemoryWhenIdle gives memory back while idle says so, until ctx ends. The runtime by itself takes
// many minutes for that when nothing is allocated.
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
			runtime.GC() // pools let go at the second collection
			debug.FreeOSMemory()
		}
		wasIdle = isIdle
	}
}

// mountMemory is the heap size above which a mount collects garbage more often.
const mountMemory = 256 * dfs.MiB

// tuneMountRuntime makes a mount a light guest on the machine whose programs use it: half of the
// processors are theirs. On few processors it also does more with less, because threads that have
// nothing to do do not wake one another.
func tuneMountRuntime(ctx context.Context, env *environ) {
	limitMemory(ctx, env, mountMemory)
	raiseGCPercent(env)
	if env.getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	}
}

// raiseMaxProcs lets a master on a small machine run more of Go's threads than that has
// processors. When Badger merges tables, several of them wait for the disk in msync and page
// faults, where Go takes them for busy, and for up to 10 ms each nothing else would run: calls took
// a second.
func raiseMaxProcs(env *environ) {
	if env.getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(4, runtime.GOMAXPROCS(0)))
	}
}
