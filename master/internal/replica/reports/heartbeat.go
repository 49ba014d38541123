package reports

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/dirreport"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/minrelease"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

// Limits on what a heartbeat may carry.
const (
	maxDisks          = 256
	maxHeartbeatItems = 1 << 16 // per list of chunks
	maxAddrBytes      = 256
	maxTextBytes      = 256
)

// Heartbeat registers a chunkserver and answers its heartbeats until the stream ends.
func (rc *Receiver) Heartbeat(stream grpc.BidiStreamingServer[dfsv1.HeartbeatRequest, dfsv1.HeartbeatReply]) error {
	ctx := stream.Context()
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	hello, err := rc.checkHello(first)
	if errors.Is(err, dfserr.ErrWrongCluster) {
		return errors.Join(err, rc.checkAccidentalBootstrap(hello, dfs.ClusterID(first.GetClusterId())))
	}
	if err != nil {
		return err
	}
	if err := errors.Join(checkBeat(first), rc.CheckCaller(ctx, hello.Server)); err != nil {
		return err
	}
	if err := rc.checkRelease(ctx, hello, first); err != nil {
		return err
	}
	if err := rc.checkReachable(ctx, hello); err != nil {
		return err
	}
	known, err := rc.recordServer(ctx, hello, first)
	if err != nil {
		return err
	}
	if err := rc.checkHighestIndex(hello, dfs.Index(first.GetObeyed())); err != nil {
		return err
	}
	if before, _ := rc.Fleet.Lookup(hello.Server); before.Incarnation != hello.Incarnation {
		// Clean up after the previous process before the new one can get any work: end its copies,
		// and drop a connection that is waiting to be retried.
		rc.repairs.ServerLost(hello.Server)
		rc.Pool.Forget(hello.Addr)
	}
	if err := rc.recordReturn(ctx, known, first); err != nil {
		return err
	}
	rebooted := !first.GetSameRun()
	if rebooted {
		rc.defects.RecordPowerLoss(hello.Server)
	}
	reg := &fleet.Registration{Host: rpc.CallerHost(ctx), Rebooted: rebooted, DiskIndex: dfs.Index(known.GetNoted())}
	reg.AbsentDisks, reg.AbsentIndex = known.GetAbsentDisks(), dfs.Index(known.GetAbsentNoted())
	reg.HadMaster = len(first.GetMembers()) > 0 // a process learns the member list only from a master
	reg.Rejoined = known.GetAddr() != "" && !reg.HadMaster
	reg.MayLackWrites = reg.Rebooted || first.GetNoted() < known.GetNoted() || len(absentDisks(first)) > 0
	if reg.Since, err = rc.Records.Index(); err != nil {
		return err
	}
	reg.AbsentSince = absentSince(known, first, reg.Since)
	if err := rc.Fleet.Register(hello, beatOf(first), reg); err != nil {
		return err
	}
	rc.Log.Info("chunkserver registered", "server", hello.Server.String(), "addr", hello.Addr, "rack", hello.Rack, "class", dfs.ClassName(hello.Class))
	rc.recordMachine(ctx, hello)
	rc.repairs.Wake()
	err = rc.heartbeats(stream, hello, reg, first)
	if rc.Fleet.Unregister(hello.Server, reg) {
		rc.Log.Warn("chunkserver's heartbeat stream ended", "server", hello.Server.String(), "addr", hello.Addr, "error", err)
		rc.Go(func(ctx context.Context) { rc.watchProcess(ctx, hello) })
	}
	return err
}

// checkRelease refuses a server whose release is too old. It then counts as down.
func (rc *Receiver) checkRelease(ctx context.Context, h cluster.Hello, beat *dfsv1.HeartbeatRequest) error {
	err := minrelease.CheckChunkserver(ctx, beat)
	if err == nil {
		return nil
	}
	if rc.refusalLogs.Allow(0, h.Server) {
		rc.Log.Error("chunkserver rejected", "server", h.Server.String(), "addr", h.Addr, "error", err)
	}
	rc.Fleet.Refused(h, dfserr.Words(err))
	return err
}

// checkReachable checks that a server on another machine accepts connections at its advertised
// address. With a closed port or a wrong address it would count as alive, and stall every client
// that is sent there.
func (rc *Receiver) checkReachable(ctx context.Context, h cluster.Hello) error {
	if rpc.CallerHost(ctx) == "" {
		return nil
	}
	if err := rc.Pool.Probe(ctx, h.Addr); err != nil {
		rc.Log.Warn("cannot reach chunkserver at its advertised address; not registering it",
			"server", h.Server.String(), "addr", h.Addr, "error", err)
		return dfserr.Errorf(dfserr.ErrUnavailable,
			"the master cannot reach this chunkserver at %s: open the port, or correct 'advertise' (%s)",
			h.Addr, dfserr.Words(err))
	}
	return nil
}

