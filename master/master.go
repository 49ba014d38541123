// Package master is the metadata server. It serves dfs.v1.Master to clients and dfs.v1.Cluster to
// chunkservers on top of a replicated state machine, and runs the background work.
//
// This package starts and stops the process and passes calls on (service.go). The packages below it
// do the work, and are implementation. A call gets an admission slot (admission) and is authorized
// (authz). Its handler is in meta for the file system, and otherwise in admin, group, members or
// keys. The reply is held until no client's cache can contradict it.
//
// Only commands in the Raft log change the metadata (raftlog, fsm, kv), and reads are linearizable.
// Everything outside the log is the leader's soft state: chunkservers and their replicas
// (replicas), session deadlines and open handles (session), cache leases and delegations
// (coherence), and lock waiters (lockwait). It starts empty in each term and is rebuilt from
// heartbeats and from what clients announce again.
//
// File data does not pass through the master, except for inline files.
//
// # Terms
//
// One *leader exists while this node leads. It holds the services, which share a term.Term
// (leader.go). Losing the leadership cancels the term's context, joins its goroutines and drops the
// services. Without a leader, every call fails with ErrNotLeader.
//
// # Failure model
//
// A disk error, a checksum mismatch, a table that a compaction has lost or a wrong state hash stops
// the process: Failed is closed, and no further call is answered. A state that is found damaged at
// startup is set aside and rebuilt from the log. When the disk is nearly full, calls that would
// grow the metadata fail with ErrNoSpace, while reads, deletions and repairs continue.
//
// # Locks
//
// This package holds no locks. Each service describes its own, and holds them only while it calls
// packages below it, with one exception: group ends the intents of meta under the group lock.
//
// # Goroutines
//
// Server.Stop joins gRPC's goroutines, and Raft and Badger join theirs when they are closed. Close
// joins those started through Master.wg, Term.Go and in package replicas.
package master

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/intents"
	"dfs/master/internal/access/audit"
	"dfs/master/internal/access/calllimit"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/service/group"
	"dfs/master/internal/state/invariant"
	"dfs/master/kv"
	"dfs/master/raftlog"
	"dfs/master/restore"
	dfsv1 "dfs/proto/dfs/v1"
)

// Master is one master process. Its methods are safe for concurrent use.
type Master struct {
	cfg Config
	log hclog.Logger

	dir       *datadir.Dir
	space     *kv.Space
	db        *kv.DB
	fsm       *fsm.FSM
	node      *raftlog.Node
	intents   *intents.Log
	witnessed chan struct{} // signals that intents has grown
	pool      *rpc.Pool
	server    *rpc.Server
	lis       net.Listener
	authority *pki.Authority // nil if connections are unencrypted
	audit     *audit.Log     // nil if none is configured

	meter    *meter.Meter
	counters counters

	limiter *calllimit.Limiter
	group   *group.Node

	ctx    context.Context // ends with Close; the process's own, not a caller's
	cancel context.CancelFunc
	wg     sync.WaitGroup

	opened chan struct{} // closed when node is set; the first term may begin before raftlog.Open returns
	leader atomic.Pointer[leader]
	led    chan struct{} // closed when this master first leads
	ledFor sync.Once

	retireOnce sync.Once // for superseded and mistaken
	failOnce   sync.Once
	failed     chan struct{}
	failure    atomic.Pointer[error]

	closeOnce sync.Once
	closeErr  error
}

// New returns a master that has not been started. The error wraps ErrInvalid.
func New(cfg Config) (*Master, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	return &Master{
		cfg: cfg, log: cfg.Logger, limiter: calllimit.NewLimiter(), meter: meter.New(time.Now()),
		opened: make(chan struct{}), led: make(chan struct{}), failed: make(chan struct{}),
	}, nil
}

