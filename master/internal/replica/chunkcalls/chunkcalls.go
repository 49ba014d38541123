// Package chunkcalls has the leader's calls to chunkservers. It decides nothing and changes no
// metadata.
//
// Each call has its own timeout within the caller's deadline, so that a slow server causes only a
// bounded delay. A call also fails once the failure detector decides that its server has stopped. A
// call that has failed may still take effect later, so every order names the version for which it
// holds.
//
// The package has no lock of its own, and its only goroutines are those of the failure detector.
package chunkcalls

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/state/flaw"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// The timeouts of the calls.
const (
	StatTimeout     = 2 * time.Second
	activateTimeout = 15 * time.Second
	copyTimeout     = 5 * time.Second // to accept the order; the repair planner times the copy itself
	deleteTimeout   = 10 * time.Second
	fenceTimeout    = 2 * time.Second
	probeTimeout    = time.Second
	WitnessTimeout  = 2 * time.Second // longer than a chunkserver's own probe takes
	MeasureTimeout  = time.Minute     // the server may have to recover a long log first
	verifyTimeout   = 2 * time.Minute // for each dfs.MaxChunkSize of a log, on a slow disk
)

// Permits issues signed proofs for chunkservers, and the keys that verify them.
type Permits interface {
	// Keys adds a chunkserver's verification keys to its heartbeat reply.
	Keys(server dfs.ServerID, reply *dfsv1.HeartbeatReply)
	// Seal signs a configuration, so that chunkservers trust it whichever member forwards it.
	Seal(config *dfsv1.ChunkConfig)
	// Copy returns a permit for target to read a chunk from source, which does not know of the
	// copy.
	Copy(chunk dfs.ChunkID, target, source dfs.ServerID) []byte
}

// Caller makes the leader's calls to chunkservers. It is safe for concurrent use.
type Caller struct {
	pool     *rpc.Pool
	permits  Permits // may be nil
	fleet    *fleet.Fleet
	records  *records.Store
	settings func() *settings.Values
	detector *rpc.FailureDetector
}

// New returns a Caller, which must be closed.
func New(pool *rpc.Pool, permits Permits, f *fleet.Fleet, st *records.Store, current func() *settings.Values) *Caller {
	ca := &Caller{pool: pool, permits: permits, fleet: f, records: st, settings: current}
	ca.detector = rpc.NewFailureDetector(ca.Ping)
	return ca
}

// Close stops the failure detector.
func (ca *Caller) Close() { ca.detector.Close() }

// Sealed adds the leader's seal (Permits.Seal) to a configuration that goes to one of its members.
func (ca *Caller) Sealed(c *dfsv1.ChunkConfig) *dfsv1.ChunkConfig {
	if ca.permits != nil {
		ca.permits.Seal(c)
	}
	return c
}

// Client returns a client for a chunkserver whose calls fail once the failure detector decides
// that the server has stopped. It returns ErrUnavailable if the address is unknown.
func (ca *Caller) Client(id dfs.ServerID) (dfsv1.ChunkClient, error) {
	conn, err := ca.conn(id)
	if err != nil {
		return nil, err
	}
	return dfsv1.NewChunkClient(ca.detector.Over(conn, id)), nil
}

func (ca *Caller) conn(id dfs.ServerID) (*rpc.CallConn, error) {
	s, ok := ca.fleet.Lookup(id)
	if !ok || s.Addr == "" {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "chunkserver %s has not registered", id)
	}
	return ca.pool.GetCalls(s.Addr, id)
}

// Probe opens a new connection to a chunkserver. If rpc.IsRefused holds for the error, the process
// is gone: nothing listens at its address, or another server does.
func (ca *Caller) Probe(ctx context.Context, id dfs.ServerID, addr string) error {
	if err := ca.pool.Probe(ctx, addr); err != nil {
		return err
	}
	conn, err := ca.pool.GetServer(addr, id)
	if err != nil {
		return err
	}
	if err := ping(ctx, conn); rpc.IsRefused(err) {
		return err
	}
	return nil // any other result means that a process is listening
}

// ping checks that a chunkserver responds. The request names no chunk, so it needs neither the disk
// nor locks. Any reply counts, even an error (rpc.Answers).
func ping(ctx context.Context, conn grpc.ClientConnInterface) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := dfsv1.NewChunkClient(conn).Stat(ctx, &dfsv1.ChunkStatRequest{})
	return err
}

// Ping pings a server by id. The failure detector uses it too.
func (ca *Caller) Ping(ctx context.Context, id dfs.ServerID) error {
	conn, err := ca.conn(id)
	if err != nil {
		return err
	}
	return ping(ctx, conn)
}

// Reaches asks one chunkserver whether it can reach another.
func (ca *Caller) Reaches(ctx context.Context, from, to dfs.ServerID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, WitnessTimeout)
	defer cancel()
	c, err := ca.Client(from)
	if err != nil {
		return false, err
	}
	reply, err := c.Probe(ctx, &dfsv1.ProbeRequest{Server: uint64(to)})
	return reply.GetReached(), err
}

