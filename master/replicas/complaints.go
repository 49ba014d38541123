package replicas

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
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
	maxComplaints = 10_000
	complaintTTL  = 10 * time.Second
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
			c.expireLocked(now)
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

// throttle limits an action to once per replica and throttleInterval. It keeps at most
// maxComplaints entries.
type throttle struct {
	mu    sync.Mutex
	begun map[complaintKey]time.Time // guarded by mu
}

// throttleInterval is the minimum time between two actions on one replica, however often it is
// reported.
const throttleInterval = 10 * time.Second

// allow reports whether the action may run now, and if so records it.
func (v *throttle) allow(chunk dfs.ChunkID, server dfs.ServerID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	now, k := time.Now(), complaintKey{chunk, server}
	if at, ok := v.begun[k]; ok && now.Sub(at) < throttleInterval {
		return false
	}
	if len(v.begun) >= maxComplaints {
		maps.DeleteFunc(v.begun, func(_ complaintKey, at time.Time) bool { return now.Sub(at) >= throttleInterval })
	}
	if len(v.begun) >= maxComplaints {
		return false
	}
	if v.begun == nil {
		v.begun = map[complaintKey]time.Time{}
	}
	v.begun[k] = now
	return true
}

// verifyReplica makes a server verify its whole replica after a report that it is corrupt. The
// report has no other effect, because the reporter may have faulty memory or be malicious.
// Corruption that the server confirms is handled as if its scrubber had found it.
func (rs *Replicas) verifyReplica(chunk dfs.ChunkID, server dfs.ServerID, reason string) {
	r, err := rs.chunkRecord(chunk)
	if err != nil || !slices.Contains(r.Replicas, server) || rs.repairs.isCorrupt(chunk, server) || !rs.verifyThrottle.allow(chunk, server) {
		return
	}
	rs.background(func(ctx context.Context) {
		state, err := rs.statVerified(ctx, server, chunk, false)
		if err != nil {
			rs.cfg.Log.Warn("cannot verify replica that was reported as corrupt",
				"chunk", chunk.String(), "server", server.String(), "reason", reason, "error", err)
			return
		}
		rs.cfg.Log.Warn("verified replica that was reported as corrupt",
			"chunk", chunk.String(), "server", server.String(), "reason", reason, "outcome", state.GetState())
		if state.GetState() == "corrupt" {
			rs.repairs.corrupt(chunk, server)
		}
	})
}

// forget drops the complaints about a chunk that has been reconfigured.
func (c *complaints) forget(chunk dfs.ChunkID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k := range c.open {
		if k.chunk == chunk {
			delete(c.open, k)
		}
	}
}

func (c *complaints) expireLocked(now time.Time) {
	for k, t := range c.open {
		if now.Sub(t.last) > complaintTTL {
			delete(c.open, k)
		}
	}
}

// ReportFailure handles a complaint about a replica and returns the chunk's resulting
// configuration. It only returns the configuration if the request names no server, or comes from a
// chunkserver that is not a member. reader means that the caller may only read the chunk.
func (rs *Replicas) ReportFailure(ctx context.Context, r *dfsv1.ReportFailureRequest, reader bool) (*dfsv1.ReportFailureReply, error) {
	// The caller must be able to rely on a reply that shows no change.
	if _, err := rs.meta.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	id, reporter := dfs.ChunkID(r.GetChunk()), dfs.ServerID(r.GetReporter())
	if reporter != 0 {
		if err := rs.cfg.CheckCaller(ctx, reporter); err != nil {
			return nil, err
		}
	}
	if r.GetServer() == 0 && reporter != 0 {
		return rs.lookupReply(id, r.GetPrefetch(), reporter)
	}
	if r.GetServer() == 0 || reporter != 0 && !rs.hasReplica(id, reporter) {
		return rs.failureReply(id, reporter)
	}
	reason := r.GetReason()
	if len(reason) > maxTextBytes {
		reason = reason[:maxTextBytes]
	}
	if r.GetCorrupt() {
		rs.verifyReplica(id, dfs.ServerID(r.GetServer()), reason)
		if reporter == 0 { // a client, which reads from another replica
			return rs.failureReply(id, reporter)
		}
	}
	_, err := rs.handleComplaint(ctx, complaint{
		chunk: id, version: dfs.Version(r.GetVersion()), server: dfs.ServerID(r.GetServer()),
		reporter: reporter, reader: reader, full: r.GetFull(), reason: reason,
	})
	if err != nil {
		return nil, err
	}
	return rs.failureReply(id, reporter)
}

func (rs *Replicas) hasReplica(id dfs.ChunkID, server dfs.ServerID) bool {
	r, err := rs.chunkRecord(id)
	return err == nil && slices.Contains(r.Replicas, server)
}

// lookupReply is failureReply with the configurations of further chunks.
func (rs *Replicas) lookupReply(id dfs.ChunkID, prefetch []uint64, reporter dfs.ServerID) (*dfsv1.ReportFailureReply, error) {
	reply, err := rs.failureReply(id, reporter)
	if err != nil {
		return nil, err
	}
	free := dfs.PrefetchBytes
	for _, other := range prefetch[:min(len(prefetch), dfs.PrefetchMax)] {
		found, err := rs.failureReply(dfs.ChunkID(other), reporter)
		if size := proto.Size(found); err == nil && size <= free {
			free -= size
			reply.Prefetched = append(reply.Prefetched, found.GetConfig())
		}
	}
	return reply, nil
}

func (rs *Replicas) failureReply(id dfs.ChunkID, reporter dfs.ServerID) (*dfsv1.ReportFailureReply, error) {
	v, err := rs.meta.View()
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
	rs.Fill(config)
	switch has := func(r *dfsv1.ServerAddr) bool { return dfs.ServerID(r.GetServer()) == reporter }; {
	case reporter == 0:
	case slices.ContainsFunc(config.GetReplicas(), has):
		rs.sealed(config)
	default:
		config.Seed = nil // the seed is file data, and the reporter is not a member
	}
	return &dfsv1.ReportFailureReply{Config: config, Index: uint64(v.Index())}, nil
}
