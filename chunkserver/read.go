package chunkserver

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"dfs/chunkserver/internal/fragments"
	"dfs/chunkserver/store"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxRereads bounds how often a read retries one frame because the configuration changed.
const maxRereads = 8

// view is a snapshot of the state that entitles a replica to serve a read.
type view struct {
	rep        *store.Replica
	version    dfs.Version
	activation uint64
	period     uint64 // serving period
	primary    bool
	primaryID  dfs.ServerID
	committed  dfs.Seq
	ownerless  bool
	finalUpTo  dfs.Index
}

// viewValid reports whether the view's activation, serving period and lease are still current.
func (c *chunk) viewValid(v view) bool {
	now := c.srv.boot.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ready && c.activation == v.activation && c.reader.currentIn == v.period && c.srv.serving.holds(v.period, now) &&
		(!v.primary || now.Before(c.primary.leaseUntil))
}

// viewLocked returns a view if the replica may answer at now.
func (c *chunk) viewLocked(now boottime.Instant) (view, bool) {
	ok := c.ready
	switch c.role {
	case rolePrimary:
		ok = ok && c.usableLocked(now)
	case roleSecondary, roleReader:
		ok = ok && c.complete && c.reader.currentIn != 0 && c.srv.serving.holds(c.reader.currentIn, now)
	default:
		ok = false
	}
	if !ok {
		return view{}, false
	}
	return view{
		c.rep, c.promised, c.activation, c.reader.currentIn, c.role == rolePrimary, c.cfg.primary(),
		c.committed, c.cfg.ownerless, c.reader.finalUpTo,
	}, true
}

// Read returns bytes of a chunk.
func (h *handlers) Read(req *dfsv1.ReadRequest, stream grpc.ServerStreamingServer[dfsv1.ReadFrame]) error {
	s := h.srv
	if !dfs.CheckRange(req.GetOffset(), req.GetLength(), dfs.MaxChunkSize) {
		return dfserr.Errorf(dfserr.ErrInvalid, "read of %d bytes at %d of chunk %016x", req.GetLength(), req.GetOffset(), req.GetChunk())
	}
	want := readState{dfs.Version(req.GetVersion()), dfs.Index(req.GetAsOf())}
	if err := s.authorizeRead(stream.Context(), dfs.ChunkID(req.GetChunk()), want.asOf, req.GetPermit()); err != nil {
		return err
	}
	if req.GetPrefetch() != 0 {
		header, err := s.announce(stream.Context(), req, want)
		if err != nil {
			return err
		}
		return stream.SendMsg(&rpc.Frame{Header: header})
	}
	from := sourceOf(stream.Context())
	if limit := req.GetDeclineAt(); limit > 0 {
		n := s.backlog.waiting(from)
		if s.verdicts.slowLink(s.ID()) {
			n = dfs.SlowLinkBacklog
		}
		if n >= limit {
			return stream.SendMsg(&rpc.Frame{Header: &dfsv1.ReadHeader{Declined: n}})
		}
	}
	c, err := s.chunks.acquire(dfs.ChunkID(req.GetChunk()))
	if err != nil {
		return err
	}
	defer s.chunks.release(c)
	flow, err := c.flowOf(stream.Context(), from, want, req.GetLength())
	if err != nil {
		return err
	}
	who, isClient := meter.Caller(stream.Context())
	header := new(dfsv1.ReadHeader)
	off, end := req.GetOffset(), req.GetOffset()+req.GetLength()
	for {
		// Later frames start at block boundaries, so that the stored checksums can be reused.
		n := min(end-off, dfs.FrameSize-off%dfs.BlockSize)
		release, err := s.readSlots.acquire(stream.Context(), flow, n)
		if err != nil {
			return err
		}
		began := time.Now()
		f, err := c.readFrame(stream.Context(), want, off, n, false)
		if _, damaged := errors.AsType[store.ScanError](err); damaged && req.GetForRepair() {
			if err = c.repairHeaders(stream.Context(), false); err == nil {
				f, err = c.readFrame(stream.Context(), want, off, n, false)
			}
		}
		if err != nil {
			release()
			return err
		}
		got := f.Len()
		header.Reset()
		header.Offset, header.Length, header.Crcs, header.ChunkLength, header.Version = off, got, f.CRCs, f.length, uint64(f.version)
		header.PowerFailedAt, header.DiskNs = s.powerFailedAt.Load(), int64(time.Since(began))
		frame := rpc.Frame{Header: header, Data: f.Data}
		if last := len(f.Data) - 1; got > backlogReply {
			buf, written := f.Data[last], s.backlog.add(from)
			frame.Data[last] = rpc.Lend(buf.ReadOnlyData(), func() { buf.Free(); written(); release() })
		} else {
			release()
		}
		err = stream.SendMsg(&frame)
		frame.Free()
		if err != nil {
			return err
		}
		if isClient && got > 0 {
			s.meter.Count(who, meter.Use{Read: got})
		}
		off += got
		if off >= end || got < n {
			return nil
		}
	}
}

