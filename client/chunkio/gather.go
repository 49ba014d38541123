package chunkio

import (
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Small mutations that nobody waits for leave together: a chunkserver, the replicas after it and
// the way back take many at a time for little more than one. The first after a pause leaves at
// once; those that follow soon are kept back until gatherFor has passed since, there are
// dfs.MaxTogether, or somebody waits for one of them.

const gatherFor = 10 * time.Millisecond

// gatherLocked decides whether the queue, to whose end s has just come, is to leave.
func (st *stream) gatherLocked(s *sending) {
	since := time.Since(st.drainedAt)
	switch {
	case st.sendNow:
	case !s.gather, s.data.Len() > dfs.SmallTogether, since >= gatherFor, len(st.queue) >= dfs.MaxTogether:
		st.sendNow = true
	case len(st.queue) == 1:
		time.AfterFunc(gatherFor-since, st.hurry)
	}
}

// batchLenLocked returns how many of the queue leave in one frame, at least one.
func (st *stream) batchLenLocked() int {
	n := 0
	for st.batching && n < min(len(st.queue), dfs.MaxTogether) && st.queue[n].header.GetKind() == dfsv1.MutationKind_WRITE && st.queue[n].data.Len() <= dfs.SmallTogether {
		n++
	}
	return max(1, n)
}

// hurry has what is queued leave now.
func (st *stream) hurry() {
	st.mu.Lock()
	kept := !st.sendNow && len(st.queue) > 0
	st.sendNow = st.sendNow || kept
	st.mu.Unlock()
	if kept {
		st.wakeUp()
	}
}
