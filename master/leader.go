package master

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/vfs"
	"dfs/master/chans"
	"dfs/master/cluster"
	"dfs/master/coherence"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/intents"
	"dfs/master/kv"
	"dfs/master/lockwait"
	"dfs/master/pki"
	"dfs/master/raftlog"
	"dfs/master/replicas"
	"dfs/master/session"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// leader holds the soft state and the services of one term. See the package comment.
type leader struct {
	cfg          Config
	log          hclog.Logger
	addr         string
	id           uint64 // of this master
	cluster      dfs.ClusterID
	db           *kv.DB
	fsm          *fsm.FSM
	node         *raftlog.Node
	space        *kv.Space
	intents      *intents.Log
	dir          *datadir.Dir
	legacy       *legacyCallers
	meter        *meter.Meter
	counters     *counters
	auditIntents func(member string, r *dfsv1.ChangeNamesRequest, res *dfsv1.Result) // called for committed intents
	record       func(known *dfsv1.MasterRecord) *dfsv1.MasterRecord                 // returns this master's record
	listensAt    func(addr string) bool                                              // reports whether addr is this process
	raftAddr     func(id string) string                                              // returns another master's Raft address

	replicas         *replicas.Replicas
	sessions         *session.Table
	coherence        *coherence.Table
	locks            *lockwait.Queues
	openTails        openTails
	ends             fileEnds
	watchers         watchers
	reclaim          chan struct{} // signals reclaimLoop to look for orphans
	recalled         string        // path of recalledFile
	formerRecalledAt dfs.Index     // the index in that file when the term began
	started          time.Time
	beganAt          dfs.Index   // the state's index when the term began
	level            uint32      // the apply level; it rises only between terms
	truncations      []dfs.Index // those unfinished when the term began
	clock            clock

	masters     atomic.Pointer[[]string]   // their addresses; nil for a single master
	disks       atomic.Pointer[diskStatus] // nil for a single master, or before the first check
	multiMaster atomic.Bool                // another master could become leader, so intents are refused
	group       chan struct{}              // the group lock (lockGroup); held across proposals
	setting     sync.Mutex                 // serializes changes of settings; held across proposals

	authority  *pki.Authority                     // nil if connections are unencrypted
	admissions atomic.Pointer[[]*dfsv1.Admission] // revoked certificates, for chunkservers
	gateways   gateways

	ctx context.Context // ends with the term
	wg  sync.WaitGroup
	mu  sync.Mutex
	end bool // guarded by mu; no new goroutines
}

