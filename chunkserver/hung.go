package chunkserver

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the rule for hung disks, which is the same in every role (docs/design/repair.md).
// A replica leaves its configuration if work waits for it, its disk is hung, and the other replicas
// have synced what was acknowledged. Its own server decides, because only that server can tell a
// hung disk from a busy one or a slow link.

const (
	// maxResumeLag is how much later than the others a disk may return from a common pause.
	maxResumeLag = 3 * time.Second
	// maxLeavePause bounds the pause between two attempts to leave.
	maxLeavePause = 10 * time.Second
)

// diskWatch is what housekeeping remembers of a chunk's work on its disk. chunk.mu guards it.
type diskWatch struct {
	held        bool               // the token was held at the last check
	frame       *work              // chunk.current at that check
	movedAt     time.Time          // when that work last changed, or waited for something other than this disk
	stopLeaving context.CancelFunc // ends keepLeaving; nil unless work waits for a hung disk
	outOf       dfs.Version        // a version that lacks this replica, which refuses frames of lower ones
}

// watchDisk probes the disk if a write, a sync or an activation seems to wait for it, and starts to
// leave if it is hung. It reports whether the chunk still processes the same frame as last time.
func (c *chunk) watchDisk(now time.Time) (blocked bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &c.watch
	held := len(c.token) > 0 && c.copying == 0 && !c.id.IsStripe()
	stuck := held && w.held && w.frame == c.current
	w.held, w.frame = held, c.current
	if !stuck || c.peerWaits.Load() > 0 {
		w.movedAt = now
	}
	if stuck || c.syncing && now.Sub(c.syncBeganAt) >= housekeepingInterval {
		c.srv.store().Suspect(c.id)
	}
	switch hung := (held || c.syncing) && c.srv.store().Hung(c.id); {
	case hung && w.stopLeaving == nil:
		ctx, cancel := context.WithCancel(c.srv.ctx)
		w.stopLeaving = cancel
		c.srv.start(func() { c.keepLeaving(ctx) })
	case !hung && w.stopLeaving != nil:
		w.stopLeaving()
		w.stopLeaving = nil
	}
	return stuck && c.current != nil
}

// keepLeaving repeats leaveIfHung until it succeeds or ctx ends. The end of ctx does not interrupt
// an attempt, which may already have changed the configuration.
func (c *chunk) keepLeaving(ctx context.Context) {
	for began := time.Now(); !c.leaveIfHung(began, c.srv.cfg.CopyTimeout); {
		if async.Sleep(ctx, min(housekeepingInterval+time.Since(began)/4, maxLeavePause)) != nil {
			return
		}
	}
}

// avoidHungDisk leaves instead of starting work on a disk that is known to be hung. Such work would
// keep a thread and a frame until the disk returns.
func (c *chunk) avoidHungDisk() error {
	if c.leaveIfHung(time.Now(), c.srv.cfg.PeerTimeout) {
		return c.errLeft()
	}
	return nil
}

func (c *chunk) errLeft() error {
	return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s: the replica has left because its disk hangs", c.id)
}

// leaveIfHung makes one attempt to leave, and reports whether the replica is out of the
// configuration. began is the time of the first attempt. It never waits for the token or the disk.
func (c *chunk) leaveIfHung(began time.Time, timeout time.Duration) bool {
	s := c.srv
	if !s.store().Hung(c.id) {
		return false
	}
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	cfg, err := s.lookupConfig(ctx, c.id)
	if errors.Is(err, dfserr.ErrNotExist) {
		c.abandonWork(0)
		return true
	}
	if err == nil && cfg.has(s.ID()) {
		cfg, err = c.reportHung(ctx, cfg, began)
	}
	if err != nil || cfg.has(s.ID()) || s.fenceReplica(ctx, c.id, cfg.version-1) != nil {
		s.log.Debug("replica on a hung disk stays", "chunk", c.id, "error", err)
		return false
	}
	s.log.Warn("replica has left its chunk because its disk hangs", "chunk", c.id, "version", cfg.version)
	c.abandonWork(cfg.version)
	if peer, err := s.peer(cfg.primary()); err == nil { // without the call, the primary's timeouts apply
		_, _ = peer.Left(ctx, &dfsv1.LeftRequest{Chunk: uint64(c.id), Version: uint64(cfg.version)})
	}
	return true
}

