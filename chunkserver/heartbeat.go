package chunkserver

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs/chunkserver/store"
	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/dirreport"
	"dfs/internal/join"
	"dfs/internal/resolver"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// firstInterval is the heartbeat interval until the master sets one.
	firstInterval = 500 * time.Millisecond
	// longestPause bounds the backoff while masters refuse connections or are not the leader. Such
	// attempts are cheap, and the server should register as soon as there is a leader.
	longestPause = 200 * time.Millisecond
	// reportAfter is how long the server searches for a leader before it logs a warning. It is
	// longer than an election. At startup the server waits a quarter of this.
	reportAfter = 2 * time.Second
	// remindAfter is how often the server repeats the warning that no master is reachable.
	remindAfter = 10 * time.Minute
	// heartbeatTimeout is how long a master may leave heartbeats unanswered before the server tries
	// another one, even if it knows of no other leader.
	heartbeatTimeout = 4 * time.Second
	// conflictTimeout is how long the master may report another process with this server's id
	// before that is fatal. After a quick restart the other process is this one's predecessor.
	conflictTimeout = 20 * time.Second
	// lowSpace is the free space, in bytes, below which a disk might fill up before the next
	// heartbeat.
	lowSpace = 1 * dfs.GiB
	// reportBatch is how many chunk ids one message of a full report holds.
	reportBatch = 16 * 1024
)

// beat records the contents of one heartbeat until its reply arrives.
type beat struct {
	disks    bool // it included the disk usage
	sentAt   boottime.Instant
	renewed  []*chunk
	released []dfs.ChunkID
	born     []uint64
	corrupt  []dfs.ChunkID
}

// heartbeats maintains a stream to the leader until ctx ends. It returns only fatal errors.
func (s *Server) heartbeats(ctx context.Context) error {
	var pause resolver.Backoff
	var conflictSince time.Time
	remindAt, reminded := time.Now().Add(reportAfter/4), "" // a new reason is logged at once
	for ctx.Err() == nil {
		chosen := s.masters.Choose()
		answered, err := s.heartbeatStream(ctx, chosen)
		if st := s.storeIfOpen(); st != nil {
			st.SuspendGarbage() // the next master may have been restored from a backup
		}
		if answered {
			conflictSince = time.Time{}
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, errFatal):
			return err
		case errors.Is(err, dfserr.ErrNoAccess) && !s.masters.Elsewhere(chosen, err):
			s.serving.refuse(err)
		case errors.Is(err, dfserr.ErrServerConflict):
			if conflictSince.IsZero() {
				conflictSince = time.Now()
			} else if time.Since(conflictSince) > conflictTimeout {
				return err
			}
		}
		// An error from the leader is more informative than the redirects of its followers.
		searching := errors.Is(err, dfserr.ErrNotLeader) || rpc.IsRefused(err)
		s.masters.Failed(chosen, err)
		s.log.Debug("heartbeat to master failed", "master", chosen.Addr(), "error", err)
		if answered {
			s.log.Warn("lost connection to the master", "master", chosen.Addr(), "error", err)
			s.disconnected = true
			pause.Reset()
			remindAt, reminded = time.Now().Add(reportAfter), ""
		} else if reason := dfserr.Reason(err); time.Now().After(remindAt) || !searching && reason != reminded {
			if err = s.explain(ctx, chosen.Addr(), err); searching {
				err = s.masters.NoLeader(err)
			}
			s.log.Warn("cannot reach any master; retrying", "masters", s.masters.Addrs(), "error", err)
			s.disconnected = true
			remindAt, reminded = time.Now().Add(remindAfter), reason
		}
		wait, cancel := ctx, func() {}
		if searching {
			wait, cancel = context.WithTimeout(ctx, longestPause)
		}
		_ = pause.Wait(wait) // the loop notices the end of ctx
		cancel()
	}
	return nil
}