// Start opens the data directory, listens, and returns when this master answers calls. It creates a
// new cluster in an empty directory, and finishes a pending Restore. On an error it closes
// everything again. Errors name the directory or address and give advice; they wrap ErrInUse,
// ErrWrongCluster, ErrFormat, ErrCorrupt, ErrInvalid, fs.ErrPermission or ctx's error. Start must
// be called only once.
func (m *Master) Start(ctx context.Context) error {
	m.ctx, m.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if err := m.start(ctx); err != nil {
		return errors.Join(err, m.Close())
	}
	return nil
}

func (m *Master) start(ctx context.Context) error {
	if m.cfg.Existing || len(m.cfg.Masters) > 0 { // first, before another step fails on the unmounted disk or creates files there
		if err := datadir.CheckExisting(m.cfg.Dir); err != nil {
			return m.withAdvice(err)
		}
	}
	err := m.openAudit()
	if err != nil {
		return err
	}
	if m.dir, err = datadir.Open(m.cfg.Dir, m.cfg.ClusterID); err != nil {
		return m.withAdvice(err)
	}
	m.log.Info("data directory", "dir", m.cfg.Dir, "cluster", m.dir.Identity.Cluster.String(), "new", m.dir.Fresh)
	ca := pki.Config{
		KeyDir: m.cfg.KeyDir, Cluster: m.ClusterID(), Node: m.dir.Identity.Node,
		Insecure: m.cfg.Insecure, OnRejected: m.audit.RejectedConn,
	}
	if m.authority, err = ca.Open(); err != nil {
		return err
	}
	if m.dir.Identity.Restoring() {
		if m.cfg.KeyDir != "" && m.authority == nil { // chunkservers trust only the old CA, and the master must not listen without one
			return ca.MissingKey()
		}
		if err := restore.Finish(ctx, &restore.Host{
			Logger: m.log, Listen: m.cfg.Listen, Network: m.cfg.Network, Faults: m.cfg.Faults, Deployment: m.cfg.Deployment, LogFS: m.cfg.LogFS,
			Configured: m.cfg.Configured,
		}, m.dir, m.authority); err != nil {
			return fmt.Errorf("master data directory %s: %w", m.cfg.Dir, err)
		}
	}
	if err := m.discardForResync(); err != nil {
		return err
	}
	reserve, err := m.removeUnfinished()
	if err != nil {
		return err
	}
	if m.space, err = kv.NewSpace(m.cfg.Dir, kv.SpaceOptions{
		MinFree: m.cfg.MinFree, Ballast: m.cfg.Ballast, Reserve: reserve, Usage: m.cfg.DiskUsage,
		Spare: []string{filepath.Join(datadir.StateDir, kv.SetAside)},
	}); err != nil {
		return err
	}
	if err := m.space.CheckAny(); err != nil { // Badger would end the process
		return err
	}
	if err := m.openState(ctx); err != nil {
		return err
	}
	m.fsm = fsm.New(m.db, fsm.Config{
		CacheBytes: m.cfg.CacheBytes / 2, OnFail: m.fail, Logger: m.log.Named("fsm"), Observer: fsm.ObserverOf(ctx),
	})
	if err := m.fsm.CheckLevel(); err != nil {
		return fmt.Errorf("master data directory %s: %w", m.cfg.Dir, err)
	}
	if m.cfg.KeyDir != "" && m.authority == nil {
		if m.authority, err = ca.Create(m.fsm); err != nil {
			return err
		}
	}
	m.pool = rpc.NewPool(m.cfg.Network, m.authority.PoolOptions(rpc.PoolOptions{Faults: m.cfg.Faults, Deployment: &m.cfg.Deployment}))
	if m.lis, err = m.cfg.Network.Listen(ctx, m.cfg.Listen); err != nil {
		return fmt.Errorf("master cannot listen on %s: %w", m.cfg.Listen, err)
	}
	m.group = group.NewNode(m.ctx, group.Config{
		Log: m.log, Dir: m.dir, DB: m.db, FSM: m.fsm, Space: m.space, Pool: m.pool, Authority: m.authority,
		Addr: m.Addr(), Listen: m.cfg.Listen, RaftListen: m.cfg.RaftListen, Seeds: m.cfg.Masters,
		Deployment: m.cfg.Deployment, Software: m.cfg.Software, Clock: m.cfg.Clock, Leads: m.Leads, Fail: m.fail, AuditLog: m.auditState,
		LiveServers: m.liveServers, Directories: m.cfg.Directories, BootID: m.cfg.BootID,
	})
	if err := m.group.CheckRefused(); err != nil {
		return err
	}
	if err := m.group.LoadDowntime(); err != nil {
		return err
	}
	if err := m.openIntents(); err != nil { // before this master can lead
		return err
	}
	if err := m.openLog(ctx); err != nil {
		return m.withAdvice(err)
	}
	if err := m.serve(); err != nil {
		return err
	}
	if m.authority != nil {
		m.wg.Go(func() { m.authority.RenewLoop(m.ctx, m.log) })
	}
	m.wg.Go(func() {
		m.db.RenewLoop(m.ctx, func(ctx context.Context) {
			if err := m.node.Snapshot(ctx); err != nil && ctx.Err() == nil {
				m.log.Debug("cannot take a snapshot before compacting the metadata", "error", err)
			}
		})
	})
	m.wg.Go(m.dropDoneIntentsLoop)
	m.wg.Go(func() { m.db.Scrub(m.ctx) })
	m.wg.Go(func() { m.db.CheckLoop(m.ctx) })
	m.wg.Go(func() {
		select {
		case <-m.node.Failed():
			if err := m.node.Err(); errors.Is(err, dfserr.ErrServerConflict) {
				m.superseded(err)
			} else {
				m.fail(err)
			}
		case <-m.ctx.Done():
		}
	})
	m.wg.Go(m.group.AnnounceLoop)
	m.wg.Go(m.group.SurveyLoop)
	m.wg.Go(m.group.NoteRunningLoop)
	m.wg.Go(m.sampleLoop)
	if !m.group.IsSingleMaster() {
		return nil // an election may need other masters, whose start may wait for this one
	}
	select {
	case <-m.led:
		return nil
	case <-m.failed:
		return *m.failure.Load()
	case <-ctx.Done():
		return fmt.Errorf("master in %s has not become the leader: %w", m.cfg.Dir, ctx.Err())
	}
}