// reachEvery is the interval between reachability checks. A server counts as unreachable after
// reachTries consecutive failures.
const (
	reachEvery = 20 * time.Second
	reachTries = 3
)

// awaitUnreachable returns an error once a server that still sends heartbeats can no longer be
// reached, for example because its port was closed. It returns nil when ctx ends.
func awaitUnreachable(ctx context.Context, reach func(context.Context) error) error {
	failed := 0
	for range replicaenv.Ticks(ctx, reachEvery) {
		err := reach(ctx)
		if failed++; err == nil {
			failed = 0
		}
		if failed == reachTries && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// checkAccidentalBootstrap stops this master if a chunkserver has data of another cluster while
// this cluster is still empty (see Config.WrongCluster).
func (rc *Receiver) checkAccidentalBootstrap(h cluster.Hello, other dfs.ClusterID) error {
	v, err := rc.Meta.View()
	if err != nil {
		return err
	}
	defer v.Close()
	stats, err := v.Stats()
	if err != nil || stats.Inodes > 1 { // more than the root directory
		return err
	}
	known := false
	if err := v.Servers(func(dfs.ServerID, *dfsv1.ServerRecord) bool {
		known = true
		return false
	}); err != nil || known || rc.WrongCluster == nil {
		return err
	}
	rc.WrongCluster(dfserr.Errorf(dfserr.ErrWrongCluster, "chunkserver %s at %s has data of cluster %s", h.Server, h.Addr, other))
	return nil
}

// checkHighestIndex stops this master if a chunkserver has seen a higher index than this master's.
// This master is then an old copy, or has been replaced.
func (rc *Receiver) checkHighestIndex(h cluster.Hello, highestIndex dfs.Index) error {
	at, err := rc.Records.Index()
	if err != nil || highestIndex <= at {
		return err
	}
	err = dfserr.Errorf(dfserr.ErrUnavailable, "the master at %s is at index %d, but chunkserver %s at %s has seen a master at index %d",
		rc.Addr, at, h.Server, h.Addr, highestIndex)
	rc.Log.Error("this master is an old copy or has been replaced by another; stop it", "error", err)
	if rc.Superseded != nil {
		rc.Superseded(err)
	}
	return err
}

// recordServer commits a server's address, rack and class if they are new or changed, and returns
// its previous record. It refuses an unknown server that has data of this cluster. Such a server
// joined after the backup that the master was restored from, and was away during the restore. Its
// replicas may be the newest, but would be treated as stale or deleted.
func (rc *Receiver) recordServer(ctx context.Context, h cluster.Hello, first *dfsv1.HeartbeatRequest) (known *dfsv1.ServerRecord, err error) {
	if h.Server == 0 || h.Addr == "" {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "register chunkserver %s at %q: an id and an address are required", h.Server, h.Addr)
	}
	v, err := rc.Records.Read(ctx)
	if err != nil {
		return nil, err
	}
	known, err = v.Server(h.Server)
	v.Close()
	if err != nil || known != nil && known.GetAddr() == h.Addr && known.GetRack() == h.Rack && known.GetClass() == h.Class {
		return known, err
	}
	if known == nil && first.GetClusterId() != 0 && first.GetChunks() > 0 {
		err := dfserr.Errorf(dfserr.ErrBusy,
			"chunkserver %s at %s has data of this cluster but is not in its metadata: "+
				"the master was restored, while this server was unreachable, from a backup that is older than the server. "+
				"The data has not been touched. To keep it, run 'dfs admin restore' with that backup "+
				"again while this server is running. To discard it, empty the server's directories",
			h.Server, h.Addr)
		rc.Log.Error("chunkserver rejected", "error", err)
		return nil, err
	}
	if err := cmp.Or(rc.Fleet.Conflict(h), rc.checkClone(h, known, dfs.Index(first.GetObeyed()))); err != nil {
		return nil, err
	}
	_, err = rc.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Server{Server: &dfsv1.ServerCommand{
		Server: uint64(h.Server), Addr: h.Addr, Rack: h.Rack, Class: h.Class, Machine: known.GetMachine(),
	}}})
	return known, err
}

