// Package fleet is the leader's soft state about the chunkservers: their liveness and serving
// leases (package cluster), their write leases (package lease), the replicas that they must stop
// serving, and the placer (package placement). It reads no metadata and calls no server.
//
// # Invariants
//
//   - A replica that leaves its configuration is an exclusion until its server has fenced or
//     deleted it, or has had a gap in its serving lease. After such a gap, a chunkserver fetches
//     each chunk's configuration before it serves the chunk again.
//   - A server that does not confirm an exclusion gets no new serving lease, so that the old one
//     does expire.
//   - A chunk counts as unsynced from the grant of a write lease until its primary releases the
//     lease, or the chunk is deleted.
//   - The census, the member list and the placer equal a recount of all servers after syncLocked,
//     apart from a ring that is marked as outdated.
//
// Memory grows with the servers, the write leases and the exclusions, which last only moments.
//
// # Locks and goroutines
//
// Fleet.mu guards the Fleet with its Leases, Exclusions and Inherited. Fleet.ringMu comes before
// it, and Partitions.mu after it. No disk I/O, network call or callback runs under these locks,
// because Raft's goroutine takes Fleet.mu for each command that creates chunks. The package starts
// no goroutine. Its owner calls Tick and UpdateRing several times in a serving lease.
package fleet

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/leasetable"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Fleet holds the state of the chunkservers for one term. It is safe for concurrent use.
type Fleet struct {
	Leases     Leases
	Exclusions Exclusions
	Inherited  Inherited

	mu            sync.Mutex
	state         *cluster.State                 // guarded by mu
	census        census                         // guarded by mu; read it only after syncLocked
	placing       placing                        // guarded by mu
	members       memberList                     // guarded by mu; likewise
	registrations map[dfs.ServerID]*Registration // guarded by mu
	onHost        map[string][]dfs.ServerID      // guarded by mu; the registered servers of each host, ascending
	gapSum        time.Duration                  // guarded by mu; of all registrations
	changed       async.Broadcast                // notified under mu when an exclusion or a server's liveness changes
	leaving       map[dfs.ServerID]bool          // guarded by mu; true: being forgotten; false: forgotten, and has not tried to register since
	startAt       time.Time
	Partitions    Partitions
	ringMu        sync.Mutex // held while a ring is built; comes before mu

	minReplicas int // guarded by mu; the cluster setting
}

// Registration is the state of a server's current heartbeat stream.
type Registration struct {
	stream        cluster.StreamID
	incarnation   uint64
	Host          string    // the host that it calls from; "" for this machine
	Rebooted      bool      // its machine lost power, and its replicas may still lack writes
	HadMaster     bool      // the process has registered with a master before
	Rejoined      bool      // it is in the metadata, but this process has had no master
	DiskIndex     dfs.Index // its disk index in the metadata before it registered (see package reports)
	AbsentDisks   []string  // the disks that were absent before it registered
	AbsentIndex   dfs.Index // its disk index before those went absent
	MayLackWrites bool      // a disk is behind DiskIndex, is new, absent or has failed, or the machine lost power
	Since         dfs.Index // the applied index when it registered; MayLackWrites does not concern later chunks
	AbsentSince   dfs.Index // no later chunk is on a disk that it lacks

	reportAfter time.Time     // no report is requested before this time
	heardAt     time.Time     // arrival of the last heartbeat
	prevHeardAt time.Time     // arrival of the one before
	gap         time.Duration // the longest recent interval between heartbeats; decays slowly
	Kick        chan struct{} // capacity 1; requests an immediate reply
	End         chan struct{} // closed when the stream must end

	HasReply atomic.Bool                // the server has processed a reply on this stream
	load     atomic.Pointer[dfsv1.Load] // from the last heartbeat; nil if it had none

	DisksPresent atomic.Bool // as in the last heartbeat
}

// Process identifies one incarnation of a chunkserver.
type Process struct {
	Server      dfs.ServerID
	Incarnation uint64
}

// Config configures a fleet.
type Config struct {
	cluster.Config
	WriteLease time.Duration
	Settings   settings.Values // the initial ones
}