const (
	// verifyAtOnce is the most keys for which the state hash is verified before serving, after an
	// unclean shutdown. A larger state is verified in the background, unless it is suspect.
	verifyAtOnce = 100_000
	// verifyCleanAfter delays the verification after a clean shutdown until the cluster has come
	// back up, which needs the CPU.
	verifyCleanAfter = 10 * time.Second
)

// openState opens the materialised state, or sets a damaged one aside so that it is rebuilt from
// the log.
func (m *Master) openState(ctx context.Context) error {
	// Damage that is found before the state is in use can be repaired, so it does not fail the
	// process.
	var inUse atomic.Bool
	opts := kv.Options{CacheBytes: m.cfg.CacheBytes / 2, Cluster: m.dir.Identity.Cluster, CheckSpace: m.space.CheckTemporary, Logger: m.log.Named("kv"), OnFail: func(err error) {
		if inUse.Load() {
			m.fail(err)
		}
	}}
	db, err := kv.Open(m.dir.StatePath(), opts)
	unverified := err == nil && !db.Verified()
	background := unverified && (db.Clean() || db.Keys() > verifyAtOnce)
	if unverified && !background {
		if err = db.VerifyHash(ctx); err != nil {
			err = errors.Join(err, db.Close())
		}
	}
	if errors.Is(err, dfserr.ErrCorrupt) {
		m.log.Error("metadata store is damaged; moving it aside and rebuilding it from the Raft log",
			"dir", m.dir.StatePath(), "error", err)
		if err := kv.Discard(m.dir.StatePath()); err != nil {
			return fmt.Errorf("master data directory %s: cannot move the damaged metadata store aside: %w", m.cfg.Dir, err)
		}
		db, err = kv.Open(m.dir.StatePath(), opts)
	}
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", m.cfg.Dir, err)
	}
	inUse.Store(true)
	m.db = db
	m.space.Follow(db)
	if err := db.Err(); err != nil { // a flush or a compaction has failed already
		return fmt.Errorf("master data directory %s: %w", m.cfg.Dir, err)
	}
	if background {
		m.wg.Go(m.verifyInBackground)
	}
	return nil
}

