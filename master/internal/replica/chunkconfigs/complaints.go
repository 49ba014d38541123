package chunkconfigs

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// complaints records how long clients and chunkservers have been reporting a replica that looks
// healthy to the leader. It keeps at most maxComplaints entries, each for complaintTTL after its
// last report.
type complaints struct {
	mu   sync.Mutex
	open map[complaintKey]complaintTimes // guarded by mu
}

type complaintKey struct {
	chunk  dfs.ChunkID
	server dfs.ServerID
}

type complaintTimes struct {
	version     dfs.Version
	first, last time.Time
}

const (
	maxComplaints  = 10_000
	complaintTTL   = 10 * time.Second
	maxReasonBytes = 256
)

// repeated records a complaint, and reports whether it has been recurring for at least timeout.
func (c *complaints) repeated(chunk dfs.ChunkID, server dfs.ServerID, version dfs.Version, timeout time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	k := complaintKey{chunk, server}
	t, ok := c.open[k]
	if !ok || t.version != version || now.Sub(t.last) > complaintTTL {
		if c.open == nil {
			c.open = map[complaintKey]complaintTimes{}
		}
		if len(c.open) >= maxComplaints {
			maps.DeleteFunc(c.open, func(_ complaintKey, t complaintTimes) bool { return now.Sub(t.last) > complaintTTL })
		}
		if len(c.open) < maxComplaints {
			c.open[k] = complaintTimes{version, now, now}
		}
		return false
	}
	t.last = now
	c.open[k] = t
	return now.Sub(t.first) >= timeout
}

// forget drops the complaints about a chunk that has been reconfigured.
func (c *complaints) forget(chunk dfs.ChunkID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.open, func(k complaintKey, _ complaintTimes) bool { return k.chunk == chunk })
}

// ReportFailure handles a complaint about a replica and returns the chunk's resulting
// configuration. It only returns the configuration if the request names no server, or comes from a
// chunkserver that is not a member. reader means that the caller may only read the chunk. A
// request without a version accuses no server, and says that its client is waiting.
func (co *Coordinator) ReportFailure(ctx context.Context, r *dfsv1.ReportFailureRequest, reader bool) (*dfsv1.ReportFailureReply, error) {
	// The caller must be able to rely on a reply that shows no change.
	if _, err := co.Meta.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	id, reporter := dfs.ChunkID(r.GetChunk()), dfs.ServerID(r.GetReporter())
	if reporter != 0 {
		if err := co.CheckCaller(ctx, reporter); err != nil {
			return nil, err
		}
	}
	if r.GetServer() == 0 && reporter != 0 {
		return co.lookupReply(id, r.GetPrefetch(), reporter)
	}
	if r.GetServer() == 0 || reporter != 0 && !co.Records.HasReplica(id, reporter) {
		return co.failureReply(id, reporter)
	}
	if r.GetVersion() == 0 && reporter == 0 && !reader {
		co.recordWait(id)
	}
	reason := r.GetReason()[:min(len(r.GetReason()), maxReasonBytes)]
	if r.GetCorrupt() {
		co.repairs.VerifyReplica(id, dfs.ServerID(r.GetServer()), reason)
		if reporter == 0 { // a client, which reads from another replica
			return co.failureReply(id, reporter)
		}
	}
	if r.GetFull() && r.GetServer() == r.GetReporter() && co.repairs.MoveOffFullDisk(id, reporter) {
		reply, err := co.failureReply(id, reporter)
		if err == nil {
			reply.Moving = true
		}
		return reply, err
	}
	_, err := co.handleComplaint(ctx, complaint{
		chunk: id, version: dfs.Version(r.GetVersion()), server: dfs.ServerID(r.GetServer()),
		reporter: reporter, reader: reader, writer: reporter == 0 && !reader, full: r.GetFull(), reason: reason,
	})
	if err != nil {
		return nil, err
	}
	return co.failureReply(id, reporter)
}