// readResult holds bytes from a committed state of a chunk. Its owner must call Free.
type readResult struct {
	fragments.Piece
	length  int64 // of the chunk in that state
	version dfs.Version
}

// readFrame reads up to n bytes from the replica or from the fragments. Unless careful is set, the
// caller must leave bytes from other servers to a receiver that compares them with their checksums.
func (c *chunk) readFrame(ctx context.Context, want readState, off, n int64, careful bool) (f readResult, err error) {
	err = c.readEither(ctx, want, func() error {
		f.Free()
		res, length, err := c.readReplica(ctx, want, off, n)
		if err == nil {
			f = readResult{length: length, version: res.Version, Piece: fragments.PieceOf(res)}
		}
		return err
	}, func(v *codedView) (err error) {
		r := v.Reader
		if careful {
			r = r.Careful()
		}
		f.length, f.version = v.Length, v.version
		f.Piece, err = r.Read(ctx, off, n)
		return err
	})
	if err != nil {
		f.Free()
	}
	return f, err
}

// readReplica reads up to n bytes from a committed state of the replica, and also returns the
// chunk's committed length.
func (c *chunk) readReplica(ctx context.Context, want readState, off, n int64) (*store.ReadResult, int64, error) {
	var res *store.ReadResult
	length, err := c.readCommitted(ctx, want, off, n, func(rep *store.Replica) (seen store.Seen, err error) {
		res.Release()
		if res, err = rep.ReadForClient(store.ClientAt(rpc.CallerIP(ctx)), want.asOf, off, n); err != nil {
			return seen, err
		}
		return res.Seen, nil
	})
	if err != nil {
		res.Release()
		return nil, 0, err
	}
	trimResult(res, off, length)
	return res, length, nil
}