// cloneTimeout is how long a silent chunkserver's id is protected from clones at other addresses.
// It is long enough for an upgrade.
const cloneTimeout = 10 * time.Minute

// checkClone refuses a chunkserver that may be a clone of the one at the recorded address: either
// its disks are out of date, or the recorded server has had no time to register with this leader.
func (rc *Receiver) checkClone(h cluster.Hello, known *dfsv1.ServerRecord, highestIndex dfs.Index) error {
	before, ok := rc.Fleet.Lookup(h.Server)
	oldHost, oldPort, err := net.SplitHostPort(known.GetAddr())
	if !ok || err != nil || oldPort == "0" || known.GetAddr() == h.Addr { // port 0 follows a relocation or a replacement
		return nil
	}
	if host, _, _ := net.SplitHostPort(h.Addr); host != oldHost && rc.Fleet.Returning([]dfs.ServerID{h.Server}, fleet.ReregisterGrace) {
		return dfserr.Errorf(dfserr.ErrServerConflict, "register chunkserver %s at %s: it may still be running at %s", h.Server, h.Addr, known.GetAddr())
	}
	if highestIndex >= dfs.Index(known.GetNoted()) || time.Since(before.HeardAt) > cloneTimeout {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrServerConflict,
		"register chunkserver %s at %s: its disks are an old copy of those at %s, "+
			"whose last heartbeat was %v ago. If that machine is permanently lost, "+
			"try again when it has been down for %v; otherwise join this one again with empty disks",
		h.Server, h.Addr, known.GetAddr(), time.Since(before.HeardAt).Round(time.Second), cloneTimeout)
}

// checkHello validates a server's registration.
func (rc *Receiver) checkHello(req *dfsv1.HeartbeatRequest) (cluster.Hello, error) {
	h := cluster.Hello{
		Server: dfs.ServerID(req.GetServer()), Incarnation: req.GetIncarnation(),
		Addr: req.GetAddr(), Rack: req.GetRack(), Software: req.GetSoftware(), MachineID: req.GetMachineId(),
		Local: rpc.IsLoopback(rc.Addr) && rpc.IsLoopback(req.GetAddr()), // a server that reaches the master over loopback is on its host
	}
	if id := dfs.ClusterID(req.GetClusterId()); id != 0 && id != rc.ClusterID {
		return h, dfserr.Errorf(dfserr.ErrWrongCluster,
			"chunkserver %s at %s belongs to cluster %s, but this is cluster %s (correct the master's address. "+
				"If the master's disk was not mounted, mount it. If that disk is lost, "+
				"run 'dfs admin restore', which needs the chunkserver's data)",
			h.Server, h.Addr, id, rc.ClusterID)
	}
	if h.Incarnation == 0 {
		return h, dfserr.Errorf(dfserr.ErrInvalid, "chunkserver %s sent no incarnation number", h.Server)
	}
	if len(h.Addr) > maxAddrBytes || len(h.Rack) > maxTextBytes || len(h.Software) > maxTextBytes || len(h.MachineID) > maxTextBytes {
		return h, dfserr.Errorf(dfserr.ErrInvalid, "chunkserver %s: address, rack, machine or version is too long", h.Server)
	}
	var err error
	if h.Class, err = dfs.ParseClass(req.GetClass()); err != nil {
		return h, dfserr.Errorf(dfserr.ErrInvalid, "chunkserver %s: %v", h.Server, err)
	}
	return h, nil
}

// checkBeat validates the sizes in a heartbeat.
func checkBeat(req *dfsv1.HeartbeatRequest) error {
	if len(req.GetDisks()) > maxDisks || len(req.GetRenewLeases()) > maxHeartbeatItems || len(req.GetBorn()) > maxHeartbeatItems ||
		len(req.GetReleaseLeases()) > maxHeartbeatItems || len(req.GetCorruptChunks()) > maxHeartbeatItems || len(req.GetUnsynced()) > maxHeartbeatItems {
		return dfserr.Errorf(dfserr.ErrInvalid, "heartbeat has too many items")
	}
	for _, d := range req.GetDisks() {
		if d.GetCapacityBytes() < 0 || d.GetFreeBytes() < 0 || d.GetUsedBytes() < 0 {
			return dfserr.Errorf(dfserr.ErrInvalid, "heartbeat: disk %q has a negative size", d.GetDir())
		}
	}
	return nil
}