// recordWait has a chunk for which a writer waits leave the avoided servers. They cannot list it
// themselves until a mutation has reached them.
func (co *Coordinator) recordWait(id dfs.ChunkID) {
	r, err := co.Records.Chunk(id)
	if err != nil || !r.Replicated() {
		return
	}
	for _, member := range r.Replicas {
		if s, _ := co.Fleet.Lookup(member); s.Avoided {
			co.repairs.RecordSlow(member, []dfs.ChunkID{id})
		}
	}
}

// lookupReply is failureReply with the configurations of further chunks.
func (co *Coordinator) lookupReply(id dfs.ChunkID, prefetch []uint64, reporter dfs.ServerID) (*dfsv1.ReportFailureReply, error) {
	reply, err := co.failureReply(id, reporter)
	if err != nil {
		return nil, err
	}
	free := dfs.PrefetchBytes
	for _, other := range prefetch[:min(len(prefetch), dfs.PrefetchMax)] {
		found, err := co.failureReply(dfs.ChunkID(other), reporter)
		if size := proto.Size(found); err == nil && size <= free {
			free -= size
			reply.Prefetched = append(reply.Prefetched, found.GetConfig())
		}
	}
	return reply, nil
}

func (co *Coordinator) failureReply(id dfs.ChunkID, reporter dfs.ServerID) (*dfsv1.ReportFailureReply, error) {
	v, err := co.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	config, err := v.Config(id)
	if err != nil {
		return nil, err
	}
	if config == nil {
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	co.Fleet.Fill(config)
	switch has := func(r *dfsv1.ServerAddr) bool { return dfs.ServerID(r.GetServer()) == reporter }; {
	case reporter == 0:
	case !slices.ContainsFunc(config.GetReplicas(), has):
		config.Seed = nil // the seed is file data, and the reporter is not a member
	case config.GetStripe() != nil:
		co.Calls.ForReader(config, reporter)
	default:
		co.Calls.Sealed(config)
	}
	return &dfsv1.ReportFailureReply{Config: config, Index: uint64(v.Index())}, nil
}

// complaint is a report that a replica could not be used.
type complaint struct {
	chunk    dfs.ChunkID
	version  dfs.Version
	server   dfs.ServerID
	reporter dfs.ServerID // 0 for a client, and for the leader
	reader   bool         // the client may only read the chunk
	writer   bool         // the client may write it
	full     bool         // the replica is healthy, but has no space to grow
	reason   string
}

// about reports whether the complaint concerns a member of the chunk's current configuration. No
// complaint removes the server of a fragment: reads go on without it, and repair replaces it.
func (c *complaint) about(r *chunks.Record) bool {
	return r.Replicated() && r.Version == c.version && slices.Contains(r.Replicas, c.server)
}

// How long a complaint about a primary that the leader can reach must recur before it is accepted,
// from a chunkserver and from a client. The path between the two may really be broken, but a client
// may also be one of many on a busy machine.
const (
	repeatFor       = 3 * time.Second
	clientRepeatFor = 10 * time.Second
)

// handleComplaint acts on a complaint and returns the chunk's resulting record, which may be
// unchanged.
func (co *Coordinator) handleComplaint(ctx context.Context, c complaint) (chunks.Record, error) {
	r, err := co.Records.Chunk(c.chunk)
	if err != nil || !c.about(&r) {
		return r, err
	}
	// Check before taking the lock, because this may last until the server's serving lease expires.
	outcome := responsive
	if c.reporter != c.server {
		outcome = co.checkLiveness(ctx, c.server)
	}
	if outcome == resumed { // the reporter can retry
		return co.Records.Chunk(c.chunk)
	}
	unlock, err := co.Locks.Lock(ctx, c.chunk)
	if err != nil {
		return chunks.Record{}, err
	}
	defer unlock()
	if r, err = co.Records.Chunk(c.chunk); err != nil || !c.about(&r) {
		return r, err
	}
	if c.writer && !c.full && c.server == r.Replicas[0] && outcome != stopped {
		return co.changePrimary(ctx, c, r)
	}
	if outcome != stopped && !co.acceptComplaint(c, &r) {
		co.repairs.Observe(c.chunk)
		return r, nil
	}
	if outcome == responsive && c.reporter != 0 && c.reporter != c.server && co.Fleet.Busy(c.reporter, c.server) &&
		!co.complaints.repeated(c.chunk, c.server, c.version, repeatFor) {
		return r, nil // the reporter may have timed out only because machines are busy
	}
	if outcome != stopped && c.server != c.reporter && slices.Contains(r.Replicas, c.reporter) && co.accuserCutOff(ctx, c.reporter, c.server, r.Replicas) {
		other := c
		other.server, other.reason = c.reporter, "partitioned: other servers can reach "+c.server.String()+", which it reported as: "+c.reason
		now, err := co.excludeReplica(ctx, other, r)
		if err != nil || now.Version != r.Version {
			return now, err
		}
	}
	return co.excludeReplica(ctx, c, r)
}

// acceptComplaint decides whether a complaint about a server that has not stopped should drop its
// replica from the configuration.
//
// It accepts a member's complaint about itself, and the primary's complaint about a secondary,
// because the chain must work together. (handleComplaint asks witnesses which of the two to drop.)
// Only a replica's own server can establish that it is corrupt (VerifyReplica). A client needs only
// the primary: if a secondary does not answer, the client reads elsewhere and the replica stays. A
// secondary's or the leader's complaint about the primary counts once it has recurred for a while,
// because both sides may just be very busy. A writer's goes to changePrimary.
func (co *Coordinator) acceptComplaint(c complaint, r *chunks.Record) bool {
	switch {
	case c.full:
		return c.reporter == c.server && co.repairs.GrowsWithout(r, c.server)
	case c.reporter == c.server:
		return true
	case c.reporter == r.Replicas[0]:
		return true
	case c.server != r.Replicas[0], c.reader:
		return false
	}
	timeout := repeatFor
	if c.reporter == 0 {
		timeout = clientRepeatFor
	}
	return co.complaints.repeated(c.chunk, c.server, c.version, timeout)
}

// excludeReplica commits a configuration without the reported replica and without those on servers
// that are not alive, if Defects allows it. The caller holds the chunk's lock.
func (co *Coordinator) excludeReplica(ctx context.Context, c complaint, r chunks.Record) (chunks.Record, error) {
	// Early in a term, do not drop servers that have not registered yet along with the reported
	// one. The reported server is awaited only until its serving lease expires.
	awaited := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return s == c.server && co.Fleet.ServingLeaseExpired(s) })
	if co.Fleet.Returning(awaited, 3*co.ServingLease) {
		return r, nil
	}
	left := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return s == c.server || !co.Fleet.Alive(s) })
	now, err := co.settle(ctx, c, r, left)
	if errors.Is(err, dfserr.ErrNoReplica) {
		if late, ok := co.lateSuccessor(ctx, c, &r); ok {
			return co.settle(ctx, c, r, records.Preferring(r.Replicas, func(s dfs.ServerID) bool { return s == late }))
		}
		if co.keptLogThrottle.Allow(c.chunk, c.server) {
			co.Log.Warn("keeping replica that was reported as failed: no other reachable replica is as complete",
				"chunk", c.chunk.String(), "server", c.server.String(), "reason", c.reason)
		}
		co.repairs.Observe(c.chunk)
		return r, nil
	}
	return now, err
}

// settle ends a complaint with a new configuration. The caller holds the chunk's lock.
func (co *Coordinator) settle(ctx context.Context, c complaint, r chunks.Record, replicas []dfs.ServerID) (chunks.Record, error) {
	now, err := co.Reconfigure(ctx, c.chunk, r, replicas, c.reason)
	if errors.Is(err, dfserr.ErrStaleVersion) { // a truncation takes no chunk's lock; the reporter retries with the new version
		return co.Records.Chunk(c.chunk)
	}
	if err != nil {
		return r, err
	}
	co.complaints.forget(c.chunk)
	return now, nil
}