// New returns the fleet of a term that began at now. It knows no servers yet.
func New(cfg Config, now time.Time) *Fleet {
	f := &Fleet{
		// Backdate the start by LeaderOverlap. No previous leader is still active, so everything
		// observed from now on counts as after the overlap.
		state:         cluster.New(ClusterConfig(cfg.Config, &cfg.Settings), now.Add(-cfg.LeaderOverlap)),
		census:        newCensus(),
		placing:       newPlacing(),
		registrations: map[dfs.ServerID]*Registration{},
		onHost:        map[string][]dfs.ServerID{},
		leaving:       map[dfs.ServerID]bool{},
		startAt:       now,

		minReplicas: cfg.Settings.MinReplicas,
	}
	f.Leases = Leases{
		fleet: f, table: leasetable.New(leasetable.Config{Duration: cfg.WriteLease}), fresh: map[dfs.ChunkID]struct{}{},
		unsynced: unsynced{files: map[dfs.InodeID]map[dfs.ChunkID]struct{}{}, chunks: map[dfs.ChunkID]unsyncedChunk{}},
	}
	f.Exclusions = Exclusions{fleet: f, excluded: map[dfs.ServerID]map[dfs.ChunkID]exclusionState{}, excludedFrom: map[dfs.ChunkID][]dfs.ServerID{}}
	f.Inherited = Inherited{
		fleet: f, unreported: map[dfs.ServerID]struct{}{}, incomplete: true,
		arrivals: map[dfs.ServerID]arrival{}, marks: map[dfs.ServerID]marking{},
	}
	return f
}

// Known adds a server from the metadata at the start of the term.
func (f *Fleet) Known(id dfs.ServerID, s *dfsv1.ServerRecord) {
	if s.GetAddr() == "" {
		return // it was forgotten
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Known(id, s.GetAddr(), s.GetRack(), s.GetClass())
	f.state.KnownMachine(id, s.GetMachine())
	f.state.SetDraining(id, s.GetDraining())
	f.Inherited.unreported[id] = struct{}{}
}

// Adopt applies changed settings.
func (f *Fleet) Adopt(cfg cluster.Config, minReplicas int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Configure(cfg)
	f.minReplicas = minReplicas
	f.changed.Notify() // fences may now end earlier
}

// ClusterConfig derives the configuration of package cluster from the settings.
func ClusterConfig(c cluster.Config, v *settings.Values) cluster.Config {
	nonZero := func(d time.Duration) time.Duration { return max(1, d) } // cluster.Config treats zero as the default
	c.DeadAfter, c.SafeModeTimeout = nonZero(v.DeadAfter), nonZero(v.SafeModeTimeout)
	c.Fence = map[string]cluster.Fence{"process": cluster.FenceProcess, "lease": cluster.FenceLease}[v.Fence] // any other value gives FenceAuto
	return c
}

// SetDraining records whether a server is being drained, and so gets no new replicas.
func (f *Fleet) SetDraining(id dfs.ServerID, draining bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.SetDraining(id, draining)
}

// Register makes reg the server's current registration. reg.End is closed when another stream
// replaces it.
func (f *Fleet) Register(h cluster.Hello, b cluster.Beat, reg *Registration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.forgottenLocked(h.Server); err != nil {
		return err
	}
	id, err := f.state.Register(h, b, time.Now())
	if err != nil {
		return err
	}
	if old := f.registrations[h.Server]; old != nil {
		f.dropRegistrationLocked(h.Server, old)
		close(old.End)
	}
	reg.stream, reg.incarnation, reg.Kick, reg.End = id, h.Incarnation, make(chan struct{}, 1), make(chan struct{})
	reg.heardAt = time.Now()
	reg.prevHeardAt = reg.heardAt
	f.registrations[h.Server] = reg
	addSorted(f.onHost, reg.Host, h.Server)
	f.Inherited.arrivedLocked(h.Server, reg)
	f.changed.Notify()
	before := f.members.version
	f.syncLocked(reg.heardAt)
	if f.members.version != before && len(f.registrations) <= kickAllBelow {
		for id := range f.registrations {
			f.kickLocked(id)
		}
	}
	return nil
}

// dropRegistrationLocked removes reg, which is the server's current registration.
func (f *Fleet) dropRegistrationLocked(id dfs.ServerID, reg *Registration) {
	delete(f.registrations, id)
	removeSorted(f.onHost, reg.Host, id)
	f.gapSum -= reg.gap
}

// ServerOn returns the chunkserver with the lowest id that calls from a host, or 0.
func (f *Fleet) ServerOn(host string) dfs.ServerID {
	f.mu.Lock()
	defer f.mu.Unlock()
	if ids := f.onHost[host]; host != "" && len(ids) > 0 {
		return ids[0]
	}
	return 0
}

// Rack returns the rack of a chunkserver, or "" if it is unknown.
func (f *Fleet) Rack(id dfs.ServerID) string {
	s, _ := f.Lookup(id)
	return s.Rack
}

// kickAllBelow is the largest cluster in which all servers are notified of a new address at once.
// In larger clusters they learn of it with their next heartbeat.
const kickAllBelow = 256

// Conflict returns an error if Register would refuse the server now, so that the caller can avoid
// committing its record.
func (f *Fleet) Conflict(h cluster.Hello) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	s, ok := f.state.Lookup(h.Server, time.Now())
	if ok && s.State == cluster.Live && s.Incarnation != h.Incarnation && AliveNow(s, time.Now()) {
		return dfserr.Errorf(dfserr.ErrServerConflict, "register chunkserver %s at %s: it is running at %s (was its data directory copied?)",
			h.Server, h.Addr, s.Addr)
	}
	return nil
}