// verifyInBackground recomputes the state hash while the master serves. A mismatch stops the
// master, and the next start rebuilds the state.
func (m *Master) verifyInBackground() {
	if m.db.Clean() {
		wait := time.NewTimer(verifyCleanAfter)
		defer wait.Stop()
		select {
		case <-wait.C:
		case <-m.ctx.Done():
			return
		}
	}
	if err := m.db.VerifyHash(m.ctx); err != nil && m.ctx.Err() == nil {
		m.fail(err)
	}
}

// CheckServerIndex compares the index from chunkservers to chunks with all chunk records, and the
// records of stripes with those of their chunks. It
// returns an error for the first difference.
func (m *Master) CheckServerIndex() error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	defer v.Close()
	totals, err := v.ChunkTotals()
	if err != nil {
		return err
	}
	return errors.Join(invariant.ServerIndex(v.Records()), invariant.Stripes(v.Records(), totals))
}

// CheckSums compares the sums of all directories with a recount, and returns an error for the first
// difference. It needs memory for every name.
func (m *Master) CheckSums() error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	defer v.Close()
	return invariant.Sums(v.Records())
}

// CheckSnapshots returns an error if the records of snapshots, old values and pins disagree. It
// needs memory for every old value.
func (m *Master) CheckSnapshots() error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	defer v.Close()
	return invariant.Snapshots(v.Records())
}

// logFS returns the disk with the Raft log.
func (m *Master) logFS() (vfs.FS, error) {
	if m.cfg.LogFS != nil {
		return m.cfg.LogFS, nil
	}
	disk, err := vfs.OS(m.cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("master data directory %s: %w", m.cfg.Dir, err)
	}
	return vfs.Patient{Disk: disk}, nil
}

// removeUnfinished removes the partial files that a full disk may have left, before free space is
// measured. It returns the space that the state's compactions need.
func (m *Master) removeUnfinished() (reserve int64, err error) {
	logFS, err := m.logFS()
	if err != nil {
		return 0, err
	}
	reserve, err = kv.RemoveUnfinished(m.dir.StatePath())
	if err := errors.Join(err, raftlog.RemoveUnfinished(logFS, datadir.LogDir)); err != nil {
		return 0, fmt.Errorf("master data directory %s: %w", m.cfg.Dir, err)
	}
	return reserve, nil
}

// openLog joins the Raft group.
func (m *Master) openLog(ctx context.Context) error {
	logFS, err := m.logFS()
	if err != nil {
		return err
	}
	if m.dir.Identity.Formatted {
		// Never create an empty log in a directory that has had one: that would silently lose all
		// metadata.
		if entries, err := logFS.ReadDir(datadir.LogDir); err != nil || len(entries) == 0 {
			return dfserr.Errorf(dfserr.ErrCorrupt, "master data directory %s: its Raft log in %s is missing",
				m.cfg.Dir, filepath.Join(m.cfg.Dir, datadir.LogDir))
		}
	}
	node, err := raftlog.Open(ctx, raftlog.Config{
		FS: logFS, Dir: datadir.LogDir, ID: group.FormatID(m.dir.Identity.Node), Cluster: m.groupName(), Bind: m.group.RaftCandidates(),
		Network: m.authority.RaftNetwork(rpc.ForPeers(m.cfg.Network)), Address: m.group.RaftAddr, KnownIndex: m.group.RecordedIndex,
		SnapshotNetwork: m.authority.RaftNetwork(rpc.ForBulk(m.cfg.Network)),
		Bootstrap:       !m.dir.Identity.Joining(), FSM: m.fsm, State: m.db, OnLead: m.runTerm,
		CheckSpace: m.space.CheckTemporary, Heartbeat: m.cfg.Heartbeat, Logger: m.log.Named("raft"),
	})
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", m.cfg.Dir, err)
	}
	m.node = node
	m.group.Attach(node)
	close(m.opened)
	return nil
}

