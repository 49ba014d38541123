package chunkserver

import (
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A mutation that follows a snapshot needs a version above the snapshot's index, and a pin that
// keeps the state before it. The master therefore grants only read-only leases on a chunk that a
// snapshot holds. The first mutation makes the primary ask again, with for_write, and the master
// then commits the version and the pin. Before it takes a snapshot, the master makes the existing
// leases read-only too (Stat with hold_writes).

// writeGate is a primary's permission to order mutations. chunk.mu guards it.
type writeGate struct {
	readOnly bool
	holds    uint64             // counts the master's revocations
	wanted   bool               // the next request for the lease has for_write
	cancel   context.CancelFunc // ends the request with for_write that is in flight; nil if there is none
}

// update stores the master's answer. A revocation that came after the request overrides it.
//
// Without the count in holds:
//  1. The master grants a writable lease, and its reply is delayed.
//  2. The master begins a snapshot. holdWrites closes the gate and answers.
//  3. The reply arrives and opens the gate. The next mutation has a version below the snapshot's
//     index, and so changes the snapshot.
func (g *writeGate) update(grant grantReply) {
	g.readOnly = grant.readOnly || g.holds != grant.writeHolds
}

// withdraw gives up a request with for_write, so that the activation asks for any lease instead.
// The master delays such a request while it takes a snapshot, and meanwhile it may itself be
// waiting for this chunk to become active.
func (g *writeGate) withdraw() {
	g.wanted = false
	if g.cancel != nil {
		g.cancel()
	}
}

// requestLease asks for the lease: for a writable one if a mutation waits for that.
func (c *chunk) requestLease(ctx context.Context) (grantReply, error) {
	c.mu.Lock()
	appendHolds, writeHolds, forWrite := c.primary.end.holds, c.primary.gate.holds, c.primary.gate.wanted
	c.primary.gate.wanted = false
	asking := ctx
	if forWrite {
		asking, c.primary.gate.cancel = context.WithCancel(ctx)
	}
	c.mu.Unlock()
	grant, err := c.acquireLease(asking, forWrite)
	if forWrite {
		withdrawn := asking.Err() != nil && ctx.Err() == nil
		c.mu.Lock()
		c.primary.gate.cancel()
		c.primary.gate.cancel = nil
		c.mu.Unlock()
		if err != nil && withdrawn {
			return c.requestLease(ctx)
		}
	}
	grant.holds, grant.writeHolds = appendHolds, writeHolds
	return grant, err
}

// awaitWritableAndUnlock handles the first queued frame under a read-only lease. It asks for a
// writable lease and leaves the frame queued, or refuses the frame if it has asked too often. The
// caller holds the token and mu.
func (c *chunk) awaitWritableAndUnlock(w *work) {
	if w.askedToWrite < maxTries {
		w.askedToWrite++
		c.activateLocked()
		c.primary.gate.wanted = true
		c.mu.Unlock()
		return
	}
	c.popLocked()
	c.mu.Unlock()
	w.refuse(0, dfserr.Errorf(dfserr.ErrLeaseExpired, "write to chunk %s: its lease is read-only while a snapshot is being taken", c.id))
}

// holdWrites makes the lease read-only, and waits until all mutations that this primary has ordered
// are committed and, unless skipSync is set, on stable storage on every replica.
func (c *chunk) holdWrites(ctx context.Context, version dfs.Version, skipSync bool) (err error) {
	for range maxTries {
		c.mu.Lock()
		c.primary.gate.holds++
		c.primary.gate.readOnly = true
		c.mu.Unlock()
		var v view
		if v, err = c.primaryView(ctx, version); err != nil {
			return err
		}
		if err = c.settle(ctx, v, skipSync); err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

// settle is the wait of holdWrites, for everything in the log of the view's primary.
//
// It takes the token before it reads the end of the log. Otherwise:
//  1. orderAndUnlock finds the gate open, and releases mu to verify the checksums.
//  2. holdWrites closes the gate, and settle waits for a log that lacks this mutation.
//  3. The master takes the snapshot. The mutation is then appended under the old version, and
//     changes it.
func (c *chunk) settle(ctx context.Context, v view, skipSync bool) error {
	if err := c.lock(ctx); err != nil {
		return err
	}
	c.mu.Lock()
	last := c.localSeq
	c.mu.Unlock()
	c.unlock()
	if err := c.awaitCommit(ctx, v, last); err != nil || skipSync {
		return err
	}
	return c.syncAll(ctx, v, true)
}