// Beat records a heartbeat.
func (f *Fleet) Beat(id dfs.ServerID, reg *Registration, b cluster.Beat) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.placing.recent, id)
	reg.heardAt, reg.prevHeardAt = time.Now(), reg.heardAt
	if before, ok := f.state.Lookup(id, time.Now()); ok {
		failed := 0
		for _, d := range b.Disks {
			if d.Failed {
				failed++
			}
		}
		if failed > before.FailedDisks {
			f.state.WantReport(id) // the last report does not show which replicas that disk affects
		}
	}
	if err := f.state.Heartbeat(reg.stream, b, reg.heardAt); err != nil {
		return err
	}
	f.recordGapLocked(reg)
	f.syncLocked(reg.heardAt)
	return nil
}

// GrantServingLease returns the serving lease to send now and whether to ask for a report.
func (f *Fleet) GrantServingLease(id dfs.ServerID, reg *Registration) (serving time.Duration, report bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	report = !now.Before(reg.reportAfter) && f.state.AskReport(reg.stream, now)
	f.Exclusions.pruneLocked(id, now)
	if !f.Exclusions.withheldLocked(id, now) {
		serving = f.state.Grant(reg.stream)
	}
	return serving, report
}

// Unregister ends a registration and reports whether it was the server's current one. A server may
// reconnect before the handler of its old stream has returned, and that handler must not end the
// new registration.
func (f *Fleet) Unregister(id dfs.ServerID, reg *Registration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.registrations[id] != reg {
		return false
	}
	f.dropRegistrationLocked(id, reg)
	f.state.StreamBroken(reg.stream)
	f.changed.Notify()
	return true
}

// Gone records that a server's process has exited: its address refused a dial begun at dialedAt.
//
// A server that is gone may count as fenced at once, so the result holds only for the given
// incarnation. Otherwise:
//
//  1. The process exits, and the dial is refused.
//  2. A new process registers, gets a serving lease, and loses its stream.
//  3. Gone is called. The server counts as fenced, although the new process serves reads.
func (f *Fleet) Gone(id dfs.ServerID, incarnation uint64, dialedAt time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.ProcessGone(id, incarnation, dialedAt)
	f.changed.Notify()
}

// Tick returns the servers that have become dead and ends their streams. It also drops expired
// leases and exclusions.
func (f *Fleet) Tick() (dead []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	dead = f.state.Tick(now)
	f.census.published = nil
	for _, id := range dead {
		if reg := f.registrations[id]; reg != nil {
			f.dropRegistrationLocked(id, reg)
			close(reg.End)
		}
	}
	for id := range f.Exclusions.excluded {
		f.Exclusions.pruneLocked(id, now)
	}
	const batch = 1024
	for {
		if len(f.Leases.table.Expire(now, batch)) < batch {
			break
		}
	}
	if len(dead) > 0 {
		f.changed.Notify()
	}
	return dead
}

// kickLocked makes the server's stream send a reply soon.
func (f *Fleet) kickLocked(id dfs.ServerID) {
	if reg := f.registrations[id]; reg != nil {
		async.Wake(reg.Kick)
	}
}

// EndAll ends every heartbeat stream.
func (f *Fleet) EndAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, reg := range f.registrations {
		f.dropRegistrationLocked(id, reg)
		f.state.StreamBroken(reg.stream)
		close(reg.End)
	}
}

// recentFor is how long after its last heartbeat a connected server counts as alive for new work. A
// stalled process keeps its stream for longer than that.
const recentFor = dfs.ServingLease

// AliveNow reports whether a server has a stream and was heard within recentFor.
func AliveNow(s cluster.Server, now time.Time) bool {
	return s.State == cluster.Live && now.Sub(s.HeardAt) < recentFor
}