// newLeader loads the soft state that a term starts with.
func newLeader(ctx context.Context, m *Master) (*leader, error) {
	l := &leader{
		cfg: m.cfg, log: m.log, addr: m.Addr(), id: m.dir.Identity.Node, cluster: m.ClusterID(), db: m.db, fsm: m.fsm,
		node: m.node, space: m.space, intents: m.intents, dir: m.dir, legacy: &m.legacy, auditIntents: m.audit.Intents,
		record: m.record, raftAddr: m.raftAddr, listensAt: m.listensAt, started: time.Now(), authority: m.authority,
		meter: m.meter, counters: &m.counters,
		reclaim: make(chan struct{}, 1), group: make(chan struct{}, 1), ctx: ctx, recalled: filepath.Join(m.cfg.Dir, recalledFile),
	}
	l.multiMaster.Store(len(m.node.Members()) > 1)
	l.sessions = session.NewTable(m.cfg.SessionTTL, l.handlesGone)
	l.locks = lockwait.NewQueues(l.readLocks)
	v, err := l.view()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	members, caching := map[dfs.SessionID]string{}, []dfs.SessionID(nil)
	err = v.Sessions(func(id dfs.SessionID, s *dfsv1.SessionRecord) bool {
		members[id] = s.GetMember()
		l.intents.DropRequests(id, s.GetTold())
		if s.GetCaches() {
			caching = append(caching, id)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	l.sessions.Load(members)
	if known := m.addresses()[l.id].GetAddr(); !hostless(known) { // it may listen on all addresses
		l.addr = known
	}
	if _, err := l.refreshMasters(); err != nil { // the first replies name the masters too
		return nil, err
	}
	l.intents.Retain(l.sessions.Alive)
	l.beganAt = v.Index()
	if l.level, err = v.Level(); err != nil {
		return nil, err
	}
	latest, err := v.Clock()
	if err != nil {
		return nil, err
	}
	l.clock = clock{host: m.cfg.Clock, last: latest}
	l.formerRecalledAt = l.formerRecalled(l.beganAt)
	values, err := l.settingsIn(v)
	if err != nil {
		return nil, err
	}
	l.coherence = coherence.New(coherence.PriorTerm{Sessions: caching, Last: l.beganAt, Recalled: l.formerRecalledAt}, time.Now())
	err = v.Truncations(func(index dfs.Index, inode dfs.InodeID) bool {
		l.coherence.Changed(coherence.Change{Index: index, Truncated: inode}, time.Now())
		l.truncations = append(l.truncations, index)
		return true
	})
	if err != nil {
		return nil, err
	}
	if l.replicas, err = replicas.New(ctx, l.replicasConfig(m, values), metadata{l}); err != nil {
		return nil, err
	}
	if err := l.applyExpulsions(); err != nil {
		return nil, err
	}
	l.fsm.Watch(func(c fsm.Change) {
		l.replicas.ChunksMade(c.NewChunks)
		l.changed(c)
	})
	l.log.Info("leading", "cluster", l.cluster.String(), "index", uint64(v.Index()), "sessions", len(members), "safe_mode", l.replicas.SafeMode().String())
	chans.Poke(l.reclaim)
	return l, nil
}

// run starts the background loops and waits until the term ends.
func (l *leader) run() {
	l.replicas.Start()
	for _, loop := range []func(context.Context){
		l.waitOutOldLeases, l.recordRecalledLoop, l.waitOutOldTruncations,
		l.sessionLoop, l.lockLoop, l.finalizeLoop, l.reclaimLoop, l.intentsLoop, l.groupLoop, l.usedLoop, l.keysLoop,
	} {
		l.background(loop)
	}
	<-l.ctx.Done()
}

// waitOutOldTruncations ends the truncations that the previous leader left unfinished. Once that
// leader's serving leases have expired, each chunkserver asks before it serves truncated bytes.
func (l *leader) waitOutOldTruncations(ctx context.Context) {
	if l.replicas.AwaitFormerLeases(ctx) == nil {
		l.coherence.EndTruncations(l.truncations, false)
	}
}

// close waits for the term's goroutines.
func (l *leader) close() {
	l.mu.Lock()
	l.end = true
	l.mu.Unlock()
	l.wg.Wait()
	l.replicas.Close()
	l.fsm.Watch(nil)
}

// background runs f in a goroutine that close joins. It does nothing once the term has ended.
func (l *leader) background(f func(ctx context.Context)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end {
		return
	}
	l.wg.Go(func() { f(l.ctx) })
}

// termContext returns a context for work that must not stop halfway when its caller disconnects.
// The context ends with the term. The caller must call release.
func (l *leader) termContext(ctx context.Context) (lasting context.Context, release func()) {
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(l.ctx, cancel)
	return lasting, func() { stop(); cancel() }
}

// view returns the applied state, which on a leader includes everything that it has acknowledged.
// It does not confirm the leadership, so a reply to a client must use read instead.
func (l *leader) view() (*fsm.View, error) { return l.fsm.View() }

// metadata is what package replicas sees of the leader.
type metadata struct{ l *leader }

func (m metadata) View() (*fsm.View, error) { return m.l.view() }
func (m metadata) Propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	return m.l.propose(ctx, cmd)
}

func (m metadata) ReadBarrier(ctx context.Context) (dfs.Index, error) {
	return m.l.node.ReadBarrier(ctx)
}

// replicasConfig returns the configuration for package replicas.
func (l *leader) replicasConfig(m *Master, values settings.Values) replicas.Config {
	c := &l.cfg
	var permits replicas.Permits
	if l.authority != nil {
		permits = pki.PermitIssuer{Authority: l.authority, Now: l.clock.now}
	}
	return replicas.Config{
		Config: cluster.Config{
			ServingLease: c.ServingLease,
			// A leader grants a serving lease only after a quorum has confirmed it since the
			// heartbeat arrived, and hence before the next leader was elected. Zero would select a
			// default.
			LeaderOverlap: time.Nanosecond,
		},
		ClusterID: l.cluster, Addr: l.addr, Pool: m.pool, Log: l.log, Settings: values, WriteLease: c.WriteLease,
		HeartbeatInterval: c.HeartbeatInterval, Device: vfs.Device(c.Dir), MinFreeBytes: m.space.RequiredFree(), Admissions: l.admissions.Load,
		Masters: l.masterAddrs, Permits: permits, CheckCaller: pki.CheckServerIdentity, Superseded: m.superseded, WrongCluster: m.mistaken,
		Repaired: &m.counters.repaired,
	}
}

// read returns the state after a read barrier. The view reflects everything that any master
// acknowledged before the call, and at least minIndex, an index that the client has seen. The
// caller must close it.
func (l *leader) read(ctx context.Context, minIndex uint64) (*fsm.View, error) {
	if _, err := l.node.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	v, err := l.fsm.View()
	if err != nil {
		return nil, err
	}
	if dfs.Index(minIndex) > v.Index() {
		at := v.Index()
		v.Close()
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "master at %s is at index %d, the client has seen %d (was it rolled back?)", l.addr, at, minIndex)
	}
	depsOf(ctx).view(v, !l.coherence.NoneBlocked() || !l.ready())
	return v, nil
}

// propose commits a command and returns its result. If the state machine rejects the command, it
// returns both the result and the command's error. After any other error the command may or may not
// be applied.
func (l *leader) propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	if err := l.space.CheckAny(); err != nil {
		return nil, dfserr.Errorf(err, "master in %s takes no changes until there is room, not even deletions or new sessions", l.cfg.Dir)
	}
	if err := l.fitLevel(cmd); err != nil {
		return nil, err
	}
	cmd.TimeNs, cmd.TruncationsOver = l.clock.now().UnixNano(), l.coherence.TakeFinishedTruncations()
	b, err := fsm.Encode(cmd)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	answer, _, err := l.node.Propose(ctx, b)
	if err != nil {
		return nil, err
	}
	l.counters.commits.Observe(time.Since(began))
	switch r := answer.(type) {
	case *dfsv1.Result:
		depsOf(ctx).command(dfs.Index(r.GetIndex()))
		depsOf(ctx).addConflicts(r.GetHeld())
		return r, fsm.ResultError(r)
	case error:
		return nil, r
	}
	return nil, fmt.Errorf("master: a command was answered with %T", answer)
}

