package chunkserver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Retry limits: attempts within one activation, and reactivations since the last commit.
const (
	maxAttempts = 8
	maxFaults   = 6
)

// activateLocked starts an activation, or returns the one in progress.
func (c *chunk) activateLocked() *flight {
	if c.primary.activating != nil {
		c.primary.gate.withdraw()
		return c.primary.activating
	}
	f := newFlight()
	c.primary.activating = f
	c.srv.start(func() { c.runActivation(f) })
	return f
}

// runActivation retries until the chunk is active or activation fails, then wakes the waiters.
func (c *chunk) runActivation(f *flight) {
	ctx, cancel := c.withCopyTimeout(c.srv.ctx, c.srv.cfg.CopyTimeout+2*c.srv.cfg.MasterTimeout)
	defer cancel()
	for {
		err := copyOutcome(ctx, c.activate(ctx))
		if err != nil && errors.Is(context.Cause(ctx), errCopyTooSlow) && !c.stuck() {
			err = c.errBusy()
		}
		c.mu.Lock()
		if err == nil && !c.ready && c.role == rolePrimary && c.primary.faults <= maxFaults {
			c.mu.Unlock() // a replica has failed again already
			continue
		}
		if err == nil && c.role != rolePrimary {
			err = dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s", c.id)
		} else if err == nil && !c.ready {
			err = dfserr.Errorf(dfserr.ErrUnavailable, "chunk %s: its replicas keep failing", c.id)
		}
		if err != nil {
			c.srv.log.Debug("activation failed", "chunk", c.id, "error", err)
			c.primary.faults = 0
			outcome := asRefresh(err)
			if errors.Is(err, dfserr.ErrNotExist) || errors.Is(err, dfserr.ErrNoReplica) {
				outcome = err
			}
			if errors.Is(err, errOnlyReplicaFull) { // the client would retry in vain
				outcome = dfserr.Errorf(dfserr.ErrNoSpace, "%v", err)
			}
			if !c.ready {
				c.dropWaitersLocked(0, outcome)
			}
			c.refuseQueuedLocked(outcome)
		}
		c.primary.activating, c.primary.gate.wanted, f.err = nil, false, err
		c.mu.Unlock()
		close(f.done)
		c.processQueue(false, nil)
		return
	}
}

// peerError says that the replica on a server cannot be used.
type peerError struct {
	server dfs.ServerID
	err    error
}

func (e *peerError) Error() string { return fmt.Sprintf("replica on server %s: %v", e.server, e.err) }
func (e *peerError) Unwrap() error { return e.err }