// Alive is AliveNow for the server with the given id.
func (f *Fleet) Alive(id dfs.ServerID) bool {
	s, ok := f.Lookup(id)
	return ok && AliveNow(s, time.Now())
}

// Dead reports whether a server is dead or unknown.
func (f *Fleet) Dead(id dfs.ServerID) bool {
	s, ok := f.Lookup(id)
	return !ok || s.State == cluster.Dead
}

// Returning reports whether the term is younger than age and one of the servers has not registered
// in it yet.
func (f *Fleet) Returning(ids []dfs.ServerID, age time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	if now.Sub(f.startAt) >= age {
		return false
	}
	return slices.ContainsFunc(ids, func(id dfs.ServerID) bool {
		s, ok := f.state.Lookup(id, now)
		return ok && s.Incarnation == 0
	})
}

// Age returns the time since the term began.
func (f *Fleet) Age() time.Duration { return time.Since(f.startAt) }

// Lookup returns the state of a server, and false if it is unknown.
func (f *Fleet) Lookup(id dfs.ServerID) (cluster.Server, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Lookup(id, time.Now())
}

// Servers returns the state of all servers, in order of id.
func (f *Fleet) Servers() []cluster.Server {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Snapshot(time.Now())
}

// SafeMode returns whether chunks must not be changed yet because too few servers have registered
// in this term.
func (f *Fleet) SafeMode() cluster.SafeMode {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.SafeMode(time.Now())
}

// Fill adds addresses, racks and liveness to configurations that have only server ids.
func (f *Fleet) Fill(configs ...*dfsv1.ChunkConfig) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, c := range configs {
		for _, r := range c.GetReplicas() {
			if s, ok := f.state.Lookup(dfs.ServerID(r.GetServer()), now); ok {
				r.Addr, r.Rack, r.Alive = s.Addr, s.Rack, AliveNow(s, now)
			}
		}
	}
}

// SetLoad stores the load from a heartbeat. It discards implausible metrics instead of ending the
// server's registration.
func (reg *Registration) SetLoad(l *dfsv1.Load) {
	if !meter.Valid(l) {
		l = nil
	}
	reg.load.Store(l)
}

// Loads returns the last load that each connected chunkserver reported, or nil for one that
// reported none. The values are shared and must not be modified.
func (f *Fleet) Loads() map[dfs.ServerID]*dfsv1.Load {
	f.mu.Lock()
	defer f.mu.Unlock()
	loads := make(map[dfs.ServerID]*dfsv1.Load, len(f.registrations))
	for id, reg := range f.registrations {
		loads[id] = reg.load.Load()
	}
	return loads
}

// Liveness returns a server's state, and whether it is gone or silent with an expired serving
// lease. changed is closed when either may have changed, except through a heartbeat or the passing
// of time.
func (f *Fleet) Liveness(id dfs.ServerID) (s cluster.Server, over bool, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	s, _ = f.state.Lookup(id, now)
	mayBeLate := s.State == cluster.Live && now.Sub(s.HeardAt) < 3*f.gapLocked(id) // it is connected, and often late
	return s, !AliveNow(s, now) && !mayBeLate && !now.Before(f.state.ReadFenceAt(id, now)), f.changed.Next()
}

// frozenGap is the heartbeat interval from which a server counts as having been frozen or away.
// Such a gap says nothing about how busy it is.
const frozenGap = 3 * time.Second

// recordGapLocked records the interval between the last two heartbeats of a current registration.
func (f *Fleet) recordGapLocked(reg *Registration) {
	f.gapSum -= reg.gap
	reg.gap -= reg.gap / 32
	if gap := reg.heardAt.Sub(reg.prevHeardAt); gap < frozenGap {
		reg.gap = max(reg.gap, gap)
	}
	f.gapSum += reg.gap
}

// gapLocked returns how long a server may be silent because its machine or the master is busy. That
// is its longest recent heartbeat interval, or the mean of these over all servers. The maximum
// would let one slow server among a thousand delay the detection of every failure.
func (f *Fleet) gapLocked(id dfs.ServerID) time.Duration {
	gap := f.gapSum / time.Duration(max(1, len(f.registrations)))
	if reg := f.registrations[id]; reg != nil {
		gap = max(gap, reg.gap)
	}
	return gap
}

// Busy reports whether the heartbeats of either server have been so late that a timeout between
// them is weak evidence of a failure.
func (f *Fleet) Busy(a, b dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return max(f.gapLocked(a), f.gapLocked(b)) >= recentFor/2
}