// reportHung reports this replica as failed if the others can do without it, and returns the
// resulting configuration.
func (c *chunk) reportHung(ctx context.Context, cfg *chunkConfig, began time.Time) (*chunkConfig, error) {
	if ok, err := c.othersHaveSynced(ctx, cfg); !ok {
		return cfg, err
	}
	// If the others were late, all disks may have paused together.
	if err := async.Sleep(ctx, min(time.Since(began), maxResumeLag)); err != nil || !c.srv.store().Hung(c.id) {
		return cfg, err
	}
	return c.srv.reportFailure(ctx, c.id, failure{server: c.srv.ID(), version: cfg.version, reason: "its disk hangs"})
}

// othersHaveSynced reports whether the other replicas have synced all that was acknowledged before
// the call. It exempts those that are hung too, or two such replicas would wait for each other, but
// at least one must have synced.
func (c *chunk) othersHaveSynced(ctx context.Context, cfg *chunkConfig) (bool, error) {
	c.mu.Lock()
	acked := c.localSeq // a secondary does not know which of its last mutations are committed
	if c.role == rolePrimary {
		acked = c.committed
	}
	c.mu.Unlock()
	var g errgroup.Group
	var confirmed atomic.Bool
	for _, server := range cfg.replicas {
		if server == c.srv.ID() {
			continue
		}
		g.Go(func() error {
			peer, err := c.srv.peer(server)
			if err != nil {
				return err
			}
			reply, err := peer.ConfirmSync(ctx, &dfsv1.ConfirmSyncRequest{Config: cfg.wire})
			if err != nil || reply.GetHung() {
				return err
			}
			if dfs.Seq(reply.GetSyncedSeq()) < acked {
				return dfserr.Errorf(dfserr.ErrUnavailable, "server %s lacks mutation %d", server, acked)
			}
			confirmed.Store(true)
			return nil
		})
	}
	err := g.Wait()
	if err == nil && !confirmed.Load() { // all disks pause, so the work does not wait for this one alone
		c.mu.Lock()
		c.watch.movedAt = time.Now()
		c.mu.Unlock()
	}
	return err == nil && confirmed.Load(), err
}

// abandonWork answers all that waits behind the hung call, and frees its share of the memory for
// frames, which the server's other disks need. The given version does not have this replica.
func (c *chunk) abandonWork(version dfs.Version) {
	err := c.errLeft()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.watch.outOf = max(c.watch.outOf, version)
	for _, w := range c.queue {
		w.refuse(0, err)
	}
	c.queue, c.queueBytes = nil, 0
	if c.current != nil {
		c.current.uncharge()
	}
	if w := c.primary.unsent; w != nil {
		w.ws.fail(w.client.GetTag(), err, 0)
		c.primary.unsent = nil
	}
	c.primary.abandoned.Notify()
}

// ConfirmSync syncs this server's replica for a member of the configuration that wants to leave.
func (h *handlers) ConfirmSync(ctx context.Context, req *dfsv1.ConfirmSyncRequest) (*dfsv1.ConfirmSyncReply, error) {
	s := h.srv
	cfg, err := s.configFor(ctx, req.GetConfig())
	if err == nil {
		err = checkFromMember(ctx, cfg)
	}
	if err != nil {
		return nil, err
	}
	// The log alone would be no proof, because it may have nothing to sync.
	if hung, err := s.store().AwaitDisk(ctx, cfg.chunk); hung || err != nil {
		return &dfsv1.ConfirmSyncReply{Hung: hung}, err
	}
	if s.store().HungWithin(cfg.chunk, maxResumeLag) { // the caller's disk may be about to return too
		if err := async.Sleep(ctx, maxResumeLag); err != nil {
			return nil, err
		}
	}
	rep, err := s.store().Replica(cfg.chunk)
	if errors.Is(err, dfserr.ErrNotExist) && !cfg.born {
		return &dfsv1.ConfirmSyncReply{}, nil
	}
	if err != nil {
		return nil, err
	}
	state, err := rep.State()
	if err == nil {
		err = rep.Sync()
	}
	return &dfsv1.ConfirmSyncReply{SyncedSeq: uint64(state.LastSeq)}, err
}

// Left makes the primary of an earlier version ask the master for the current one.
func (h *handlers) Left(ctx context.Context, req *dfsv1.LeftRequest) (*dfsv1.LeftReply, error) {
	c := h.srv.chunks.find(dfs.ChunkID(req.GetChunk()))
	if c == nil {
		return &dfsv1.LeftReply{}, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.role != rolePrimary || c.promised >= dfs.Version(req.GetVersion()) {
		return &dfsv1.LeftReply{}, nil
	}
	if err := checkFromMember(ctx, c.cfg); err != nil {
		return nil, err
	}
	if c.interrupt != nil {
		c.interrupt()
	}
	c.breakLocked(nil)
	return &dfsv1.LeftReply{}, nil
}
