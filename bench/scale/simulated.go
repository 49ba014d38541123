package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// These have the values of a real chunkserver.
const (
	firstInterval    = 500 * time.Millisecond
	heartbeatTimeout = 4 * time.Second
	reconnectPause   = 200 * time.Millisecond
	reportBatch      = 16 * 1024
)

const diskBytes = 100 << 40

func simulatedAddr(server int) string { return fmt.Sprintf("%s:%d", loopbackHost(), 20000+server) }

// server is a simulated chunkserver. Its fields outlast a restart, as a disk does.
type server struct {
	fleet  *fleet
	number int
	extra  atomic.Int64              // replicas gained, less those deleted
	index  atomic.Uint64             // the newest that a master has sent
	run    atomic.Pointer[serverRun] // nil while it is stopped
}

// serverRun corresponds to one process of a chunkserver.
type serverRun struct {
	dfsv1.UnimplementedChunkServer
	*server
	incarnation uint64
	placed      int64 // replicas in the layout
	pool        *rpc.Pool
	rpcs        *rpc.Server
	ctx         context.Context // ends with the run
	cancel      context.CancelFunc
	wg          sync.WaitGroup

	since     atomic.Uint64              // the first index that a master has sent
	session   atomic.Pointer[connection] // the latest that a master has answered
	reported  atomic.Bool
	reporting sync.Mutex // held during a report
}

// connection is a heartbeat stream to a master.
type connection struct {
	master dfsv1.ClusterClient
	ctx    context.Context // ends with the stream
	cancel context.CancelFunc
}

func (s *server) start() error {
	r := &serverRun{server: s, incarnation: rand.Uint64(), pool: rpc.NewPool(rpc.TCP(), rpc.PoolOptions{}), rpcs: rpc.NewServer(rpc.ServerOptions{})}
	r.placed = int64(s.fleet.files * replication / s.fleet.servers)
	r.ctx, r.cancel = context.WithCancel(context.Background())
	listener, err := rpc.TCP().Listen(r.ctx, simulatedAddr(s.number))
	if err != nil {
		return err
	}
	dfsv1.RegisterChunkServer(r.rpcs, r)
	rpc.RegisterHealth(r.rpcs, func() error { return nil })
	rpc.RegisterCalls(r.rpcs, rpc.ServerOptions{}, rpc.CallService{Desc: &dfsv1.Chunk_ServiceDesc, Impl: r})
	r.wg.Go(func() { _ = r.rpcs.Serve(listener) }) // it ends with Stop
	r.wg.Go(func() {
		// The random delay spreads the heartbeats of the fleet over the interval.
		for n, wait := 0, rand.N(firstInterval); pause(r.ctx, wait) == nil; n, wait = n+1, reconnectPause {
			r.heartbeats(s.fleet.masters[n%len(s.fleet.masters)])
		}
	})
	s.run.Store(r)
	return nil
}

func (s *server) stop() {
	if r := s.run.Swap(nil); r != nil {
		r.cancel()
		r.rpcs.Stop()
		r.wg.Wait()
		r.pool.Close()
	}
}

// disconnect breaks the heartbeat stream of a running server, which then opens another.
func (s *server) disconnect() {
	if c := s.run.Load().session.Load(); c != nil {
		c.cancel()
	}
}

// reportNow sends a report that the master has not asked for.
func (s *server) reportNow() error {
	r := s.run.Load()
	return r.report(r.session.Load())
}

// heartbeats registers with a master, and returns when the stream has ended for any reason.
func (r *serverRun) heartbeats(addr string) {
	c := &connection{}
	c.ctx, c.cancel = context.WithCancel(r.ctx)
	defer c.cancel()
	timeout := time.AfterFunc(heartbeatTimeout, c.cancel)
	defer timeout.Stop()
	conn, err := r.pool.GetUp(c.ctx, addr, 0)
	if err != nil {
		return
	}
	c.master = dfsv1.NewClusterClient(conn)
	stream, err := c.master.Heartbeat(c.ctx)
	if err != nil {
		return
	}
	var interval atomic.Int64 // 0 until the first reply
	answered := make(chan struct{}, 1)
	r.wg.Go(func() {
		for number := uint64(1); stream.Send(r.heartbeat(number, interval.Load() != 0)) == nil; number++ {
			select {
			case <-time.After(time.Duration(cmp.Or(interval.Load(), int64(firstInterval)))):
			case <-answered:
			case <-c.ctx.Done():
				return
			}
		}
	})
	for {
		reply, err := stream.Recv()
		if err != nil {
			return
		}
		timeout.Reset(heartbeatTimeout)
		r.index.Store(max(r.index.Load(), reply.GetIndex()))
		r.since.CompareAndSwap(0, reply.GetIndex())
		interval.Store(reply.GetIntervalMs() * int64(time.Millisecond))
		if r.session.Swap(c) != c {
			async.Wake(answered) // a new leader waits for Switched
		}
		if reply.GetReportChunks() {
			r.wg.Go(func() { _ = r.report(c) }) // after a failure the master asks again
		}
	}
}