// Stat asks a server for the state of its replica.
func (ca *Caller) Stat(ctx context.Context, server dfs.ServerID, chunk dfs.ChunkID) (*dfsv1.ReplicaState, error) {
	return ca.StatWithin(ctx, probeTimeout, server, chunk)
}

// DiskMayHang reports whether the results of Stat point to a hung disk. A call that must open the
// log on such a disk times out, and the server refuses it once too many others wait.
func DiskMayHang(state *dfsv1.ReplicaState, err error) bool {
	return state.GetDiskHung() || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, dfserr.ErrUnavailable)
}

// StatWithin is Stat with another timeout.
func (ca *Caller) StatWithin(ctx context.Context, timeout time.Duration, server dfs.ServerID, chunk dfs.ChunkID) (*dfsv1.ReplicaState, error) {
	return ca.stat(ctx, timeout, server, &dfsv1.ChunkStatRequest{Chunk: uint64(chunk)})
}

func (ca *Caller) stat(ctx context.Context, timeout time.Duration, server dfs.ServerID, req *dfsv1.ChunkStatRequest) (*dfsv1.ReplicaState, error) {
	c, err := ca.Client(server)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reply, err := c.Stat(ctx, req)
	return reply.GetReplica(), err
}

// Verify makes a server read and verify its replica, and repair it in place if requested. It
// returns the resulting state.
func (ca *Caller) Verify(ctx context.Context, server dfs.ServerID, chunk dfs.ChunkID, repairInPlace bool) (*dfsv1.ReplicaState, error) {
	timeout := verifyTimeout
	if rec, err := ca.records.Chunk(chunk); err == nil && len(rec.Pins) > 0 {
		state, err := ca.StatWithin(ctx, MeasureTimeout, server, chunk)
		if err != nil {
			return nil, err
		}
		timeout *= time.Duration(1 + state.GetDiskBytes()/dfs.MaxChunkSize)
	}
	return ca.stat(ctx, timeout, server, &dfsv1.ChunkStatRequest{Chunk: uint64(chunk), Verify: true, Mend: repairInPlace})
}

// retentionTimeout bounds Measure, so that a client's call does not time out.
const retentionTimeout = 6 * time.Second

// Measure asks a chunk's replicas in turn what they keep for its pins. It returns nil if none that
// has the record's version answers in time.
func (ca *Caller) Measure(ctx context.Context, id dfs.ChunkID, r *chunks.Record) *dfsv1.MeasureReplicaReply {
	if r.Coded != nil { // all its pins share the present state
		reply := &dfsv1.MeasureReplicaReply{PresentBytes: r.Coded.Length}
		for _, pin := range r.Pins {
			reply.Pins = append(reply.Pins, &dfsv1.MeasureReplicaReply_Pin{Pin: uint64(pin)})
		}
		return reply
	}
	ctx, cancel := context.WithTimeout(ctx, retentionTimeout)
	defer cancel()
	for _, server := range r.Replicas {
		c, err := ca.Client(server)
		if err != nil || !ca.fleet.Alive(server) || slices.Contains(r.Joining, server) {
			continue
		}
		if reply, err := c.MeasureReplica(ctx, &dfsv1.MeasureReplicaRequest{Chunk: uint64(id), Version: uint64(r.Version)}); err == nil {
			return reply
		}
	}
	return nil
}

// HasLost reports whether the replicas of a chunk that answer all lack its state in a snapshot, or
// a part of it. The record does not show that if a repair has given up corrupt bytes, or if the
// master was restored from a backup and the snapshot had been deleted after the backup.
func (ca *Caller) HasLost(ctx context.Context, id dfs.ChunkID, r *chunks.Record, snapshot dfs.Index) (lost bool) {
	if r.Coded != nil {
		return !r.Coded.HasState(snapshot)
	}
	ctx, cancel := context.WithTimeout(ctx, StatTimeout)
	defer cancel()
	for _, server := range r.Replicas {
		c, err := ca.Client(server)
		if err != nil || !ca.fleet.Alive(server) {
			continue
		}
		if _, err = c.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(id), AsOf: uint64(snapshot)}); err == nil {
			return false
		}
		lost = lost || errors.Is(err, dfserr.ErrStateLost)
	}
	return lost
}

// IsShort reports whether a log lacks recorded writes that no pending truncation removes. A
// truncation removes nothing from a snapshot.
func IsShort(log *dfsv1.ReplicaState, r *chunks.Record) bool {
	removed := r.TruncateVersion != 0 && len(r.Pins) == 0 && log.GetLength() >= r.TruncateLength
	return !flaw.Any(log, flaw.Unusable) && !removed && (dfs.Seq(log.GetSeq()) < r.RequiredSeq || log.GetLength() < r.RequiredLength)
}