// groupName is what Raft connections must agree on. Earlier releases compare it too, so they refuse
// a relocated clone.
func (m *Master) groupName() string {
	if m.cfg.Deployment == "" {
		return m.ClusterID().String()
	}
	return m.ClusterID().String() + "/" + string(m.cfg.Deployment)
}

// serve starts answering calls.
func (m *Master) serve() error {
	id := func() dfs.ServerID { return dfs.ServerID(m.ClusterID()) } // lets a client ask for a master of a specific cluster
	options := m.authority.ServerOptions(rpc.ServerOptions{Logger: m.log, AcquireSlot: m.limiter.Acquire, ID: id, Deployment: m.cfg.Deployment, Answered: m.answered})
	m.server = rpc.NewServer(options)
	forClients, forServers := masterService{Master: m}, clusterService{Master: m}
	dfsv1.RegisterMasterServer(m.server, forClients)
	dfsv1.RegisterClusterServer(m.server, forServers)
	dfsv1.RegisterMembersServer(m.server, membersService{Master: m})
	rpc.RegisterHealth(m.server, func() error {
		_, err := m.lead()
		return err
	})
	rpc.RegisterCalls(m.server, options,
		rpc.CallService{Desc: &dfsv1.Master_ServiceDesc, Impl: forClients}, rpc.CallService{Desc: &dfsv1.Cluster_ServiceDesc, Impl: forServers})
	m.meter.Serves(m.server.GetServiceInfo())
	if err := m.authority.Covers(m.server); err != nil {
		return err
	}
	m.wg.Go(func() {
		if err := m.server.Serve(m.lis); err != nil && m.ctx.Err() == nil {
			m.fail(fmt.Errorf("master on %s: %w", m.lis.Addr(), err))
		}
	})
	return nil
}

// runTerm runs one term as the leader, from when this node has caught up until ctx ends.
func (m *Master) runTerm(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(m.ctx, cancel)
	defer stop()
	select {
	case <-m.opened:
	case <-ctx.Done():
		return
	}
	if err := m.group.Elected(); err != nil {
		m.fail(err)
		return
	}
	l, err := m.beginTerm(ctx)
	if err != nil {
		// A loss of leadership can fail a proposal before ctx ends.
		if ctx.Err() == nil && !errors.Is(err, dfserr.ErrNotLeader) && m.node.IsLeader() {
			m.fail(err)
		}
		return
	}
	m.leader.Store(l)
	m.counters.terms.Add(1)
	m.ledFor.Do(func() { close(m.led) })
	l.run()
	m.leader.Store(nil)
	l.close()
}

// beginTerm commits what this release needs in the state, and creates the term's leader.
func (m *Master) beginTerm(ctx context.Context) (*leader, error) {
	for _, ensure := range []func(context.Context) error{m.ensureFormat, m.group.PrepareTerm, m.ensureSettings, m.ensurePermitSecret} {
		if err := ensure(ctx); err != nil {
			return nil, err
		}
	}
	if err := m.collectIntents(ctx); err != nil {
		return nil, err
	}
	l, err := newLeader(ctx, m)
	if err != nil {
		return nil, err
	}
	// After a failure, as on a full disk, the leader must still serve. It reveals nothing that
	// depends on an intent before it has committed that.
	if err := l.meta.CommitAllIntents(ctx); err != nil && ctx.Err() == nil {
		m.log.Warn("cannot commit the intents of an earlier term yet", "error", err)
	}
	return l, nil
}