// activate makes this server the active primary: it acquires the lease and makes the logs of all
// replicas equal. It reports a failed replica to the master and continues with the configuration
// that the master then commits.
func (c *chunk) activate(ctx context.Context) error {
	stale, prepareTimeout := 0, c.srv.openTimeout()
	for range maxAttempts {
		c.mu.Lock()
		fault := c.primary.fault
		c.primary.fault = nil
		c.mu.Unlock()
		if fault != nil {
			cfg, err := c.srv.reportFailure(ctx, c.id, *fault)
			if err != nil {
				c.mu.Lock()
				c.primary.fault = fault
				c.mu.Unlock()
				return err
			}
			if fault.server == c.srv.ID() {
				return c.resign(ctx, fault, cfg)
			}
		}
		period, err := c.srv.serving.wait(ctx, c.srv.cfg.PeerTimeout)
		if err != nil {
			return err
		}
		grant, err := c.requestLease(ctx)
		if err != nil {
			if errors.Is(err, dfserr.ErrNotPrimary) || errors.Is(err, dfserr.ErrNotExist) {
				c.mu.Lock()
				if c.role == rolePrimary {
					c.retireLocked(dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s", c.id))
				}
				c.mu.Unlock()
			}
			return err
		}
		if grant.cfg.chunk != c.id || grant.cfg.primary() != c.srv.ID() {
			return dfserr.Errorf(dfserr.ErrNotPrimary, "chunk %s version %d", c.id, grant.cfg.version)
		}
		if c.tryRenew(grant, period) {
			return nil
		}
		err = c.prepareAll(ctx, grant, period, prepareTimeout)
		var peer *peerError
		switch {
		case err == nil:
			return nil
		case errors.As(err, &peer) && errors.Is(err, dfserr.ErrStaleVersion):
			// The peer knows a newer version than the granted one, so ask for a new grant.
			if stale++; stale > 2 {
				return dfserr.Errorf(dfserr.ErrStaleVersion, "activate chunk %s version %d: %v", c.id, grant.cfg.version, err)
			}
		case ctx.Err() != nil:
			// The steps together have used up the time, which is no peer's fault.
		case errors.Is(err, context.DeadlineExceeded) && c.srv.store().HungWithin(c.id, c.srv.openTimeout()):
			// The primary's disk has paused too, so no peer is to blame.
		case errors.As(err, &peer):
			if errors.Is(err, context.DeadlineExceeded) {
				// All peers have had their time, and a busy leader acts only on a report that soon
				// recurs.
				prepareTimeout = c.srv.cfg.PeerTimeout
			}
			c.srv.log.Warn("cannot synchronize replica",
				"chunk", c.id, "version", grant.cfg.version, "server", peer.server, "error", peer.err)
			c.mu.Lock()
			c.primary.fault = &failure{
				server: peer.server, version: grant.cfg.version, reason: peer.err.Error(),
				corrupt: errors.Is(peer.err, dfserr.ErrCorrupt),
			}
			c.primary.fault.noSpace = errors.Is(peer.err, dfserr.ErrNoSpace)
			c.mu.Unlock()
		default:
			return err
		}
		if ctx.Err() != nil {
			return dfserr.Errorf(dfserr.ErrUnavailable, "activate chunk %s: %v", c.id, context.Cause(ctx))
		}
	}
	return dfserr.Errorf(dfserr.ErrUnavailable, "activate chunk %s: gave up after %d configurations", c.id, maxAttempts)
}

// errOnlyReplicaFull says that a chunk cannot be activated because its only replica has no space.
var errOnlyReplicaFull = dfserr.Errorf(dfserr.ErrNoReplica, "the disk of the only replica is full")

// resign gives up the role after this server has reported its own replica as failed. cfg is the
// configuration that the master returned.
func (c *chunk) resign(ctx context.Context, f *failure, cfg *chunkConfig) error {
	sentinel := dfserr.ErrNotPrimary
	if cfg.primary() == c.srv.ID() { // the master has no other replica to make primary
		sentinel = dfserr.ErrNoReplica
	}
	if f.noSpace && cfg.primary() == c.srv.ID() && len(cfg.replicas) == 1 {
		_, sentinel = c.unlessHistoryGivesWay(ctx, cfg.version, errOnlyReplicaFull)
	}
	out := dfserr.Errorf(sentinel, "chunk %s version %d: the replica on this server is lost: %s", c.id, cfg.version, f.reason)
	c.mu.Lock()
	c.retireLocked(out)
	c.mu.Unlock()
	return out
}

// tryRenew extends the lease if this server is already the active primary of the granted version.
func (c *chunk) tryRenew(g grantReply, period uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.role != rolePrimary || !c.ready || c.promised != g.cfg.version {
		return false
	}
	if g.cfg.ownerless { // the removal of a file does not change the version
		c.cfg = g.cfg
	}
	c.primary.leaseUntil, c.reader.currentIn, c.primary.minReplicas = g.until, period, g.minReplicas
	c.primary.touchedAt = c.srv.boot.Now()
	c.primary.end.update(g, c.primary.touchedAt)
	c.primary.gate.update(g)
	return true
}

// prepareAll adopts the granted configuration. It prepares the other replicas, finds the longest
// log, applies a pending seed or truncation, has every replica catch up, and makes this server the
// active primary.
func (c *chunk) prepareAll(ctx context.Context, g grantReply, period uint64, prepareTimeout time.Duration) error {
	if err := c.avoidHungDisk(); err != nil {
		return err
	}
	if err := c.lock(ctx); err != nil {
		return err
	}
	defer func() { <-c.token }() // runActivation processes the queue when it ends
	cfg := g.cfg
	a := &activation{
		c: c, cfg: cfg, number: c.srv.random(), prepareTimeout: prepareTimeout,
		requiredSeq: g.requiredSeq, requiredLength: g.requiredLength, joining: g.joining,
	}
	if err := a.begin(); err != nil {
		return a.localError(err)
	}
	long, done := c.interruptible(ctx)
	defer done()
	steps := []func(context.Context) error{a.prepareOthers, a.alignSelf, a.alignOthers}
	isNew := g.first && a.rep == nil && !a.needsSeedOrTrunc && len(cfg.pins) == 0
	if a.first = isNew && !g.readOnly && c.hasQueuedWrite(); a.first {
		steps = []func(context.Context) error{a.alignSelf} // no other replica can hold data yet
	}
	for _, step := range steps {
		err := step(long)
		if err != nil && long.Err() != nil && ctx.Err() == nil {
			return a.localError(dfserr.Errorf(dfserr.ErrStaleVersion, "activate chunk %s version %d: a newer version is being prepared",
				c.id, cfg.version))
		}
		if err != nil {
			return err
		}
	}
	c.mu.Lock()
	if c.activation != a.number { // the master has fenced this replica; fencing takes no token
		c.mu.Unlock()
		return a.localError(dfserr.Errorf(dfserr.ErrStaleVersion, "activate chunk %s version %d: this server lost its role in the meantime",
			c.id, cfg.version))
	}
	c.becomeActiveLocked(a, g, period)
	c.mu.Unlock()
	c.recordCommitted(a.rep, a.own.last)
	return nil
}

// hasQueuedWrite reports whether a client's frame is waiting for the activation.
func (c *chunk) hasQueuedWrite() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queue) > 0 && c.queue[0].fromClient()
}

