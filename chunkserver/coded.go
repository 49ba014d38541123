package chunkserver

import (
	"context"
	"errors"

	"dfs/chunkserver/internal/fragments"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each fragment server of an erasure-coded chunk answers reads of the whole chunk. It needs no
// role for that, only a view of the coded configuration. The chunk can be written again only after
// the master has fenced the server or ended its serving period, or after a new primary has prepared
// it. Each of these ends the view.

// errCoded ends an operation that needs a replica, because the chunk is coded. A client that gets
// it for a write asks the master for write locations, and the master then decodes the chunk.
var errCoded = dfserr.Errorf(dfserr.ErrNotPrimary, "the chunk is erasure-coded")

// codedView entitles a fragment server to answer for a chunk. It is immutable.
type codedView struct {
	*fragments.Reader
	lookup
	version   dfs.Version
	ownerless bool
}

// lookup says when a request for a chunk's configuration began.
type lookup struct {
	period uint64 // the serving period
	stops  uint64 // readerState.stops
}

// currentLocked reports whether a coded configuration from a lookup still counts at now. A fence
// cannot rely on versions, because it may name the chunk's current one. Without the count of stops:
//  1. The master replies that the chunk is coded, and the reply is delayed.
//  2. The master decodes the chunk and fences this server. The replicas acknowledge a write.
//  3. The reply arrives, and the server serves the old bytes from the discarded stripe.
func (c *chunk) currentLocked(l lookup, now boottime.Instant) bool {
	return l.stops == c.reader.stops && c.srv.serving.holds(l.period, now)
}

// dropCodedLocked ends the view of a coded configuration, and any that a lookup in flight brings.
func (c *chunk) dropCodedLocked() {
	c.reader.coded = nil
	c.reader.stops++
}

// codedLocked returns the view if it counts at now and has at least the given version, or else nil.
func (c *chunk) codedLocked(version dfs.Version, now boottime.Instant) *codedView {
	if v := c.reader.coded; v != nil && v.version >= version && c.currentLocked(v.lookup, now) {
		return v
	}
	return nil
}

// adoptCoded makes a view of the coded configuration that a lookup has returned, unless that has
// ceased to count. It ends the role of a replica that the encode has left behind.
func (c *chunk) adoptCoded(w *dfsv1.ChunkConfig, l lookup) error {
	r, err := c.srv.fragments.Open(w)
	if err != nil {
		return err
	}
	if dfs.ChunkID(w.GetChunk()) != c.id || !r.Member() {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d has no fragment on this server", c.id, w.GetVersion())
	}
	c.srv.members.learn(w.GetReplicas())
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.currentLocked(l, c.srv.boot.Now()) {
		return nil // the reader finds no view, and asks again
	}
	if c.role != roleNone {
		c.retireLocked(errCoded)
		l.stops = c.reader.stops
	}
	c.reader.coded = &codedView{r, l, dfs.Version(w.GetVersion()), w.GetOwnerless()}
	return nil
}

// readEither calls replicated, or coded if the chunk turns out to be coded. It repeats that until a
// view has outlasted the call, for the reason that readCommitted gives.
func (c *chunk) readEither(ctx context.Context, want readState, replicated func() error, coded func(*codedView) error) error {
	renewed := false
	for range maxRereads {
		if err := replicated(); !errors.Is(err, errCoded) {
			return err
		}
		c.mu.Lock()
		v := c.codedLocked(want.version, c.srv.boot.Now())
		c.mu.Unlock()
		switch {
		case v == nil:
			if err := c.resolveAgain(ctx); err != nil {
				return err
			}
			continue
		case v.ownerless && want.asOf == 0:
			return errOwnerless(c.id)
		case !v.HasState(want.asOf):
			return errCodedLater(c.id, want.asOf)
		}
		err := coded(v)
		expired := errors.Is(err, dfserr.ErrNoPermit) && !renewed // a lookup brings new permits
		c.mu.Lock()
		current := c.currentLocked(v.lookup, c.srv.boot.Now())
		if expired && c.reader.coded == v {
			c.reader.coded = nil
		}
		c.mu.Unlock()
		if current && !expired {
			return err
		}
		renewed = renewed || expired
	}
	return dfserr.Errorf(dfserr.ErrStaleVersion, "read of chunk %s: its configuration keeps changing", c.id)
}

// errCodedLater returns the error for a snapshot that is older than the bytes of a stripe.
func errCodedLater(id dfs.ChunkID, asOf dfs.Index) error {
	return dfserr.Errorf(dfserr.ErrStateLost, "chunk %s as of index %d: it was erasure-coded after later writes", id, asOf)
}

// plan returns a read plan that locates nothing, for a caller that needs only holes or checksums.
// A coded chunk has no holes.
func (v *codedView) plan(ctx context.Context, off, n int64) (*dfsv1.ReadPlanReply, error) {
	crcs, n, err := v.Checksums(ctx, off, n)
	if err != nil {
		return nil, err
	}
	reply := &dfsv1.ReadPlanReply{Length: n, ChunkLength: v.Length, Version: uint64(v.version), Crcs: crcs}
	if before := off % dfs.BlockSize; n > 0 {
		after := int64(len(crcs))*dfs.BlockSize - before - n
		reply.Extents = []*dfsv1.PlannedExtent{{Offset: off, Length: n, Before: uint32(before), After: uint32(after)}}
	}
	return reply, nil
}

// syncCoded answers a Sync that has found no primary here, and otherwise returns nil. All of a
// coded chunk is on stable storage. But only a replica can tell whether the chunk has the caller's
// own write, so a request that names one needs a decode.
func (s *Server) syncCoded(ctx context.Context, req *dfsv1.SyncRequest, failed error) *dfsv1.SyncReply {
	if !errors.Is(failed, dfserr.ErrNotPrimary) || req.GetAckedWriter() != 0 || req.GetAckedSeq() != 0 {
		return nil
	}
	reply, _ := s.callReportFailure(ctx, &dfsv1.ReportFailureRequest{Chunk: req.GetChunk(), Reason: "lookup"}) // failed stands after an error
	if stripe := reply.GetConfig().GetStripe(); stripe != nil {
		return &dfsv1.SyncReply{ChunkLength: stripe.GetLength(), PowerFailedAt: s.powerFailedAt.Load()}
	}
	return nil
}

// errStripe returns the error for a request that treats a stripe as a chunk.
func errStripe(id dfs.ChunkID) error {
	return dfserr.Errorf(dfserr.ErrInvalid, "%s is a stripe, and not a chunk", id)
}

// describeFragment adds the header of a stripe's log to its state.
func (s *Server) describeFragment(state *dfsv1.ReplicaState, asOf dfs.Index) (err error) {
	state.Fragment, err = s.fragments.Header(dfs.ChunkID(state.GetChunk()))
	if errors.Is(err, dfserr.ErrCorrupt) {
		state.State, err = "corrupt", nil
	}
	if stripe := state.GetFragment().GetStripe(); asOf != 0 && uint64(asOf) <= stripe.GetNewest() {
		return errCodedLater(dfs.ChunkID(stripe.GetChunk()), asOf)
	}
	return err
}

// checkFragment compares a log with its stripe's checksum, if it is a fragment.
func (s *Server) checkFragment(id dfs.ChunkID) (err error) {
	if id.IsStripe() {
		_, err = s.fragments.Header(id)
	}
	return err
}