// explain returns err, or advice for the operator if the master at addr is of another cluster.
func (s *Server) explain(ctx context.Context, addr string, err error) error {
	member := join.Membership{Holder: s.cfg.Identity}
	if s.cfg.Identity == nil || !errors.Is(err, dfserr.ErrNoAccess) || !member.IsForeignServer(ctx, s.cfg.Network, addr) {
		return err
	}
	return dfserr.Errorf(dfserr.ErrNoAccess,
		"the server at %s does not belong to cluster %s, which this chunkserver has joined. "+
			"If that cluster has a new address, correct 'masters'. If it no longer exists, "+
			"remove the chunkserver's configuration file and run 'dfs join' for the other cluster", addr, s.cfg.Identity.Identity().Cluster)
}

// errFatal marks errors that trying another master cannot fix.
var errFatal = errors.New("this chunkserver cannot run")

// heartbeatStream registers with one master and sends heartbeats until the stream ends. answered
// reports whether the master replied at least once.
func (s *Server) heartbeatStream(ctx context.Context, chosen *resolver.Choice) (answered bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.beats.setStream(ctx)
	addr := chosen.Addr()
	h := &heartbeat{srv: s, addr: addr, sent: make(map[uint64]beat), interval: make(chan time.Duration, 1), reportWanted: make(chan struct{}, 1)}
	giveUp := func() { cancel(dfserr.Errorf(dfserr.ErrUnavailable, "master %s does not answer heartbeats", addr)) }
	var heardAt atomic.Pointer[time.Time]
	waiting := func() bool { at := heardAt.Load(); return at == nil || time.Since(*at) >= resolver.Silence }
	probe, timeout := s.masters.Watch(ctx, chosen, giveUp, waiting), time.AfterFunc(heartbeatTimeout, giveUp)
	defer probe.Stop()
	defer timeout.Stop()
	conn, err := s.control.GetUp(ctx, addr, 0)
	if err != nil {
		return false, err
	}
	if h.stream, err = dfsv1.NewClusterClient(conn).Heartbeat(ctx); err != nil {
		return false, err
	}
	s.start(func() { h.sendReports(ctx) })
	done := make(chan struct{})
	s.start(func() {
		defer close(done)
		h.send(ctx, cancel)
	})
	for {
		var reply *dfsv1.HeartbeatReply
		if reply, err = h.stream.Recv(); err != nil {
			break
		}
		heardAt.Store(new(time.Now()))
		probe.Reset(resolver.Silence)
		timeout.Reset(heartbeatTimeout)
		if !answered {
			if err = s.checkMasterRelease(addr, reply.GetSupportedLevel()); err != nil {
				break
			}
		}
		if err = h.handleReply(reply); err != nil {
			break
		}
		answered = true
		s.masters.Answered(chosen)
		if s.disconnected {
			s.log.Info("connected to the master", "master", addr)
			s.disconnected = false
		}
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		err = cause
	}
	cancel(nil)
	<-done
	h.requeue()
	return answered, err
}

// requeue queues the lease releases and born chunks of unanswered heartbeats for the next stream.
func (h *heartbeat) requeue() {
	s := h.srv
	s.beats.mu.Lock()
	defer s.beats.mu.Unlock()
	for n, b := range h.sent {
		if n > h.answered {
			s.beats.released = append(s.beats.released, b.released...)
			s.beats.queueBornLocked(b.born...)
		}
	}
}

// heartbeat is the state of one heartbeat stream.
type heartbeat struct {
	srv          *Server
	stream       grpc.BidiStreamingClient[dfsv1.HeartbeatRequest, dfsv1.HeartbeatReply]
	addr         string
	interval     chan time.Duration // passes a new interval to send
	reportWanted chan struct{}      // holds at most one token: send a chunk report
	switched     atomic.Bool        // a reply has ended the serving period that preceded this stream
	unsynced     []uint64           // unsynced chunks that are still to be reported; owned by send
	losses       lossNotices        // owned by send
	disksChecked bool               // the disks were checked against the master's record; owned by handleReply
	granted      bool               // this stream has granted a serving lease; owned by handleReply

	lastSeqs map[dfs.ChunkID]dfs.Seq // see activeChunks; owned by send

	sent     map[uint64]beat // guarded by srv.beats.mu: the last answered and all unanswered beats, by number
	answered uint64          // guarded by srv.beats.mu: number of the last answered beat
}