// readCommitted calls at, which examines n bytes from off, until it has seen a committed state. It
// returns the chunk's length in that state.
//
// It checks the view again after it has read. Otherwise:
//  1. A read gets a valid view, and the process is then paused.
//  2. The serving lease expires, and the master removes this replica. The new configuration
//     acknowledges a write.
//  3. The process resumes, and answers from a log that no longer tells which mutations are
//     committed.
func (c *chunk) readCommitted(ctx context.Context, want readState, off, n int64, at func(*store.Replica) (store.Seen, error)) (int64, error) {
	leave, err := c.srv.store().AdmitRead(c.id)
	if err != nil {
		return 0, err
	}
	defer leave()
	for range maxRereads {
		v, err := c.viewFor(ctx, want)
		if err != nil {
			return 0, err
		}
		if v.primary { // the store must see every write acknowledged before this read as committed
			if err := v.rep.SetCommitted(v.committed); err != nil {
				return 0, err
			}
		}
		seen, err := at(v.rep)
		if err != nil {
			return 0, c.reportIfCorrupt(err)
		}
		length := seen.CommittedLength
		// Mutations that are not known to be committed matter if they change these bytes, or extend
		// the chunk into the range. Once everything that was in the log is committed, the bytes and
		// the length form a committed state.
		if seen.DirtyUpTo != 0 || (off+n > seen.CommittedLength && seen.Length > seen.CommittedLength) {
			length = seen.Length
			upTo, err := v.rep.DirtyUpTo(0, dfs.MaxChunkSize)
			if err == nil && upTo != 0 {
				err = c.confirmCommit(ctx, v, upTo)
			}
			if errors.Is(err, errPrimaryGone) { // already reported, so the master has a new configuration
				if err := c.resolveAgain(ctx); err != nil {
					return 0, err
				}
				continue
			}
			if err != nil {
				if c.viewValid(v) || ctx.Err() != nil {
					return 0, err
				}
				continue
			}
		}
		// The serving period must outlast the read, because a process that was paused in between
		// cannot know how old its result is.
		if c.viewValid(v) {
			return length, nil
		}
	}
	return 0, dfserr.Errorf(dfserr.ErrStaleVersion, "read of chunk %s: its configuration keeps changing", c.id)
}

// trimResult drops the bytes from length on, which exist only because an uncommitted mutation has
// extended the chunk.
func trimResult(res *store.ReadResult, off, length int64) {
	keep := max(0, length-off)
	if keep >= int64(len(res.Data)) {
		return
	}
	res.Data = res.Data[:keep]
	res.CRCs = res.CRCs[:dfs.BlockPieces(off, keep)]
	if n := len(res.CRCs); n > 0 {
		begin := max(off, (off+keep-1)/dfs.BlockSize*dfs.BlockSize)
		res.CRCs[n-1] = dfs.CRC(res.Data[begin-off:])
	}
}

// confirmCommit waits until a mutation seen in a view is committed. The primary waits for the
// acknowledgements, and any other replica asks the primary.
func (c *chunk) confirmCommit(ctx context.Context, v view, seq dfs.Seq) error {
	if v.primary {
		return c.awaitCommit(ctx, v, seq)
	}
	peer, err := c.srv.peer(v.primaryID)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, c.srv.cfg.StallTimeout) // a replica that takes longer for a mutation is removed
	defer cancel()
	reply, err := peer.Committed(limited, &dfsv1.CommittedRequest{Chunk: uint64(c.id), Version: uint64(v.version), Seq: uint64(seq)})
	if err != nil {
		return c.primaryFailed(ctx, v.primaryID, v.version, err)
	}
	c.mu.Lock()
	same := c.ready && c.activation == v.activation
	if same {
		c.committed = max(c.committed, min(dfs.Seq(reply.GetCommittedSeq()), c.localSeq))
	}
	committed := c.committed
	c.mu.Unlock()
	if same {
		c.recordCommitted(v.rep, committed)
	}
	return nil
}

// awaitCommit waits, at the active primary of the view, until seq is committed.
func (c *chunk) awaitCommit(ctx context.Context, v view, seq dfs.Seq) error {
	c.mu.Lock()
	switch {
	case !c.ready || c.activation != v.activation:
		c.mu.Unlock()
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d: the replica was prepared again", c.id, v.version)
	case seq <= c.committed:
		c.mu.Unlock()
		return nil
	case seq > c.localSeq && seq > c.sentSeq:
		c.mu.Unlock()
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d has no mutation %d", c.id, v.version, seq)
	}
	w := commitWaiter{seq, make(chan error, 1)}
	c.primary.waiters = append(c.primary.waiters, w)
	c.mu.Unlock()
	select {
	case err := <-w.done:
		return err
	case <-ctx.Done():
		return dfserr.Errorf(ctx.Err(), "wait for the commit of mutation %d of chunk %s", seq, c.id)
	}
}

