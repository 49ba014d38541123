package master

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/repair"
	"dfs/master/replicas"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls for administrators.

func (l *leader) clusterReport(ctx context.Context, _ *dfsv1.ClusterReportRequest) (*dfsv1.ClusterReportReply, error) {
	v, err := l.read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	totals, err := l.totals(v)
	if err != nil {
		return nil, err
	}
	stats, err := v.Stats()
	if err != nil {
		return nil, err
	}
	st := l.replicas.RepairStatus()
	reply := &dfsv1.ClusterReportReply{
		Totals: totals, UnderReplicated: st.Under, Missing: st.Missing, Corrupt: st.Corrupt, OneRack: st.OneRack,
		PendingDeletion: stats.Garbage, SafeMode: l.replicas.SafeMode().On, Index: uint64(v.Index()), ClusterId: uint64(l.cluster),
		Leader: l.addr, RepairsRunning: int64(st.Running), RepairsScanned: st.Exact, RepairsCounted: st.Counted, Waiting: st.Waiting,
		MinReplicas: uint32(l.replicas.Settings().MinReplicas),
	}
	if full := l.checkSpace(); full != nil {
		reply.Refuses = full.Error()
	}
	if b := l.replicas.Balance(); b.Begun {
		reply.Rebalance = &dfsv1.RebalanceReport{Running: b.Running, Moved: b.Moved, Left: b.Left}
	}
	for _, p := range l.replicas.Partitions() {
		reply.Apart = append(reply.Apart, &dfsv1.Apart{Server: uint64(p[0]), Other: uint64(p[1])})
	}
	if reply.AnyGroup, err = anyGroup(v); err != nil {
		return nil, err
	}
	masters, err := v.Masters()
	if err != nil {
		return nil, err
	}
	reply.Backup = l.dir.BackupReport()
	for _, m := range masters { // another master may have made the latest backup
		reply.Backup.MadeAtNs = max(reply.Backup.MadeAtNs, m.GetBackupNs())
	}
	if reply.UsedByDay, err = l.usedByDay(v); err != nil {
		return nil, err
	}
	now, servers := time.Now(), l.replicas.Servers()
	for _, s := range servers {
		state := "away" // heartbeats are overdue, but it is not dead yet
		switch s.State {
		case cluster.Live:
			state = "live"
		case cluster.Dead:
			state = "dead"
		}
		var slow []*dfsv1.SlowDisk
		for _, d := range s.SlowDisks {
			slow = append(slow, &dfsv1.SlowDisk{Dir: d.Dir, TakesUs: d.SyncLatency.Microseconds()})
		}
		reply.Servers = append(reply.Servers, &dfsv1.ServerReport{
			Server: uint64(s.ID), Addr: s.Addr, Rack: s.Rack, State: state, CapacityBytes: s.Capacity, UsedBytes: s.Used, FreeBytes: s.Free,
			Chunks: s.Chunks, LastHeartbeatMsAgo: now.Sub(s.HeardAt).Milliseconds(), Version: s.Software,
			ReadOnly: s.State == cluster.Live && s.Full(dfs.MinChunkSize), FailedDisks: uint32(s.FailedDisks),
			Draining: s.Draining, ChunksLeft: l.replicas.ChunksLeft(s.ID),
			SlowDisks: slow,
		})
	}
	l.reportLoad(reply, servers, now)
	return reply, nil
}

// ForgetServer removes a permanently lost chunkserver from the cluster.
func (s masterService) ForgetServer(ctx context.Context, r *dfsv1.ForgetServerRequest) (*dfsv1.ForgetServerReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).forgetServer)
}

func (l *leader) forgetServer(ctx context.Context, r *dfsv1.ForgetServerRequest) (*dfsv1.ForgetServerReply, error) {
	refusal, err := l.replicas.Forget(ctx, dfs.ServerID(r.GetServer()), r.GetPlan())
	return &dfsv1.ForgetServerReply{Refusal: refusal}, err
}

// DrainServer moves every replica off a chunkserver, and places no new ones there.
func (s masterService) DrainServer(ctx context.Context, r *dfsv1.DrainServerRequest) (*dfsv1.DrainServerReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).drainServer)
}

func (l *leader) drainServer(ctx context.Context, r *dfsv1.DrainServerRequest) (*dfsv1.DrainServerReply, error) {
	plan, refusal, err := l.replicas.Drain(ctx, dfs.ServerID(r.GetServer()), changeOf(r.GetPlan(), r.GetCancel()))
	return &dfsv1.DrainServerReply{Refusal: refusal, Plan: movePlan(plan)}, err
}

// Rebalance moves replicas until the chunkservers are about equally full.
func (s masterService) Rebalance(ctx context.Context, r *dfsv1.RebalanceRequest) (*dfsv1.RebalanceReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).rebalance)
}

func (l *leader) rebalance(ctx context.Context, r *dfsv1.RebalanceRequest) (*dfsv1.RebalanceReply, error) {
	now, plan, err := l.replicas.Rebalance(ctx, changeOf(r.GetPlan(), r.GetCancel()))
	reply := &dfsv1.RebalanceReply{Plan: movePlan(plan)}
	if now != nil {
		fullest, emptiest := now.Fill()
		reply.FullestPercent, reply.EmptiestPercent = uint32(fullest), uint32(emptiest)
	}
	return reply, err
}