// send sends a heartbeat at each interval, and at once after beatNow.
func (h *heartbeat) send(ctx context.Context, cancel context.CancelCauseFunc) {
	every := firstInterval
	tick := time.NewTicker(every)
	defer tick.Stop()
	for number := uint64(1); ; number++ {
		req, b := h.compose(number)
		s := h.srv
		s.beats.mu.Lock()
		h.sent[number] = b
		s.beats.mu.Unlock()
		if err := h.stream.Send(req); err != nil {
			return // Recv returns the cause
		}
		select {
		case <-tick.C:
		case <-s.beats.wake:
		case every = <-h.interval:
			tick.Reset(every)
			select {
			case <-tick.C:
			case <-s.beats.wake:
			case <-ctx.Done():
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// compose builds a heartbeat from the server's state.
func (h *heartbeat) compose(number uint64) (*dfsv1.HeartbeatRequest, beat) {
	s := h.srv
	if number == 1 {
		h.unsynced = s.unsyncedAsSecondary()
	}
	now := h.unsynced[:min(len(h.unsynced), reportBatch)]
	h.unsynced = h.unsynced[len(now):]
	short := rpc.ShortOfDescriptors()
	req := &dfsv1.HeartbeatRequest{Number: number, Settling: !s.disksSynced.Load() || len(h.unsynced) > 0, Unsynced: now, Switched: h.switched.Load()}
	if number == 1 {
		req.Server, req.ClusterId, req.Addr, req.Rack = uint64(s.ID()), uint64(s.clusterID()), s.Addr(), s.cfg.Rack
		req.Class, _ = dfs.ParseClass(s.cfg.Class) // Validate has checked it
		req.Software, req.Incarnation, req.KeepsDeleted = s.cfg.Software, s.incarnation, true
		req.Obeyed, req.Members = uint64(s.masterIndex.get()), s.members.list()
		req.TakesChanges, req.KeepsSnapshots, req.KeepsStripes = true, true, true
		req.RenewsReplicas, req.MachineId = true, s.cfg.Machine
	}
	if st := s.storeIfOpen(); st != nil {
		req.Noted = uint64(st.MinMasterIndex())
		if short {
			st.CloseUnused()
		}
		req.DisksPresent = st.DisksPresent()
		req.Budgets = uint32(st.Budgets())
		req.ReportOutdated = h.losses.due(st.LostLogs()+s.lateWork.Load(), number == 1)
		req.SameRun = number == 1 && (s.bootPersisted.Load() || !s.rebooted)
		req.NewDisks = number == 1 && s.newDisks
		low := false
		for _, d := range st.Usage() {
			low = low || (d.Failed == nil && d.Refusal == nil && d.Free < lowSpace)
			fault, cause := d.Fault()
			req.Disks = append(req.Disks, &dfsv1.DiskUsage{
				Dir: dirreport.Text(d.Name), CapacityBytes: d.Capacity, FreeBytes: d.Free, Failed: d.Failed != nil, UsedBytes: d.Used, Degraded: &d.Degraded,
				TakesUs: d.Takes.Microseconds(), Unmounted: d.Bare, ScrubOverdue: d.Failed == nil && s.counters.scrub.Overdue(d.Name),
				InodesPercent: int32(d.InodesPercent), Volume: dirreport.VolumeMessage(d.Volume), Fault: string(fault), Error: dirreport.Text(cause),
			})
			req.Chunks += int64(d.Replicas)
		}
		req.Directories = dirreport.Messages(s.cfg.Directories)
		s.lowSpace.Store(low)
		h.addEvidence(req)
	}
	s.addMetrics(req)
	req.Load.ShortOfDescriptors = short
	b := beat{sentAt: s.boot.Now(), renewed: s.leases(), disks: len(req.Disks) > 0}
	for _, c := range b.renewed {
		req.RenewLeases = append(req.RenewLeases, uint64(c.id))
	}
	s.beats.mu.Lock()
	defer s.beats.mu.Unlock()
	b.released = s.beats.takeReleasesLocked()
	for _, id := range b.released {
		req.ReleaseLeases = append(req.ReleaseLeases, uint64(id))
	}
	b.born, req.Born, s.beats.born = s.beats.born, s.beats.born, nil
	if number == 1 { // this may be another master, or a restarted one
		maps.Copy(s.beats.unreported, s.beats.corrupt)
	}
	for id := range s.beats.unreported {
		if len(b.corrupt) == reportBatch {
			break
		}
		b.corrupt = append(b.corrupt, id)
		req.CorruptChunks = append(req.CorruptChunks, uint64(id))
	}
	return req, b
}

// handleReply applies the master's reply to a heartbeat.
func (h *heartbeat) handleReply(reply *dfsv1.HeartbeatReply) error {
	s := h.srv
	s.recordClockOffset(reply)
	s.beats.mu.Lock()
	b, ok := h.sent[reply.GetNumber()]
	for n, sent := range h.sent {
		if ok && h.answered < n && n <= reply.GetNumber() {
			s.beats.releasesAnsweredLocked(sent.released)
		}
		if n < reply.GetNumber() { // keep the last one: the master may answer it again to push an update
			delete(h.sent, n)
		}
	}
	if ok {
		h.answered = max(h.answered, reply.GetNumber())
		for _, id := range b.corrupt {
			delete(s.beats.unreported, id)
		}
	}
	s.beats.setLeaderLocked(s.ctx, h.addr)
	s.beats.mu.Unlock()
	if !ok {
		return dfserr.Errorf(dfserr.ErrInvalid, "master %s answered heartbeat %d, which was never sent", h.addr, reply.GetNumber())
	}
	if err := s.join(dfs.ClusterID(reply.GetClusterId())); err != nil {
		return err
	}
	if !h.disksChecked { // must precede checkMasterIndex, which writes a new index to the disks
		h.disksChecked = true
		s.store().MarkStaleDisks(store.Expected{
			Index: dfs.Index(reply.GetNoted()), Rejoined: reply.GetRejoined(),
			Absent: reply.GetAbsentDisks(), AbsentIndex: dfs.Index(reply.GetAbsentNoted()),
		})
		s.store().ReserveForMaster(reply.GetDevice(), reply.GetRoom())
	}
	if err := s.checkMasterIndex(h.addr, dfs.Index(reply.GetIndex())); err != nil {
		return err
	}
	s.masters.Learn(reply.GetMasters())
	s.masterList.Store(new(reply.GetMasters()))
	if reply.GetSound() {
		s.store().ClearStaleDisks()
	}
	if !reply.GetShort() && !s.bootPersisted.Swap(true) {
		s.start(s.persistBootID)
	}
	s.members.update(reply)
	s.verdicts.last.Store(reply)
	s.powerFailedAt.Raise(reply.GetPowerFailedAt())
	if s.guard != nil {
		s.learnAdmissions(reply)
	}
	s.learnPermitKeys(reply)
	lease := time.Duration(reply.GetServingLeaseMs()) * time.Millisecond
	if lease > 0 {
		s.serving.grant(b.sentAt, lease, !h.granted)
		h.granted = true
	} else {
		s.serving.end()
	}
	if !h.switched.Swap(true) {
		s.beatNow() // a new leader delays writes until it sees Switched
	}
	write := time.Duration(reply.GetWriteLeaseMs()) * time.Millisecond
	for _, c := range b.renewed {
		c.extend(b.sentAt.Add(write-write/16), int(reply.GetMinReplicas()))
	}
	s.writeLease.Store(int64(write))
	if reply.GetReportChunks() {
		async.Wake(h.reportWanted)
	}
	if every := time.Duration(reply.GetIntervalMs()) * time.Millisecond; every > 0 {
		select {
		case h.interval <- every:
		default:
		}
	}
	if b.disks {
		s.registered()
	} else {
		s.beatNow() // the disks were not open yet, and the master places no replicas here until it knows their free space
	}
	return nil
}

// extend records a renewed write lease, and the minimum number of replicas for a write (0:
// unchanged).
func (c *chunk) extend(until boottime.Instant, minReplicas int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.role == rolePrimary && c.ready && c.primary.leaseUntil.Before(until) {
		c.primary.leaseUntil, c.primary.minReplicas = until, cmp.Or(minReplicas, c.primary.minReplicas)
	}
}

// leases returns the chunks whose write leases need renewal. These include chunks with unsynced
// data whose lease expired while no master was reachable, and chunks that are being activated,
// whose lease may already be granted.
func (s *Server) leases() []*chunk {
	now := s.boot.Now()
	var list []*chunk
	for _, c := range s.chunks.all() {
		c.mu.Lock()
		if c.primary.activating != nil ||
			c.role == rolePrimary && c.ready && (now.Before(c.primary.leaseUntil) || c.committed > c.syncedLocked()) {
			list = append(list, c)
		}
		c.mu.Unlock()
	}
	return list
}

// persistBootID records that no data lost in a power failure is missing any more. If it fails, the
// next start is treated as one after a power failure.
func (s *Server) persistBootID() {
	if err := s.store().PersistBootID(); err != nil {
		s.log.Warn("cannot record the boot id", "error", err)
	}
}

// unsyncedAsSecondary returns the chunks for which this server is a secondary with unsynced data.
// If the primary and the master both fail, only the secondaries know of that data.
func (s *Server) unsyncedAsSecondary() (ids []uint64) {
	for _, c := range s.chunks.all() {
		c.mu.Lock()
		if c.role == roleSecondary && c.ownSynced < c.localSeq {
			ids = append(ids, uint64(c.id))
		}
		c.mu.Unlock()
	}
	return ids
}

// beatNow triggers a heartbeat immediately.
func (s *Server) beatNow() {
	async.Wake(s.beats.wake)
}

// reportCorrupt queues a report of a corrupt replica. The server reports it again each time it
// finds the corruption, and whenever it registers with a master.
func (s *Server) reportCorrupt(id dfs.ChunkID, err error) {
	if known := s.beats.queueCorrupt(id); !known {
		s.log.Error("replica is corrupt", "chunk", id, "error", err)
		s.store().ProbeDisks() // the whole disk may have failed
		s.beatNow()
	}
}

// currentLeader returns the master that answered last, and a context that ends when another does.
func (s *Server) currentLeader() (addr string, lead context.Context) {
	s.beats.mu.Lock()
	defer s.beats.mu.Unlock()
	if s.beats.leader == "" {
		return s.masters.Choose().Addr(), s.ctx
	}
	return s.beats.leader, s.beats.leaderCtx
}

// replicaCopied reports the outcome of a CopyReplica order to the master.
func (s *Server) replicaCopied(ctx context.Context, cfg *chunkConfig, seq dfs.Seq, failed error) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.CopyTimeout)
	defer cancel()
	req := &dfsv1.ReplicaCopiedRequest{Server: uint64(s.ID()), Chunk: uint64(cfg.chunk), Version: uint64(cfg.version), Seq: uint64(seq)}
	if failed != nil {
		req.Error, req.ErrorReason = failed.Error(), dfserr.Reason(failed)
	}
	for {
		_, err := askLeader(ctx, s, func(ctx context.Context, conn grpc.ClientConnInterface) (*dfsv1.ReplicaCopiedReply, error) {
			return dfsv1.NewClusterClient(conn).ReplicaCopied(ctx, req)
		})
		if err == nil || dfserr.ClassOf(err) != dfserr.Backoff {
			return err
		}
		pause := time.NewTimer(copiedPause)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return err
		}
	}
}

// copiedPause is the delay between retries of ReplicaCopied.
const copiedPause = 250 * time.Millisecond
