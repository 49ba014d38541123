package admin

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dirreport"
	"dfs/internal/meter"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/replica/cluster"
	dfsv1 "dfs/proto/dfs/v1"
)

// ClusterReport returns the state of the cluster and of each chunkserver.
func (a *Service) ClusterReport(ctx context.Context, _ *dfsv1.ClusterReportRequest) (*dfsv1.ClusterReportReply, error) {
	v, err := a.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	reply, err := a.Report(v)
	if peer := pki.PeerOf(ctx); err == nil && peer != nil && peer.Identity.Role == auth.Client {
		reply.FullestQuotas, reply.Expiry.Examples, reply.Policies.Blocked = nil, nil, nil // its users may not be allowed to see these directories
		if reply.Mirrors != nil {
			reply.Mirrors.Mirrors, reply.Mirrors.OldPaths = nil, nil
		}
		if reply.Snapshots != nil {
			reply.Snapshots.Failing = nil
		}
		reply.RefusedClients = slices.Repeat([]string{"a client"}, len(reply.RefusedClients)) // their names can have other users' commands
	} else if err == nil {
		reply.ClientVersions, err = clientVersions(v)
	}
	return reply, err
}

// Report builds the cluster report from v and the leader's memory. It does not wait for a quorum.
func (a *Service) Report(v *fsm.View) (*dfsv1.ClusterReportReply, error) {
	totals, err := a.totals(v)
	if err != nil {
		return nil, err
	}
	stats, err := v.Stats()
	if err != nil {
		return nil, err
	}
	a.cfg.Replicas.Repairer.PruneMargins()
	st := a.cfg.Replicas.Repairer.Status()
	reply := &dfsv1.ClusterReportReply{
		Totals: totals, UnderReplicated: st.Under - st.History.Under, Missing: st.Missing - st.History.Missing,
		Corrupt: st.Corrupt - st.History.Corrupt, Waiting: st.Waiting - st.History.Waiting, LostInHistory: st.History.Chunks, OneRack: st.OneRack,
		PendingDeletion: stats.Garbage, SafeMode: a.cfg.Replicas.Fleet.SafeMode().On, Index: uint64(v.Index()), ClusterId: uint64(a.Cluster),
		Leader: a.Addr, RepairsRunning: int64(st.Running), RepairsScanned: st.Exact, RepairsCounted: st.Counted,
		MinReplicas: uint32(a.cfg.Replicas.Settings().MinReplicas), MetadataBytes: a.DB.Bytes(), MetadataFreeBytes: a.Space.Free(),
		ManualSafeMode: a.cfg.Replicas.Settings().ManualSafeMode(),
		Margin:         a.cfg.Replicas.Fleet.MarginProto(st.Margin), SharedMachine: st.SharedMachine,
		RefusedClients: a.cfg.RefusedClients(),
	}
	if full := a.CheckSpace(); full != nil {
		reply.Refuses = full.Error()
	}
	if b := a.cfg.Replicas.Repairer.Mover.Balance(); b.Begun {
		reply.Rebalance = &dfsv1.RebalanceReport{Running: b.Running, Moved: b.Moved, Left: b.Left}
	}
	for _, p := range a.cfg.Replicas.Fleet.Partitions.Pairs() {
		reply.Apart = append(reply.Apart, &dfsv1.Apart{Server: uint64(p[0]), Other: uint64(p[1])})
	}
	if reply.AnyGroup, err = anyGroup(v); err != nil {
		return nil, err
	}
	if reply.QuotasNearlyFull, reply.FullestQuotas, err = fullestQuotas(v); err != nil {
		return nil, err
	}
	if reply.FilesWithLosses, err = a.cfg.Losses(); err != nil {
		return nil, err
	}
	if reply.Snapshots, err = a.cfg.Snapshots(v); err != nil {
		return nil, err
	}
	if reply.Mirrors, err = a.cfg.Mirrors(v); err != nil {
		return nil, err
	}
	if reply.Expiry, err = a.cfg.Expiry(v); err != nil {
		return nil, err
	}
	reply.Clocks = a.cfg.Clocks(a.cfg.Replicas.Settings().TrashInterval)
	if reply.Policies, err = a.cfg.Policies(v); err != nil {
		return nil, err
	}
	if reply.Coding, err = a.codingReport(v, st.Stripes); err != nil {
		return nil, err
	}
	masters, err := v.Masters()
	if err != nil {
		return nil, err
	}
	reply.Backup = a.cfg.DataDir.BackupReport()
	reply.Backup.AccessFailure = a.cfg.AccessFailure()
	if to, _ := a.backupRecipients(); to.Encrypts() { // the next backup reports any error
		reply.Backup.Unencrypted = a.plainBackups.Load()
	}
	for id, m := range masters { // another master may have made the latest backup
		reply.Backup.MadeAtNs = max(reply.Backup.MadeAtNs, m.GetBackupNs())
		if id != a.cfg.DataDir.Identity.Node && time.Since(time.Unix(0, m.GetRemoteBackupNs())) <= datadir.RemoteBackupValid {
			reply.Backup.Beside = false
		}
	}
	if reply.UsedByDay, err = a.usedByDay(v); err != nil {
		return nil, err
	}
	now, servers := time.Now(), a.cfg.Replicas.Fleet.Servers()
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
			slow = append(slow, &dfsv1.SlowDisk{Dir: d.Dir, TakesUs: d.Takes.Microseconds(), Evidence: d.Evidence})
		}
		reply.Servers = append(reply.Servers, &dfsv1.ServerReport{
			Server: uint64(s.ID), Addr: s.Addr, Rack: s.Rack, Class: s.Class, State: state,
			CapacityBytes: s.Capacity, UsedBytes: s.Used, FreeBytes: s.Free,
			Chunks: s.Chunks, LastHeartbeatMsAgo: now.Sub(s.HeardAt).Milliseconds(), Version: s.Software,
			ReadOnly: s.State == cluster.Live && s.Full(dfs.MinChunkSize), FailedDisks: uint32(s.FailedDisks),
			Draining: s.Draining, ChunksLeft: a.cfg.Replicas.Repairer.Mover.ChunksLeft(s.ID),
			SlowDisks: slow, SlowLink: s.SlowLink, Refusal: s.Refusal,
		})
	}
	reply.Classes = classReports(servers, st.Outside)
	a.reportLoad(reply, servers, now)
	return reply, nil
}