// LostByAll reports whether an error from a chunk's primary means that all replicas are missing or
// short, as after a power failure before the first sync. They may be on absent disks
// (Fleet.AwaitsDisk), so that alone is no reason to give up any data.
func (ca *Caller) LostByAll(ctx context.Context, id dfs.ChunkID, r *chunks.Record, err error) bool {
	mayHaveIt := func(s dfs.ServerID) bool {
		log, err := ca.Stat(ctx, s, id)
		if err == nil {
			return !IsShort(log, r)
		}
		return !errors.Is(err, dfserr.ErrNotExist)
	}
	if !errors.Is(err, dfserr.ErrNoReplica) || r.Coded != nil || slices.ContainsFunc(r.Replicas, mayHaveIt) {
		return false
	}
	now, err := ca.records.Chunk(id) // an encode may have deleted the replicas since r was read
	return err == nil && now.Version == r.Version
}

// Activate asks the primary of a configuration to make all its replicas equal. The primary always
// compares the suspects.
func (ca *Caller) Activate(ctx context.Context, config *dfsv1.ChunkConfig, suspects []fleet.Process) (*dfsv1.ReplicaState, error) {
	if len(config.GetReplicas()) == 0 {
		return nil, dfserr.Errorf(dfserr.ErrNoReplica, "activate chunk %s", dfs.ChunkID(config.GetChunk()))
	}
	c, err := ca.Client(dfs.ServerID(config.GetReplicas()[0].GetServer()))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, activateTimeout)
	defer cancel()
	req := &dfsv1.ActivateRequest{Config: ca.Sealed(config)}
	for _, p := range suspects {
		req.Restarted = append(req.Restarted, uint64(p.Server))
	}
	reply, err := c.Activate(ctx, req)
	return reply.GetReplica(), err
}

// Copy orders target to copy a chunk from source.
func (ca *Caller) Copy(ctx context.Context, target dfs.ServerID, config *dfsv1.ChunkConfig, source dfs.ServerID, salvage bool, share dfs.Share) error {
	c, err := ca.Client(target)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	req := &dfsv1.CopyReplicaRequest{Config: config, Source: uint64(source), Salvage: salvage, Share: uint32(share)}
	if ca.permits != nil {
		req.Permit = ca.permits.Copy(dfs.ChunkID(config.GetChunk()), target, source)
	}
	_, err = c.CopyReplica(ctx, req)
	return err
}

// Item names a replica to delete or fence. A replica with a higher version is kept.
type Item struct {
	Chunk   dfs.ChunkID
	Version dfs.Version
}

// Removal selects what a chunkserver does with unwanted replicas.
type Removal uint8

const (
	DeleteNow    Removal = iota // at once
	DeleteLazily                // when space is short or garbage_grace has passed; they count as free space
	FenceOnly                   // stop serving them, but keep them
)

// Delete makes a server delete or fence replicas, and returns the chunks that it confirms.
func (ca *Caller) Delete(ctx context.Context, server dfs.ServerID, items []Item, how Removal) (map[dfs.ChunkID]bool, error) {
	timeout := deleteTimeout
	if how == FenceOnly {
		timeout = fenceTimeout
	}
	req := &dfsv1.DeleteReplicasRequest{FenceOnly: how == FenceOnly, Items: make([]*dfsv1.DeleteReplicasRequest_Item, len(items))}
	for i, it := range items {
		req.Items[i] = &dfsv1.DeleteReplicasRequest_Item{Chunk: uint64(it.Chunk), Version: uint64(it.Version)}
	}
	if how == DeleteLazily {
		req.KeepMs = ca.settings().GarbageGrace.Milliseconds()
	}
	return ca.callDelete(ctx, server, timeout, req)
}

// ReleasePins makes a server release the pins of strays that the items do not list, and returns the
// chunks that it confirms.
func (ca *Caller) ReleasePins(ctx context.Context, server dfs.ServerID, items []*dfsv1.DeleteReplicasRequest_Item) (map[dfs.ChunkID]bool, error) {
	return ca.callDelete(ctx, server, deleteTimeout, &dfsv1.DeleteReplicasRequest{Items: items, FenceOnly: true, ReleasePins: true})
}

// callDelete sends a request, and returns the chunks that the server confirms.
func (ca *Caller) callDelete(
	ctx context.Context, server dfs.ServerID, timeout time.Duration, req *dfsv1.DeleteReplicasRequest,
) (map[dfs.ChunkID]bool, error) {
	c, err := ca.Client(server)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reply, err := c.DeleteReplicas(ctx, req)
	if err != nil {
		return nil, err
	}
	done := make(map[dfs.ChunkID]bool, len(reply.GetDeleted()))
	for _, id := range reply.GetDeleted() {
		done[dfs.ChunkID(id)] = true
	}
	return done, nil
}