// ensureFormat creates the cluster if the log is empty, and otherwise checks that the log's cluster
// matches the identity file.
func (m *Master) ensureFormat(ctx context.Context) error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	id, err := v.Cluster()
	v.Close()
	if err != nil {
		return err
	}
	if id == 0 {
		if m.dir.Identity.Formatted {
			return dfserr.Errorf(dfserr.ErrCorrupt, "master data directory %s: the log holds no cluster, although one was created here",
				m.cfg.Dir)
		}
		cmd := &dfsv1.Command{TimeNs: time.Now().UnixNano(), Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{
			ClusterId: uint64(m.dir.Identity.Cluster), Uid: m.cfg.UID, Gid: m.cfg.GID,
		}}}
		b, err := fsm.Encode(cmd)
		if err != nil {
			return err
		}
		if _, _, err := m.node.Propose(ctx, m.node.LeaderTerm(), b); err != nil {
			return err
		}
		id = m.dir.Identity.Cluster
	}
	if id != m.dir.Identity.Cluster {
		return dfserr.Errorf(dfserr.ErrWrongCluster,
			"master data directory %s: its log belongs to cluster %s, but its identity file names %s",
			m.cfg.Dir, id, m.dir.Identity.Cluster)
	}
	return m.dir.MarkFormatted()
}

// lead returns the current term's leader, or ErrNotLeader, or the failure of the process.
func (m *Master) lead() (*leader, error) {
	if err := m.checkNotFailed(); err != nil {
		return nil, err
	}
	l := m.leader.Load()
	if l == nil {
		return nil, m.group.NotLeader()
	}
	return l, nil
}

func (m *Master) checkNotFailed() error {
	if p := m.failure.Load(); p != nil {
		return dfserr.Errorf(dfserr.ErrUnavailable, "master has failed and must be restarted (%v)", *p)
	}
	return nil
}

// leads returns nil if l's term is still current, and otherwise ErrNotLeader. A handler must call
// it before it sends a reply that a later term could contradict.
func (m *Master) leads(l *leader) error {
	// The order matters: the node can lead again only after m.leader has changed.
	if !m.node.IsLeader() || m.leader.Load() != l {
		return dfserr.Errorf(dfserr.ErrNotLeader, "master %016x lost the leadership in the meantime", m.dir.Identity.Node)
	}
	return nil
}

// fail records the first fatal error.
func (m *Master) fail(err error) {
	m.failOnce.Do(func() {
		m.failure.Store(&err)
		m.log.Error("master has failed", "error", err)
		close(m.failed)
	})
}

// Failed is closed when the master has failed permanently, by a disk error or a damaged state. The
// process must then stop; Err returns the reason.
func (m *Master) Failed() <-chan struct{} { return m.failed }