// becomeActiveLocked starts ordering writes. Every replica now has the whole log, so it
// acknowledges the pending mutations that the log has kept.
func (c *chunk) becomeActiveLocked(a *activation, g grantReply, period uint64) {
	c.rep = a.rep
	last := a.own.last
	c.primary.minReplicas, c.primary.leaseUntil, c.reader.currentIn, c.primary.touchedAt = g.minReplicas, g.until, period, c.srv.boot.Now()
	c.run = run{
		ready: true, began: last, localSeq: last, sentSeq: last, committed: last,
		length: a.state.Length, commitLen: a.state.Length, introducing: a.first,
	}
	c.completeLocked()
	c.linkAllLocked()
	c.primary.end.last = 0
	c.primary.end.update(g, c.primary.touchedAt)
	c.primary.gate.update(g)
	c.dropWaitersLocked(a.kept, dfserr.Errorf(dfserr.ErrStaleVersion, "write to chunk %s", c.id))
	if c.tooFewReplicasLocked() {
		c.dropPendingLocked(0, dfserr.Errorf(dfserr.ErrTooFewReplicas, "write to chunk %s version %d, which has %d replicas",
			c.id, c.promised, len(c.cfg.replicas)))
	}
	for i := range c.primary.pending {
		c.doneLocked(&c.primary.pending[i], false)
	}
	c.primary.pending = nil
	c.wakeLocked()
}

// setReplica records a created, replaced or removed replica. The caller holds the token.
func (c *chunk) setReplica(rep *store.Replica) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rep = rep
	c.repGen++
}

// replica returns the replica that is in use, or nil.
func (c *chunk) replica() *store.Replica {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rep
}

// endOf summarizes a replica's log for comparison with another.
func endOf(s store.State) logEnd {
	end := logEnd{exists: true, last: s.LastSeq, base: s.BaseSeq}
	for _, e := range s.Epochs {
		end.epochs = append(end.epochs, epoch{e.Version, e.First})
	}
	return end
}

// compareReplicas activates a chunk, which makes its replicas equal, if this server is its primary
// and all its servers are live. The scrubber needs this because a stale replica has valid
// checksums. A fragment cannot be stale.
func (s *Server) compareReplicas(ctx context.Context, id dfs.ChunkID) {
	if id.IsStripe() {
		return
	}
	cfg, err := s.lookupConfig(ctx, id)
	if err != nil || cfg.primary() != s.ID() || slices.ContainsFunc(cfg.wire.GetReplicas(), func(r *dfsv1.ServerAddr) bool { return !r.GetAlive() }) {
		return
	}
	c, err := s.chunks.acquire(id)
	if err != nil {
		return
	}
	defer s.chunks.release(c)
	if _, err := c.fullyPreparedView(ctx, cfg.version); err != nil {
		s.log.Debug("cannot compare replicas", "chunk", id, "error", err)
	}
}