// anyGroup returns the clients that were admitted before groups could be limited.
func anyGroup(v *fsm.View) (list []*dfsv1.AnyGroup, err error) {
	err = v.Members(func(role, name string, m *dfsv1.MemberRecord) bool {
		if users, err := auth.ParseUsers(m.GetUsers()); err == nil && users.AnyGroup() && !m.GetExpelled() {
			list = append(list, &dfsv1.AnyGroup{Name: name, Users: m.GetUsers()})
		}
		return true
	})
	return list, err
}

// How many clients and copies a report lists.
const (
	reportedClients = 20
	reportedCopies  = 50
)

// reportLoad adds the load of the master and the chunkservers, and the replica moves, to a report.
// servers must be in the order of reply.Servers.
func (a *Service) reportLoad(reply *dfsv1.ClusterReportReply, servers []cluster.Server, now time.Time) {
	loads, moving := a.cfg.Replicas.Fleet.Loads(), a.cfg.Replicas.Repairer.Moving(reportedCopies)
	all := []*dfsv1.Load{a.cfg.Meter.Load(now, 0)}
	reply.Moves = &dfsv1.Moves{RepairBytes: moving.Repair, RebalanceBytes: moving.Rebalance}
	for i, s := range servers {
		r := reply.Servers[i]
		r.BytesLeft = moving.Drain[s.ID]
		reply.Moves.DrainBytes += r.BytesLeft
		if !s.CertificateEnds.IsZero() {
			r.CertificateEndsNs = s.CertificateEnds.UnixNano()
		}
		for _, d := range s.Disks {
			r.Disks = append(r.Disks, &dfsv1.ServerReport_Disk{
				Dir: d.Dir, CapacityBytes: d.Capacity, UsedBytes: d.Used, FreeBytes: d.Free, Failed: d.Failed, TakesUs: d.Takes.Microseconds(),
				Unmounted: d.Unmounted, ScrubOverdue: d.ScrubOverdue, InodesPercent: d.InodesPercent,
				Volume: dirreport.VolumeMessage(d.Volume), Fault: string(d.Fault), Error: d.Error,
			})
		}
		r.Directories = dirreport.Messages(s.Directories)
		if t := loads[s.ID]; t != nil && s.State == cluster.Live {
			all = append(all, t)
			r.Load = withoutLists(t)
		}
	}
	reply.Load = meter.Sum(all, reportedClients)
	reply.Load.SmallWriteBuckets = nil
	for _, c := range moving.Copies {
		reply.Moves.Copies = append(reply.Moves.Copies, &dfsv1.Moves_Copy{
			Chunk: uint64(c.Chunk), Source: uint64(c.Source), Target: uint64(c.Target), Bytes: c.Size, RunningMs: max(0, now.Sub(c.BeganAt).Milliseconds()),
		})
	}
}

// StatFs returns the cluster's capacity and usage.
func (a *Service) StatFs(ctx context.Context, r *dfsv1.StatFsRequest) (*dfsv1.StatFsReply, error) {
	if r.GetAwaitChunkservers() { // clients also use this call to find out whether a master answers
		if err := a.cfg.Replicas.Fleet.AwaitRegistrations(ctx); err != nil {
			return nil, err
		}
	}
	v, err := a.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	reply, err := a.totals(v)
	if err != nil {
		return nil, err
	}
	reply.LocalUsers = pki.PeerOf(ctx).LocalUsers()
	if r.GetRef() != nil {
		reply.Quota, err = v.TightestQuota(fsm.CallerOf(r.GetCaller()), fsm.RefOf(r.GetRef()))
	}
	if err == nil && r.GetRef() != nil && r.GetListsQuotas() {
		reply.Quotas, err = v.QuotasAbove(fsm.CallerOf(r.GetCaller()), fsm.RefOf(r.GetRef()))
	}
	return reply, err
}

func (a *Service) totals(v *fsm.View) (*dfsv1.StatFsReply, error) {
	stats, err := v.Stats()
	if err != nil {
		return nil, err
	}
	t := a.cfg.Replicas.Fleet.Totals()
	return &dfsv1.StatFsReply{
		CapacityBytes: t.Capacity, FreeBytes: t.Free, UsedBytes: t.Used, Inodes: stats.Inodes,
		Chunks: stats.Chunks, DataBytes: stats.Bytes, Masters: a.MasterAddrs(), ClusterId: uint64(a.Cluster),
		Level: a.Level, Acls: stats.ACLs, TrashIntervalNs: a.cfg.Replicas.Settings().TrashInterval.Nanoseconds(),
	}, nil
}

// withoutLists returns a chunkserver's load for the report, which has the lists only for the whole
// cluster.
func withoutLists(load *dfsv1.Load) *dfsv1.Load {
	short := proto.CloneOf(load)
	short.SmallWriteBuckets, short.Refused, short.Clients = nil, nil, nil
	return short
}
