package daemon

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
)

// gcHeadroom is how much a chunkserver's heap may grow between collections, unless half of the live
// heap is more.
const gcHeadroom = 512 * dfs.MiB

// adaptGCPercent is raiseGCPercent for a chunkserver, whose live heap grows with its replicas. It
// lowers the percentage as the heap grows, until ctx ends. A chunkserver has no fixed memory limit,
// because with enough replicas that would make the collector run constantly.
func adaptGCPercent(ctx context.Context, env *cli.Env) {
	if env.Getenv("GOGC") != "" {
		return
	}
	percent := gcPercent(0)
	debug.SetGCPercent(percent)
	go func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			if metrics.Read(live); live[0].Value.Kind() != metrics.KindUint64 {
				return
			}
			if next := gcPercent(int64(live[0].Value.Uint64())); next != percent { // a change stops the world
				percent = next
				debug.SetGCPercent(percent)
			}
		}
	}()
}

// gcPercent returns a chunkserver's GOGC for a live heap of the given bytes.
func gcPercent(live int64) int { return int(min(300, max(50, 100*gcHeadroom/max(1, live)))) }
