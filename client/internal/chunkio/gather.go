package chunkio

import (
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Small write-back mutations are batched, because a batch costs the chain little more than a single
// mutation. The first one after a pause is sent at once. Those that follow are held back until
// gatherFor has passed, dfs.MaxBatchedMutations are queued, or a caller waits for one of them.

const gatherFor = 10 * time.Millisecond

// gatherLocked decides whether to send the queue now, after s was appended to it.
func (st *stream) gatherLocked(s *sending) {
	since := time.Since(st.drainedAt)
	switch {
	case st.sendNow:
	case !s.gather, s.data.Len() > dfs.MaxBatchedPayload, since >= gatherFor, len(st.queue) >= dfs.MaxBatchedMutations:
		st.sendNow = true
	case len(st.queue) == 1:
		time.AfterFunc(gatherFor-since, st.hurry)
	}
}

// batchLenLocked returns how many queued mutations go into the next frame, at least one.
func (st *stream) batchLenLocked() int {
	n := 0
	for st.batching && n < min(len(st.queue), dfs.MaxBatchedMutations) && st.queue[n].header.GetKind() == dfsv1.MutationKind_WRITE &&
		st.queue[n].data.Len() <= dfs.MaxBatchedPayload {
		n++
	}
	return max(1, n)
}

// hurry sends the queue without waiting for the batch to fill.
func (st *stream) hurry() {
	st.mu.Lock()
	kept := !st.sendNow && len(st.queue) > 0
	st.sendNow = st.sendNow || kept
	st.mu.Unlock()
	if kept {
		st.wakeUp()
	}
}
