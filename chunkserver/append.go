package chunkserver

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// An append goes to the end of the file, and where that is only the master knows: another client
// may have added a chunk further on, or made the file longer without writing. So a primary takes
// appends only while it knows from the master that the file ends in its chunk, and the master,
// before it lets the file end elsewhere, has the primary forget that (Stat with hold_appends). From
// then on the next append makes the primary ask again.

// fileEnd is what a primary knows about the end of the file. chunk.mu guards it.
type fileEnd struct {
	mayAppend bool             // the file ends in this chunk
	minOffset int64            // at this offset in it, or later; below 0: before it while it is empty
	holds     uint64           // grows when the master takes may back
	askedAt   boottime.Instant // when the master last said
	last      dfs.Seq          // of the newest append in this activation

	refused []requestID // appends that were refused for good: at most refusedKept, oldest first
}

// requestID names a client's mutation of one chunk.
type requestID struct{ writer, request uint64 }

const (
	// maxRefused is how many refused appends a chunk remembers.
	maxRefused = 256
	// tailRecheckInterval is for how long the answer that the file ends elsewhere is not doubted.
	tailRecheckInterval = 5 * time.Millisecond
)

// update takes the master's word, unless it was taken back after the question.
func (e *fileEnd) update(g grantReply, now boottime.Instant) {
	e.askedAt = now
	e.mayAppend = !g.noAppend && e.holds == g.holds
	e.minOffset = g.appendFrom
}

// acceptsAppends reports whether appends go to this chunk, of some length.
func (e *fileEnd) acceptsAppends(length int64) bool {
	return e.mayAppend && (length > 0 || e.minOffset >= 0)
}

// needsRecheck reports whether the master must be asked before an append is decided on.
func (e *fileEnd) needsRecheck(now boottime.Instant, length int64) bool {
	return !e.acceptsAppends(length) && now.Sub(e.askedAt) >= tailRecheckInterval
}

// isTail reports whether the file ends in this chunk, and so has none after it, as far as the
// master has said and not taken back. Without appends it mostly has not said.
func (c *chunk) isTail() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.end.mayAppend && c.usableLocked(c.srv.boot.Now())
}

// checkAppend refuses an append that the file does not end here for, or that has been refused
// before: its client has gone on elsewhere, and what arrives is a late copy.
func (c *chunk) checkAppend(h *dfsv1.WriteHeader) error {
	if h.GetKind() != dfsv1.MutationKind_APPEND {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.end.acceptsAppends(c.length) || (h.GetWriter() != 0 && slices.Contains(c.end.refused, requestID{h.GetWriter(), h.GetRequest()})) {
		return c.notTailLocked(h)
	}
	return nil
}

// takeAppendLocked notes the seq that an append is about to get, or refuses it because the master
// has taken the permission back since it was looked at.
func (c *chunk) takeAppendLocked(h *dfsv1.WriteHeader, seq dfs.Seq) error {
	if h.GetKind() != dfsv1.MutationKind_APPEND {
		return nil
	}
	if !c.end.mayAppend {
		return c.notTailLocked(h)
	}
	c.end.last = seq
	return nil
}

func (c *chunk) notTailLocked(h *dfsv1.WriteHeader) error {
	err := dfserr.Errorf(dfserr.ErrNotTail, "append to chunk %s", c.id)
	c.end.refuse(h)
	return err
}

// recordRefusal remembers an append that had no room.
func (c *chunk) recordRefusal(h *dfsv1.WriteHeader, err error) {
	if h.GetKind() != dfsv1.MutationKind_APPEND || !errors.Is(err, dfserr.ErrChunkFull) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.end.refuse(h)
}

func (e *fileEnd) refuse(h *dfsv1.WriteHeader) {
	id := requestID{h.GetWriter(), h.GetRequest()}
	if id.writer == 0 || slices.Contains(e.refused, id) {
		return
	}
	if len(e.refused) == maxRefused {
		e.refused = slices.Delete(e.refused, 0, 1)
	}
	e.refused = append(e.refused, id)
}

// holdAppends takes no appends until the master has been asked again, and waits until those taken
// are committed.
func (c *chunk) holdAppends(ctx context.Context, v view) error {
	c.mu.Lock()
	c.end.holds++
	c.end.mayAppend = false
	last := c.end.last
	c.mu.Unlock()
	if last == 0 {
		return nil
	}
	return c.awaitCommit(ctx, v, last)
}