// readable returns a view of at least the given version. It first resolves the replica's role if
// that is unknown. It returns errCoded if the server has a view of a coded configuration instead.
func (c *chunk) readable(ctx context.Context, version dfs.Version) (view, error) {
	for range maxRereads {
		now := c.srv.boot.Now()
		c.mu.Lock()
		if c.codedLocked(version, now) != nil {
			c.mu.Unlock()
			return view{}, errCoded
		}
		v, ok := c.viewLocked(now)
		if ok && v.version >= version {
			if v.primary {
				c.primary.touchedAt = now
			}
			c.mu.Unlock()
			return v, nil
		}
		// The master changes the version without telling the primary, as when a file leaves the
		// chunk to its snapshots. resolve would be content with the primary's lease.
		behind := ok && v.primary
		var f *flight
		if behind {
			f = c.activateLocked()
		} else {
			f = c.resolveLocked()
		}
		c.mu.Unlock()
		if err := f.wait(ctx); err != nil && !(behind && errors.Is(err, dfserr.ErrNotPrimary)) {
			return view{}, err
		}
	}
	return view{}, dfserr.Errorf(dfserr.ErrStaleVersion, "read of chunk %s version %d: this replica has a different version", c.id, version)
}

// primaryView returns a view of this server as the active primary, of at least the given version.
// It activates the chunk if necessary.
func (c *chunk) primaryView(ctx context.Context, version dfs.Version) (view, error) {
	for range maxTries {
		now := c.srv.boot.Now()
		c.mu.Lock()
		if c.usableLocked(now) && c.promised >= version {
			v, _ := c.viewLocked(now)
			c.primary.touchedAt = now
			c.mu.Unlock()
			return v, nil
		}
		f := c.activateLocked()
		c.mu.Unlock()
		if err := c.awaitActivation(ctx, f); err != nil {
			return view{}, err
		}
		if f.err != nil {
			return view{}, f.err
		}
	}
	return view{}, dfserr.Errorf(dfserr.ErrLeaseExpired, "chunk %s version %d", c.id, version)
}

// resolveAgain looks up the configuration again, even though the replica has a view.
func (c *chunk) resolveAgain(ctx context.Context) error {
	c.mu.Lock()
	f := c.resolveLocked()
	c.mu.Unlock()
	return f.wait(ctx)
}

// resolveLocked starts resolve, or returns the one in progress.
func (c *chunk) resolveLocked() *flight {
	if c.reader.resolving != nil {
		return c.reader.resolving
	}
	f := newFlight()
	c.reader.resolving = f
	c.srv.start(func() {
		ctx, cancel := context.WithTimeout(c.srv.ctx, c.srv.cfg.CopyTimeout+2*c.srv.cfg.MasterTimeout)
		defer cancel()
		f.err = c.resolve(ctx)
		c.mu.Lock()
		c.reader.resolving = nil
		c.mu.Unlock()
		close(f.done)
	})
	return f
}

// resolve asks the master for the committed configuration, within the current serving period. If
// this server is its primary, it becomes active. Otherwise it catches up through the primary, if
// needed.
func (c *chunk) resolve(ctx context.Context) error {
	c.mu.Lock()
	primary := c.role == rolePrimary
	c.mu.Unlock()
	if primary {
		if _, err := c.primaryView(ctx, 0); !errors.Is(err, dfserr.ErrNotPrimary) {
			return err
		}
	}
	var err error
	for range maxTries {
		if err = c.resolveFromMaster(ctx); !errors.Is(err, errPrimaryGone) {
			return err
		}
	}
	return err
}

// errPrimaryGone says that the primary was unreachable and has been reported to the master.
var errPrimaryGone = dfserr.Errorf(dfserr.ErrUnavailable, "the primary cannot be reached")