// sessionLoop ends expired sessions.
func (l *leader) sessionLoop(ctx context.Context) {
	tick := time.NewTicker(l.sessions.CheckEvery())
	defer tick.Stop()
	stray := time.NewTicker(l.cfg.SessionTTL)
	defer stray.Stop()
	var g errgroup.Group
	defer func() { _ = g.Wait() }() // its functions return no errors
	g.SetLimit(endParallel)
	for {
		select {
		case <-tick.C:
		case <-stray.C:
			l.adoptSessions()
		case <-ctx.Done():
			return
		}
		for _, id := range l.sessions.Expired(time.Now()) {
			// End them concurrently, so that a session whose files cannot be fenced delays no
			// other.
			if !g.TryGo(func() error { l.endExpired(ctx, id); return nil }) {
				l.sessions.Revive(id) // the next check finds it again
			}
		}
	}
}

// endParallel is how many expired sessions are ended concurrently.
const endParallel = 64

// endExpired ends an expired session. If that fails, the session may continue.
func (l *leader) endExpired(ctx context.Context, id dfs.SessionID) {
	if _, err := l.endSession(ctx, id); err != nil {
		l.sessions.Revive(id)
		if ctx.Err() == nil {
			l.log.Warn("ending a session failed", "session", uint64(id), "error", err)
		}
		return
	}
	l.log.Info("session expired", "session", uint64(id))
}

// adoptSessions adds the sessions that were committed after their OpenSession call had given up, so
// that they expire like any other if no client uses them.
func (l *leader) adoptSessions() {
	v, err := l.view()
	if err != nil {
		return // a failure of the store is handled elsewhere
	}
	defer v.Close()
	_ = v.Sessions(func(id dfs.SessionID, s *dfsv1.SessionRecord) bool {
		l.sessions.Adopt(id, s.GetMember())
		return true
	})
}

// endSession commits a session's intents and then its end, and forgets its handles. Ending a
// session releases its locks, so the files that it had locked are fenced first.
func (l *leader) endSession(ctx context.Context, id dfs.SessionID) (dfs.Index, error) {
	open, err := l.commitIntents(ctx, id)
	if err != nil {
		return 0, err
	}
	defer open()
	if err := l.fenceLocked(ctx, id); err != nil {
		return 0, err
	}
	res, err := l.proposeAll(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndSession{EndSession: &dfsv1.EndSessionCommand{Session: uint64(id)}}})
	if err != nil {
		return 0, err
	}
	l.forgetSession(id)
	return dfs.Index(res.GetIndex()), nil
}

// forgetSession drops what the leader remembers of a session whose end is committed.
func (l *leader) forgetSession(id dfs.SessionID) {
	l.sessions.End(id)
	l.coherence.EndSession(id)
	l.locks.EndSession(id)
}

// handlesGone is called with the inodes that have lost their last writer or their last handle.
func (l *leader) handlesGone(writersGone, gone []dfs.InodeID) {
	l.openTails.add(writersGone...)
	if len(gone) > 0 {
		chans.Poke(l.reclaim)
	}
}
