package chunkio

import "dfs/internal/dfs"

// Stalled reports whether a read or a write is being retried, or a chunkserver in use is silent.
func (x *IO) Stalled() bool {
	if x.retrying.Load() > 0 {
		return true
	}
	var awaited []dfs.ServerID
	x.mu.Lock()
	for id, s := range x.servers {
		if s.asked.Load() > 0 {
			awaited = append(awaited, id)
		}
	}
	for to := range x.streams {
		awaited = append(awaited, to.server)
	}
	x.mu.Unlock()
	stalled := false
	for _, id := range awaited { // The first call for each server only starts its pings.
		stalled = x.detector.Stopped(id) || stalled
	}
	return stalled
}