func changeOf(plan, cancel bool) replicas.Change {
	switch {
	case cancel:
		return replicas.Cancel
	case plan:
		return replicas.Plan
	}
	return replicas.Begin
}

func movePlan(s *repair.Sketch) *dfsv1.MovePlan {
	if s == nil {
		return nil
	}
	fullest, emptiest := s.Fill()
	return &dfsv1.MovePlan{
		Replicas: s.Replicas, Bytes: s.Bytes, Targets: uint32(s.Targets()), FullestPercent: uint32(fullest), EmptiestPercent: uint32(emptiest),
	}
}

// fsck walks a tree and streams a finding for each defective chunk, followed by the totals. It
// changes nothing.
func (l *leader) fsck(r *dfsv1.FsckRequest, stream grpc.ServerStreamingServer[dfsv1.FsckReply]) error {
	ctx := stream.Context()
	v, err := l.read(ctx, 0)
	if err != nil {
		return err
	}
	defer v.Close()
	c := &checker{
		l: l, view: v, states: map[dfs.ServerID]cluster.Server{}, stream: stream,
		totals: &dfsv1.FsckReply_Totals{DefaultReplication: dfs.DefaultReplication},
	}
	for _, s := range l.replicas.Servers() {
		c.states[s.ID] = s
		if s.State == cluster.Live {
			c.totals.LiveServers++
		}
	}
	c.totals.Racks = int64(l.replicas.Totals().Racks)
	var inner error
	err = v.Walk(r.GetCaller(), r.GetRef(), func(path []byte, id dfs.InodeID, n *namespace.Inode) bool {
		switch {
		case n.IsDir():
			c.totals.Directories++
		case n.IsSymlink():
			c.totals.Symlinks++
		case n.IsRegular():
			inner = c.file(path, id, n)
		}
		if inner == nil {
			inner = ctx.Err()
		}
		return inner == nil
	})
	if err == nil {
		err = inner
	}
	if err != nil {
		return err
	}
	return stream.Send(&dfsv1.FsckReply{Totals: c.totals})
}

// checker is one run of fsck.
type checker struct {
	l      *leader
	view   chunkReader
	states map[dfs.ServerID]cluster.Server
	stream grpc.ServerStreamingServer[dfsv1.FsckReply]
	totals *dfsv1.FsckReply_Totals
}

// chunkReader is what a checker reads.
type chunkReader interface {
	Chunk(id dfs.ChunkID) (chunks.Record, bool, error)
	FileChunks(inode dfs.InodeID, from int64, fn func(index int64, id dfs.ChunkID) bool) error
}

func (c *checker) file(path []byte, id dfs.InodeID, n *namespace.Inode) error {
	c.totals.Files++
	c.totals.Bytes += n.Length
	if n.Chunks == 0 {
		return nil
	}
	missing := false
	var inner error
	err := c.view.FileChunks(id, 0, func(index int64, chunk dfs.ChunkID) bool {
		var gone bool
		gone, inner = c.chunk(path, id, n, index, chunk)
		missing = missing || gone
		return inner == nil
	})
	if missing {
		c.totals.MissingFiles++
	}
	if err == nil {
		err = inner
	}
	return err
}

// chunk checks one chunk against the states of its replicas' servers, and reports whether the chunk
// is missing.
func (c *checker) chunk(path []byte, id dfs.InodeID, n *namespace.Inode, index int64, chunk dfs.ChunkID) (missing bool, err error) {
	r, ok, err := c.view.Chunk(chunk)
	if err != nil {
		return false, err
	}
	if !ok {
		return false, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s of inode %d has no record", chunk, id)
	}
	live, corrupt := c.l.replicas.Count(chunk, &r, c.states)
	want := int(max(1, r.Replication))
	length := max(0, min(n.ChunkSize(), n.Length-index*n.ChunkSize()))
	t := c.totals
	t.Chunks++
	t.Replicas += int64(live)
	t.MissingReplicas += int64(max(0, want-live))
	problem := ""
	if live > want {
		t.OverReplicated++
	}
	if live >= dfs.MinReplicas(want, c.l.replicas.Settings().MinReplicas) {
		t.MinimallyReplicated++
	}
	if live < want && live > 0 {
		t.UnderReplicated++
		problem = "under-replicated"
	}
	if corrupt > 0 {
		t.CorruptChunks++
		problem = "corrupt"
	}
	if live == 0 {
		t.MissingChunks++
		t.MissingBytes += length
		if corrupt == 0 { // a corrupt replica is still partly readable
			problem = "missing"
		}
	}
	if problem == "" {
		return false, nil
	}
	finding := &dfsv1.FsckReply_Finding{
		Path: bytes.Clone(path), Inode: uint64(id), Chunk: uint64(chunk), Index: index, Problem: problem,
		Live: uint32(live), Want: uint32(want), Length: length,
	}
	if live == 0 {
		left, revertible := c.l.replicas.Remains(chunk, &r)
		finding.Revertible = revertible
		for _, m := range left {
			finding.Left = append(finding.Left, remnant(m))
		}
	}
	return live == 0, c.stream.Send(&dfsv1.FsckReply{Finding: finding})
}

func remnant(m replicas.Remnant) *dfsv1.Remnant {
	out := &dfsv1.Remnant{Server: uint64(m.ID), Addr: m.Addr, State: m.Presence(), Worth: m.Worth()}
	if !m.HeardAt.IsZero() {
		out.HeardAtNs = m.HeardAt.UnixNano()
	}
	return out
}
