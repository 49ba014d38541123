package master

import (
	"context"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/master/fsm"
	"dfs/master/internal/access/callauth"
	"dfs/master/internal/access/keys"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/minrelease"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/replicaenv"
	"dfs/master/internal/replica/replicas"
	"dfs/master/internal/service/accessrecord"
	"dfs/master/internal/service/admin"
	"dfs/master/internal/service/clients"
	"dfs/master/internal/service/emptier"
	"dfs/master/internal/service/expiry"
	"dfs/master/internal/service/group"
	"dfs/master/internal/service/losses"
	"dfs/master/internal/service/members"
	"dfs/master/internal/service/meta"
	"dfs/master/internal/service/policy"
	"dfs/master/internal/service/snapshots"
	"dfs/master/internal/term"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// leader holds the services of one term. See the package comment.
type leader struct {
	*term.Term

	replicas  *replicas.Replicas
	sessions  *session.Table
	group     *group.Leader
	access    *accessrecord.Publisher
	members   *members.Service
	keys      *keys.Service
	authz     *callauth.Authorizer
	meta      *meta.Service
	snapshots *snapshots.Service
	admin     *admin.Service
	emptier   *emptier.Emptier
	expiry    *expiry.Service
	policies  *policy.Service
	losses    *losses.Service
	clients   *clients.Service
	releases  *minrelease.Clients
}

// These functions select the service whose handler forward calls.
func metaOf(l *leader) *meta.Service           { return l.meta }
func snapshotsOf(l *leader) *snapshots.Service { return l.snapshots }
func clientsOf(l *leader) *clients.Service     { return l.clients }
func adminOf(l *leader) *admin.Service         { return l.admin }
func groupOf(l *leader) *group.Leader          { return l.group }
func membersOf(l *leader) *members.Service     { return l.members }
func keysOf(l *leader) *keys.Service           { return l.keys }
func expiryOf(l *leader) *expiry.Service       { return l.expiry }
func policiesOf(l *leader) *policy.Service     { return l.policies }
func lossesOf(l *leader) *losses.Service       { return l.losses }

// newLeader builds the services of a term, with the soft state that it starts with.
func newLeader(ctx context.Context, m *Master) (*leader, error) {
	v, err := m.fsm.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	owners := map[dfs.SessionID]string{}
	prior := coherence.PriorTerm{Last: v.Index()}
	err = v.Sessions(func(id dfs.SessionID, s *dfsv1.SessionRecord) bool {
		owners[id] = s.GetMember()
		m.intents.DropRequests(id, s.GetTold())
		if s.GetCaches() {
			prior.Sessions = append(prior.Sessions, id)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	// Three callbacks lead from a lower service to a higher one. None runs before this function
	// returns.
	l := &leader{}
	handlesGone := func(writersGone, gone []dfs.InodeID) { l.meta.HandlesGone(writersGone, gone) }
	endIntents := func(ctx context.Context) error { return l.meta.EndIntents(ctx) }
	admissions := func() *[]*dfsv1.Admission { return l.members.Admissions() }

	l.sessions = session.NewTable(m.cfg.SessionTTL, handlesGone)
	limits := LimitsFor(m.cfg.HeapBytes)
	l.sessions.LimitSessions(limits.Sessions)
	l.sessions.Load(owners)
	m.intents.Retain(l.sessions.Alive)
	prior.Recalled = meta.ReadRecallHint(m.cfg.Dir, m.ClusterID(), prior.Last, m.log)
	l.Term, err = term.New(ctx, term.Config{
		Log: m.log, Addr: m.group.PublicAddr(), ID: m.dir.Identity.Node, Cluster: m.ClusterID(), Dir: m.cfg.Dir,
		DB: m.db, FSM: m.fsm, Raft: m.node, Space: m.space, Clocks: m.group.Clocks, Commits: &m.counters.commits,
		Limits: coherence.Limits{Leases: limits.Leases, Delegations: limits.Delegations},
	}, v, prior)
	if err != nil {
		return nil, err
	}
	if l.group, err = m.group.Lead(l.Term, endIntents); err != nil {
		return nil, err
	}
	values, err := admin.SettingsIn(v, m.cfg.Values, m.log)
	if err != nil {
		return nil, err
	}
	permits, err := m.permits(v)
	if err != nil {
		return nil, err
	}
	if l.replicas, err = replicas.New(ctx, m.replicasConfig(l.Term, values, permits, admissions), l.Term); err != nil {
		return nil, err
	}
	l.access = accessrecord.NewPublisher(l.Term, accessrecord.Config{
		Sealer: accessrecord.NewSealer(m.authority, l.Cluster), Pool: m.pool, Servers: l.replicas.Fleet.Servers, Recipients: m.cfg.BackupRecipients,
	})
	l.members = members.New(l.Term, m.authority, l.replicas, m.cfg.Deployment)
	l.keys = keys.New(l.Term, m.authority, m.dir.KeySeed, m.cfg.Insecure)
	l.authz = callauth.New(l.Term, permits, l.sessions, l.keys)
	if l.releases, err = minrelease.NewClients(v, l.Log); err != nil {
		return nil, err
	}
	l.meta, err = meta.New(l.Term, meta.Config{
		Replicas: l.replicas, Sessions: l.sessions, Authorizer: l.authz, Releases: l.releases, Intents: m.intents, Audit: m.audit,
		SessionTTL: m.cfg.SessionTTL, Recalled: prior.Recalled, ReplicationChanged: func(id dfs.InodeID) { l.policies.ReplicationChanged(id) },
	}, v)
	if err == nil {
		err = l.members.ApplyExpulsions()
	}
	if err != nil {
		return nil, err
	}
	l.snapshots = snapshots.New(l.Term, snapshots.Config{Meta: l.meta, Replicas: l.replicas, Audit: m.auditOwn})
	l.expiry = expiry.New(l.Term, expiry.Config{
		Leader: &jobCalls{leader: l, master: m, job: "expiry"}, Remover: &jobCalls{leader: l, master: m, job: "uploads"},
		Sessions: l.sessions, Keys: l.keys, Secure: m.authority != nil && !m.cfg.Insecure, SearchEvery: m.cfg.uploadSearchEvery,
	})
	l.policies = policy.New(l.Term, l.replicas, l.meta.FinalizeSoon)
	if l.losses, err = losses.New(l.Term, l.Log); err != nil {
		return nil, err
	}
	l.clients = clients.New(l.Term, l.sessions, l.meta.LockQueues())
	l.admin = admin.New(l.Term, admin.Config{
		Replicas: l.replicas, DataDir: m.dir, Meter: m.meter, Defaults: m.cfg.Values, Software: m.cfg.Software,
		IsOpen:  l.sessions.IsOpenOrKept,
		Writers: l.sessions.Writers, Snapshots: l.snapshots.Report, Expiry: l.expiry.Report, Policies: l.policies.Report,
		Mirrors: l.snapshots.MirrorReport,
		Clocks:  l.group.ClockReport,
		Losses:  l.losses.Count, CheckBackupDir: m.cfg.CheckBackupDir,

		AccessFailure: l.access.Failure, RefusedClients: l.releases.Refused,
	})
	l.emptier = emptier.New(&jobCalls{leader: l, master: m, job: "trash"}, l.Log)
	l.FSM.Watch(func(c fsm.Change) {
		l.replicas.Fleet.Leases.ChunksMade(c.NewChunks)
		l.replicas.Repairer.ChunksLowered(c.Index, c.Lowered)
		l.replicas.Unsynced.Changed(c)
		l.meta.Changed(c)
		l.policies.Changed(c)
		l.losses.Changed(c)
		l.access.Changed(c)
	})
	l.Log.Info("leading", "cluster", l.Cluster.String(), "index", uint64(v.Index()), "sessions", len(owners),
		"safe_mode", l.replicas.Fleet.SafeMode().String())
	return l, nil
}

// run starts the background loops and waits until the term ends.
func (l *leader) run() {
	l.replicas.Start()
	l.meta.Start()
	l.snapshots.Start()
	l.policies.Start()
	l.Go(l.group.Run)
	l.Go(l.group.RunClocks)
	l.Go(l.admin.Run)
	l.Go(l.losses.Run)
	l.Go(l.keys.Run)
	l.Go(l.access.Run)
	l.Go(l.emptier.Run)
	l.Go(l.expiry.Run)
	l.Go(l.expiry.RunUploads)
	<-l.Context().Done()
}

// close waits for the term's goroutines.
func (l *leader) close() {
	l.Term.Close()
	l.replicas.Close()
	l.FSM.Watch(nil)
}

// replicasConfig returns the configuration for package replicas.
func (m *Master) replicasConfig(t *term.Term, values settings.Values, signer *auth.Permits, admissions func() *[]*dfsv1.Admission) replicaenv.Config {
	c := &m.cfg
	issuer := pki.PermitIssuer{Permits: signer, Now: t.Now}
	var permits chunkcalls.Permits = issuer
	if m.authority == nil {
		permits = pki.LocalIssuer{PermitIssuer: issuer}
	}
	return replicaenv.Config{
		Config: cluster.Config{
			ServingLease: c.ServingLease,
			// A leader grants a serving lease only after a quorum has confirmed it since the
			// heartbeat arrived, and hence before the next leader was elected. Zero would select a
			// default.
			LeaderOverlap: time.Nanosecond,
		},
		ClusterID: t.Cluster, Addr: t.Addr, Pool: m.pool, Log: t.Log, InitialSettings: values, WriteLease: c.WriteLease,
		HeartbeatInterval: c.HeartbeatInterval, PartialScans: c.PartialScans, MinCodedBytes: c.MinCodedBytes, FullCopyBytes: c.FullCopyBytes,
		Device: vfs.Device(c.Dir), MinFreeBytes: m.space.RequiredFree(), Admissions: admissions,
		Masters: t.MasterAddrs, Permits: permits, CheckCaller: pki.CheckServerIdentity,
		Superseded: m.superseded, WrongCluster: m.mistaken, Repaired: &m.counters.repaired, ClockOf: m.group.ChunkserverClock,
	}
}