func (r *serverRun) heartbeat(number uint64, switched bool) *dfsv1.HeartbeatRequest {
	chunks := max(0, r.placed+r.extra.Load())
	disk := &dfsv1.DiskUsage{Dir: "/simulated", CapacityBytes: diskBytes, UsedBytes: chunks * fileBytes}
	if !r.fleet.full.Load() {
		disk.FreeBytes = diskBytes - disk.UsedBytes
	}
	req := &dfsv1.HeartbeatRequest{Number: number, Switched: switched, Chunks: chunks, Disks: []*dfsv1.DiskUsage{disk}, Noted: r.index.Load()}
	if number == 1 {
		req.Server, req.Addr, req.Rack = serverID(r.number), simulatedAddr(r.number), r.fleet.rack(r.number)
		req.Software, req.Incarnation, req.Obeyed = "simulated", r.incarnation, r.index.Load()
		req.SameRun, req.KeepsDeleted, req.TakesChanges = true, true, true
	}
	return req
}

// report sends a chunk report. Only the end of the heartbeat stream cancels it.
func (r *serverRun) report(c *connection) error {
	r.reporting.Lock()
	defer r.reporting.Unlock()
	stream, err := c.master.ReportChunks(c.ctx)
	if err != nil {
		return err
	}
	parts := slices.Collect(slices.Chunk(r.fleet.list(r.number), reportBatch))
	if len(parts) == 0 {
		parts = append(parts, nil) // the first message names the server
	}
	for _, part := range parts {
		if stream.Send(&dfsv1.ChunkReport{Server: serverID(r.number), Incarnation: r.incarnation, RunningSince: r.since.Load(), Chunks: part}) != nil {
			break // CloseAndRecv returns the cause
		}
	}
	r.fleet.passGate(c.ctx)
	if _, err := stream.CloseAndRecv(); err != nil {
		return err
	}
	r.reported.Store(true)
	return nil
}

func (r *serverRun) state(chunk uint64) (*dfsv1.ReplicaState, error) {
	version, ok := r.fleet.replica(r.number, chunk)
	if !ok {
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "replica %s", dfs.ChunkID(chunk))
	}
	return &dfsv1.ReplicaState{
		Chunk: chunk, Server: serverID(r.number), Version: version, State: "valid",
		Seq: 1, CommittedSeq: 1, LastVersion: r.fleet.version, Length: fileBytes, DiskBytes: fileBytes,
	}, nil
}

// Stat implements dfsv1.ChunkServer.
func (r *serverRun) Stat(_ context.Context, req *dfsv1.ChunkStatRequest) (*dfsv1.ChunkStatReply, error) {
	state, err := r.state(req.GetChunk())
	return &dfsv1.ChunkStatReply{Replica: state}, err
}

// Activate implements dfsv1.ChunkServer. It gives the new version to all running members.
func (r *serverRun) Activate(_ context.Context, req *dfsv1.ActivateRequest) (*dfsv1.ActivateReply, error) {
	config := req.GetConfig()
	for _, member := range config.GetReplicas() {
		if n := serverNumber(member.GetServer()); n < len(r.fleet.all) && r.fleet.all[n].run.Load() != nil {
			r.fleet.store(n, config.GetChunk(), config.GetVersion())
		}
	}
	state, err := r.state(config.GetChunk())
	return &dfsv1.ActivateReply{Replica: state}, err
}

// CopyReplica implements dfsv1.ChunkServer.
func (r *serverRun) CopyReplica(_ context.Context, req *dfsv1.CopyReplicaRequest) (*dfsv1.CopyReplicaReply, error) {
	if r.session.Load() == nil {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "no master has answered yet")
	}
	config := req.GetConfig()
	r.fleet.copying.Add(1)
	go func() { // it ends with r.ctx
		defer r.fleet.copying.Add(-1)
		r.fleet.passGate(r.ctx)
		if pause(r.ctx, copyDelay) != nil {
			return
		}
		r.fleet.store(r.number, config.GetChunk(), config.GetVersion())
		copied := &dfsv1.ReplicaCopiedRequest{Server: serverID(r.number), Chunk: config.GetChunk(), Version: config.GetVersion(), Seq: 1}
		for {
			_, err := r.session.Load().master.ReplicaCopied(r.ctx, copied)
			if err == nil {
				r.fleet.copies.Add(1)
			}
			if err == nil || dfserr.ClassOf(err) != dfserr.Backoff || pause(r.ctx, reconnectPause) != nil {
				return
			}
		}
	}()
	return &dfsv1.CopyReplicaReply{}, nil
}

// DeleteReplicas implements dfsv1.ChunkServer. A fence has no effect, because nothing reads.
func (r *serverRun) DeleteReplicas(_ context.Context, req *dfsv1.DeleteReplicasRequest) (*dfsv1.DeleteReplicasReply, error) {
	reply := &dfsv1.DeleteReplicasReply{}
	for _, item := range req.GetItems() {
		if version, _ := r.fleet.replica(r.number, item.GetChunk()); version > item.GetVersion() {
			continue
		}
		if !req.GetFenceOnly() {
			r.fleet.remove(r.number, item.GetChunk())
		}
		reply.Deleted = append(reply.Deleted, item.GetChunk())
	}
	return reply, nil
}