// resolveFromMaster implements resolve for a replica that is not known to be the primary.
//
// It notes the serving period before it asks the master, and the answer counts only in that period.
// Otherwise:
//  1. The master replies that this replica is in the configuration, and the reply is delayed.
//  2. The serving lease expires, and the master removes the replica. The new configuration
//     acknowledges a write.
//  3. A new period begins, and the reply arrives. The replica serves the old bytes for that whole
//     period.
func (c *chunk) resolveFromMaster(ctx context.Context) error {
	leave, err := c.srv.store().AdmitRead(c.id) // it may open the log, and outlast the read
	if err != nil {
		return err
	}
	defer leave()
	period, err := c.srv.serving.wait(ctx, c.srv.cfg.PeerTimeout)
	if err != nil {
		return err
	}
	if cfg := c.takePrefetched(ctx, period); cfg != nil && (c.confirm(cfg, period) || c.tryBecomeReader(cfg, period)) {
		return nil
	}
	c.mu.Lock()
	begun := lookup{period, c.reader.stops}
	c.mu.Unlock()
	wire, err := c.srv.lookupAndPrefetch(ctx, c.id, period)
	if err != nil {
		return err
	}
	if wire.GetStripe() != nil {
		return c.adoptCoded(wire, begun)
	}
	cfg, err := c.srv.learnConfig(wire)
	if err != nil {
		return err
	}
	if !cfg.has(c.srv.ID()) {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d has no replica on this server", c.id, cfg.version)
	}
	if c.confirm(cfg, period) || c.tryBecomeReader(cfg, period) {
		return nil
	}
	if cfg.primary() == c.srv.ID() {
		_, err := c.primaryView(ctx, cfg.version)
		return err
	}
	peer, err := c.srv.peer(cfg.primary())
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, c.srv.cfg.CopyTimeout)
	defer cancel()
	asked := []uint64{0, uint64(c.srv.ID())} // first ask whether the primary is active, then ask to be prepared
	if !c.prepared(cfg.version) {
		asked = asked[1:]
	}
	for _, unprepared := range asked {
		reply, err := peer.Committed(limited, &dfsv1.CommittedRequest{Chunk: uint64(c.id), Version: uint64(cfg.version), Unprepared: unprepared})
		if err != nil {
			return c.primaryFailed(ctx, cfg.primary(), cfg.version, err)
		}
		c.confirmActivation(reply.GetActivation())
		if c.confirm(cfg, period) {
			return nil
		}
	}
	return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d: this replica is not up to date", c.id, cfg.version)
}

// prepared reports whether this replica is a secondary of the version and has caught up.
func (c *chunk) prepared(version dfs.Version) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.role == roleSecondary && c.ready && c.promised == version
}

// confirmActivation records that the primary is active under the given activation number. Older
// releases do not send the number, and pass 0.
func (c *chunk) confirmActivation(activation uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.role == roleSecondary && c.ready && (activation == c.activation || activation == 0) {
		c.completeLocked()
	}
}

// primaryFailed reports an unreachable or unresponsive primary to the master, and then returns
// errPrimaryGone. It returns other errors unchanged.
func (c *chunk) primaryFailed(ctx context.Context, primary dfs.ServerID, version dfs.Version, err error) error {
	if !errors.Is(err, dfserr.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
		return err
	}
	if !rpc.IsSilent(err) { // otherwise the failure detector has already checked
		addr, lookupErr := c.srv.members.lookup(primary)
		if lookupErr != nil || c.srv.reachable(ctx, primary, addr) {
			return err
		}
	}
	c.srv.log.Warn("cannot reach primary", "chunk", c.id, "version", version, "server", primary, "error", err)
	if _, reportErr := c.srv.reportFailure(ctx, c.id, failure{server: primary, version: version, reason: err.Error()}); reportErr != nil {
		return reportErr
	}
	return errPrimaryGone
}

// confirm records that cfg is current for this serving period, if the replica has caught up in it.
func (c *chunk) confirm(cfg *chunkConfig, period uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.role != roleSecondary && c.role != roleReader || !c.ready || !c.complete || c.promised != cfg.version ||
		!c.srv.serving.holds(period, c.srv.boot.Now()) {
		return false
	}
	c.reader.currentIn = period
	return true
}