// beatOf extracts the part of a heartbeat that package cluster keeps.
func beatOf(req *dfsv1.HeartbeatRequest) cluster.Beat {
	b := cluster.Beat{Chunks: req.GetChunks(), WriteRate: req.GetLoad().GetStored(), Budgets: int(min(req.GetBudgets(), dfs.MaxBudgets))}
	if ns := req.GetCertificateEndsNs(); ns > 0 {
		b.CertificateEnds = time.Unix(0, ns)
	}
	b.Directories = dirreport.Directories(req.GetDirectories())
	b.Link = speedOf(req.GetLink())
	for _, d := range req.GetDisks() {
		b.Disks = append(b.Disks, cluster.Disk{
			Dir: d.GetDir(), Capacity: d.GetCapacityBytes(), Free: d.GetFreeBytes(), Used: d.GetUsedBytes(), Failed: d.GetFailed(),
			Speed: speedOf(d), Unmounted: d.GetUnmounted(), ScrubOverdue: d.GetScrubOverdue(), InodesPercent: d.GetInodesPercent(),
			Volume: dirreport.Volume(d.GetVolume()), Fault: dfs.DiskFault(d.GetFault()), Error: d.GetError(),
		})
	}
	return b
}

// heartbeats answers a registered stream until it breaks or its registration ends.
func (rc *Receiver) heartbeats(
	stream grpc.BidiStreamingServer[dfsv1.HeartbeatRequest, dfsv1.HeartbeatReply], h cluster.Hello, reg *fleet.Registration, first *dfsv1.HeartbeatRequest,
) error {
	id, ctx := h.Server, stream.Context()
	type received struct {
		req *dfsv1.HeartbeatRequest
		err error
	}
	requests := make(chan received)
	rc.Go(func(context.Context) {
		for {
			req, err := stream.Recv()
			select {
			case requests <- received{req, err}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	})
	lost := make(chan error, 1)
	rc.Go(func(context.Context) {
		if err := awaitUnreachable(ctx, func(ctx context.Context) error { return rc.checkReachable(ctx, h) }); err != nil {
			lost <- err
		}
	})
	var sent fleet.SentLists
	number, evidence := first.GetNumber(), ""
	disks := rc.diskEvent(id, first)
	hearTime := func(int64) {}
	if rc.ClockOf != nil {
		server, _ := rc.Fleet.Lookup(id)
		hearTime = rc.ClockOf(h, server.Machine)
	}
	hearTime(first.GetTimeNs())
	reg.SetLoad(first.GetLoad())
	if err := rc.processHeartbeat(id, reg, first); err != nil {
		return err
	}
	for {
		// Confirm the leadership first. A new leader waits for one serving lease from its start,
		// and then lets primaries write without the replicas that it has dropped. A deposed
		// leader that kept renewing leases would let those replicas serve old bytes.
		if _, err := rc.Meta.ReadBarrier(ctx); err != nil {
			return err
		}
		if err := stream.Send(rc.heartbeatReply(id, reg, number, &sent)); err != nil {
			return err
		}
		select {
		case r := <-requests:
			if errors.Is(r.err, io.EOF) {
				return nil
			}
			if r.err != nil {
				return r.err
			}
			if err := checkBeat(r.req); err != nil {
				return err
			}
			if err := minrelease.CheckChunkserver(ctx, r.req); err != nil {
				return err // The report shows the refusal after the server's next attempt.
			}
			if err := rc.Fleet.Beat(id, reg, beatOf(r.req)); err != nil {
				return err
			}
			if err := rc.processHeartbeat(id, reg, r.req); err != nil {
				return err
			}
			disks = rc.followDisks(id, r.req, disks)
			evidence = rc.followVerdicts(id, r.req, evidence)
			reg.HasReply.Store(r.req.GetSwitched())
			if r.req.GetSwitched() && !r.req.GetSettling() {
				rc.Fleet.Switched(reg)
			}
			rc.diskIndexes.record(id, dfs.Index(r.req.GetNoted()))
			hearTime(r.req.GetTimeNs())
			reg.SetLoad(r.req.GetLoad())
			number = r.req.GetNumber()
		case <-reg.Kick:
			// Something changed that the server should learn before its next heartbeat is due.
		case err := <-lost:
			return err
		case <-reg.End:
			return dfserr.Errorf(dfserr.ErrUnavailable, "heartbeat stream of chunkserver %s was replaced or timed out", id)
		case <-rc.Context.Done():
			return dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", rc.Addr)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// processHeartbeat handles the lists of leases and of born, unsynced and corrupt chunks.
func (rc *Receiver) processHeartbeat(id dfs.ServerID, reg *fleet.Registration, req *dfsv1.HeartbeatRequest) error {
	for _, c := range rc.Fleet.Leases.Renew(id, reg, req.GetRenewLeases(), req.GetReleaseLeases()) {
		// If the server is no longer the primary, its lease is not renewed. It finds out when it
		// uses the old version.
		r, err := rc.Records.Chunk(c)
		if err != nil || !r.Replicated() || r.Replicas[0] != id {
			continue
		}
		rc.defects.RecordReportedUnsynced(c, id) // even if the grant fails
		if _, _, err := rc.Fleet.Leases.Grant(c, r.Inode, r.Version, id); err != nil {
			rc.Log.Debug("cannot grant a lease that a heartbeat reports", "chunk", c.String(), "server", id.String(), "error", err)
		}
	}
	reg.DisksPresent.Store(req.GetDisksPresent())
	rc.births.add(id, req.GetBorn())
	if req.GetReportOutdated() {
		rc.Fleet.WantReport(id)
	}
	for _, c := range req.GetUnsynced() {
		rc.defects.RecordReportedUnsynced(dfs.ChunkID(c), id)
	}
	if !req.GetSettling() && rc.Fleet.Inherited.UnsyncedReported(id) {
		rc.repairs.Wake() // the scan may now find that no inherited unsynced chunk is unknown
	}
	for _, c := range req.GetCorruptChunks() {
		rc.repairs.RecordCorrupt(dfs.ChunkID(c), id)
	}
	return nil
}

// heartbeatReply builds the reply to the request with the given number. The server measures its
// serving lease from when it sent that request, which is earlier than the time that the fleet uses.
func (rc *Receiver) heartbeatReply(id dfs.ServerID, reg *fleet.Registration, number uint64, sent *fleet.SentLists) *dfsv1.HeartbeatReply {
	serving, report := rc.Fleet.GrantServingLease(id, reg)
	reply := &dfsv1.HeartbeatReply{
		ClusterId:      uint64(rc.ClusterID),
		Number:         number,
		SupportedLevel: fsm.Level,
		ServingLeaseMs: serving.Milliseconds(),
		WriteLeaseMs:   rc.WriteLease.Milliseconds(),
		ReportChunks:   report,
		IntervalMs:     rc.HeartbeatInterval.Milliseconds(),
		MinReplicas:    uint32(rc.Settings().MinReplicas),
		Noted:          uint64(reg.DiskIndex),
		AbsentDisks:    reg.AbsentDisks,
		AbsentNoted:    uint64(reg.AbsentIndex),
		Rejoined:       reg.Rejoined,
		Device:         rc.Device,
		Room:           rc.MinFreeBytes,
		Masters:        rc.Masters(),
		TimeNs:         time.Now().UnixNano(),
		PowerFailedAt:  rc.PowerFailedAt(),
	}
	reply.Sound, reply.Short = rc.defects.RecoveryStatus(id, reg)
	if index, err := rc.Records.Index(); err == nil { // other callers notice a failure of the store
		reply.Index = uint64(index)
	}
	sent.AddAdmissions(reply, rc.Admissions())
	if rc.Permits != nil {
		rc.Permits.Keys(id, reply)
	}
	rc.Fleet.AddMembers(reply, sent)
	rc.Fleet.AddVerdicts(reply, id)
	return reply
}

// Timing of watchProcess. Writers wait for its result, so the first probes come quickly.
const (
	watchFirst = 2 * time.Millisecond
	watchLast  = 200 * time.Millisecond
	watchFor   = 10 * time.Second
)

// watchProcess dials a server whose stream broke until the dial is refused, the server returns or
// watchFor has passed. One dial is not enough, because a dying process may close its listener after
// its connections.
func (rc *Receiver) watchProcess(ctx context.Context, h cluster.Hello) {
	ctx, cancel := context.WithTimeout(ctx, watchFor)
	defer cancel()
	pause := rpc.Backoff{First: watchFirst, Last: watchLast}
	for {
		if s, ok := rc.Fleet.Lookup(h.Server); !ok || s.State != cluster.Unknown || s.Incarnation != h.Incarnation {
			return
		}
		dialedAt := time.Now()
		if err := rc.Calls.Probe(ctx, h.Server, h.Addr); rpc.IsRefused(err) {
			rc.Log.Warn("chunkserver process has exited", "server", h.Server.String(), "addr", h.Addr)
			rc.Fleet.Gone(h.Server, h.Incarnation, dialedAt)
			rc.repairs.Wake()
			return
		}
		if pause.Wait(ctx) != nil {
			return
		}
	}
}