// Err returns why the master failed, nil while it has not.
func (m *Master) Err() error {
	if p := m.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// Addr returns the address that clients and chunkservers dial; valid after Start.
func (m *Master) Addr() string { return m.lis.Addr().String() }

// Leads reports whether this master is the leader.
func (m *Master) Leads() bool { return m.leader.Load() != nil }

// liveServers returns the number of chunkservers that send this master heartbeats.
func (m *Master) liveServers() int {
	if l := m.leader.Load(); l != nil {
		return l.replicas.Fleet.Totals().Live
	}
	return 0
}

// Votes reports whether this master is a voter.
func (m *Master) Votes() bool { return m.group.Votes() }

// ClusterID returns the cluster's id; valid after Start.
func (m *Master) ClusterID() dfs.ClusterID { return m.dir.Identity.Cluster }

// Close ends the process cleanly: calls in progress fail, everything on disk is synced and closed,
// all goroutines are joined. It takes under two seconds on a healthy disk. Further calls return the
// same error.
func (m *Master) Close() error {
	m.closeOnce.Do(func() {
		m.handOver()
		m.closeErr = m.shut()
	})
	return m.closeErr
}

// handOverTimeout is how long Close waits for another master to become the leader.
const handOverTimeout = 2 * time.Second

// handOver transfers the leadership if another master can take it, so that the others need not
// detect this master's absence first.
func (m *Master) handOver() {
	if m.leader.Load() == nil || len(m.node.Members()) == 1 {
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, handOverTimeout)
	defer cancel()
	if err := m.group.Transfer(ctx, ""); err != nil {
		m.log.Warn("cannot transfer leadership to another master", "error", err)
	}
}

// Kill stops the master as if its process had died: it notifies no peer, flushes nothing that a
// killed process would not, and drops its connections. All goroutines are joined.
func (m *Master) Kill() {
	m.closeOnce.Do(func() {
		// Use up failOnce, so that the errors that follow are not reported as disk failures.
		m.failOnce.Do(func() {
			err := dfserr.Errorf(dfserr.ErrClosed, "master was killed")
			m.failure.Store(&err)
			close(m.failed)
		})
		if m.node != nil {
			m.node.Abandon()
		}
		if m.db != nil {
			m.db.Abandon()
		}
		_ = m.shut() // a dead process reports no errors
	})
}

// shut undoes as much of Start as was done.
func (m *Master) shut() error {
	if m.cancel == nil {
		return nil // never started
	}
	m.cancel()
	var errs []error
	switch {
	case m.server != nil:
		m.server.Stop() // also closes the listener
	case m.lis != nil:
		errs = append(errs, m.lis.Close())
	}
	if m.audit != nil { // while the state is still readable
		errs = append(errs, m.audit.Close())
	}
	if m.node != nil {
		errs = append(errs, m.node.Close())
	}
	m.wg.Wait()
	if m.intents != nil {
		errs = append(errs, m.intents.Shutdown())
	}
	if m.pool != nil {
		m.pool.Close()
	}
	if m.db != nil {
		dropped, err := m.space.DropBallast()
		if dropped {
			m.log.Warn("disk is full; deleted the ballast file to close the metadata store", "dir", m.cfg.Dir)
		}
		errs = append(errs, err, m.db.Close())
	}
	if m.dir != nil {
		errs = append(errs, m.dir.Close())
	}
	return errors.Join(errs...)
}

// openIntents opens the intent log, which may hold intents from before a restart.
func (m *Master) openIntents() error {
	m.witnessed = make(chan struct{}, 1)
	disk, err := m.logFS()
	if err == nil {
		m.intents, err = intents.Open(disk, intents.File)
	}
	return err
}

// superseded stops a master whose chunkservers have seen a later master, and prevents its restart.
func (m *Master) superseded(why error) {
	m.retireOnce.Do(func() { m.fail(m.dir.RetireSuperseded(why)) })
}

// mistaken stops a master that has just created a cluster although its chunkservers hold another
// cluster's data, and prevents its restart.
func (m *Master) mistaken(why error) {
	m.retireOnce.Do(func() { m.fail(m.dir.RetireMistaken(why)) })
}

// discardForResync discards the log and the state if they must be copied from other masters. The
// old state is kept aside while there is free space.
func (m *Master) discardForResync() error {
	if !m.dir.Identity.Resync {
		return nil
	}
	m.log.Warn("metadata has diverged from the other masters; moving it aside and copying theirs",
		"moved_to", filepath.Join(m.dir.StatePath(), kv.SetAside))
	logFS, err := m.logFS()
	if err != nil {
		return err
	}
	if err := kv.Discard(m.dir.StatePath()); err != nil {
		return err
	}
	if err := raftlog.Discard(logFS, datadir.LogDir); err != nil {
		return err
	}
	return m.dir.MarkEmptied()
}
