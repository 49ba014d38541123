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

// An append goes to the end of the file, which only the master knows: another client may have added
// a later chunk, or extended the file without writing. So a primary accepts appends only while the
// master has confirmed that the file ends in its chunk. The master revokes that permission (Stat
// with hold_appends) before it lets the file end elsewhere. The next append then makes the primary
// ask the master again.

// fileEnd is what a primary knows about the end of the file. chunk.mu guards it.
type fileEnd struct {
	mayAppend bool             // the file ends in this chunk
	minOffset int64            // lowest offset for an append; negative: while the chunk is empty, the file ends before it
	holds     uint64           // counts the master's revocations of mayAppend
	askedAt   boottime.Instant // time of the master's last answer
	last      dfs.Seq          // seq of the newest append in this activation

	refused []requestID // permanently refused appends: at most maxRefused, oldest first
}

// requestID names a client's mutation of one chunk.
type requestID struct{ writer, request uint64 }

const (
	// maxRefused is how many refused appends a chunk remembers.
	maxRefused = 256
	// tailRecheckInterval is how long a primary caches the answer that the file ends elsewhere.
	tailRecheckInterval = 5 * time.Millisecond
)

// update stores the master's answer. A revocation that came after the request overrides it.
func (e *fileEnd) update(g grantReply, now boottime.Instant) {
	e.askedAt = now
	e.mayAppend = !g.noAppend && e.holds == g.holds
	e.minOffset = g.appendFrom
}

// acceptsAppends reports whether the chunk, which has the given length, accepts appends.
func (e *fileEnd) acceptsAppends(length int64) bool {
	return e.mayAppend && (length > 0 || e.minOffset >= 0)
}

// needsRecheck reports whether the primary must ask the master before it decides on an append.
func (e *fileEnd) needsRecheck(now boottime.Instant, length int64) bool {
	return !e.acceptsAppends(length) && now.Sub(e.askedAt) >= tailRecheckInterval
}

// isTail reports whether the master has confirmed, and not revoked, that this is the file's last
// chunk. Without appends there is usually no such confirmation.
func (c *chunk) isTail() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.primary.end.mayAppend && c.usableLocked(c.srv.boot.Now())
}

// checkAppend refuses an append if the file does not end in this chunk. It also refuses a late
// duplicate of a refused append, because the client has already retried that one elsewhere.
func (c *chunk) checkAppend(h *dfsv1.WriteHeader) error {
	if h.GetKind() != dfsv1.MutationKind_APPEND {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.primary.end.acceptsAppends(c.length) || (h.GetWriter() != 0 && slices.Contains(c.primary.end.refused, requestID{h.GetWriter(), h.GetRequest()})) {
		return c.notTailLocked(h)
	}
	return nil
}

// takeAppendLocked records the seq that an append is about to get. It refuses the append if the
// master has revoked the permission since checkAppend.
//
// Without this second check:
//  1. checkAppend accepts an append, and the primary computes its checksums without holding mu.
//  2. holdAppends revokes the permission. It does not wait for this append, which has no seq yet.
//  3. The master lets the file end elsewhere, and the append lands in the middle of the file.
func (c *chunk) takeAppendLocked(h *dfsv1.WriteHeader, seq dfs.Seq) error {
	if h.GetKind() != dfsv1.MutationKind_APPEND {
		return nil
	}
	if !c.primary.end.mayAppend {
		return c.notTailLocked(h)
	}
	c.primary.end.last = seq
	return nil
}

func (c *chunk) notTailLocked(h *dfsv1.WriteHeader) error {
	err := dfserr.Errorf(dfserr.ErrNotTail, "append to chunk %s", c.id)
	c.primary.end.refuse(h)
	return err
}

// recordRefusal remembers an append that did not fit into the chunk.
func (c *chunk) recordRefusal(h *dfsv1.WriteHeader, err error) {
	if h.GetKind() != dfsv1.MutationKind_APPEND || !errors.Is(err, dfserr.ErrChunkFull) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.primary.end.refuse(h)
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

// holdAppends blocks appends until the primary has asked the master again, and waits for the
// accepted ones to commit.
func (c *chunk) holdAppends(ctx context.Context, v view) error {
	c.mu.Lock()
	c.primary.end.holds++
	c.primary.end.mayAppend = false
	last := c.primary.end.last
	c.mu.Unlock()
	if last == 0 {
		return nil
	}
	return c.awaitCommit(ctx, v, last)
}
