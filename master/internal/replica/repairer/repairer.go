// Package repairer keeps chunks at their wanted replication. A Repairer finds the chunks with
// problems, passes them to the planner (package repairplan) and executes its commands. Its Defects
// know which replicas may lack data, and its Mover drains and rebalances servers. It changes
// configurations only through Configs, and deletes replicas only through package garbage.
//
// # Invariants
//
//   - Replicas are not dropped in favour of worse ones while a better one may return
//     (Defects.MayReduceAsking), unless a loss is accepted.
//   - A server's replicas count as good only after its chunk report has been processed, or it has
//     answered for the one chunk in question (askUnreported).
//   - Before the planner's command drops a replica that may be good, the chunk is activated. Before
//     it drops a corrupt one, a remaining one is verified.
//   - The planner's commands are not executed in safe mode.
//
// # Locks
//
// Repairer.mu guards the Repairer with its Defects and its Mover. It comes after the chunk's lock
// and before the fleet's locks. It is never held across a proposal or a call to a chunkserver, nor
// while Configs or package garbage is called, because those call back.
//
// # Goroutines
//
// Start runs scanLoop and feedLoop, which fill the planner's queue, executeLoop, which empties it,
// unsyncedLoop and straySpaceLoop. Each command, each job that a scan starts and each rebalancing
// run has a goroutine of its own, from Env.Go.
package repairer

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

// Configs changes chunk configurations for a Repairer.
type Configs interface {
	// Reconfigure replaces the configuration in r, and returns the new record, or ErrNoReplica if
	// the chunk needs a member that would leave. The caller holds the chunk's lock.
	Reconfigure(ctx context.Context, id dfs.ChunkID, r chunks.Record, replicas []dfs.ServerID, why string) (chunks.Record, error)
	// Activate makes a chunk's replicas equal. The caller must not hold the chunk's lock.
	Activate(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error)
	// ForgetCoded drops the lease state of a chunk if it is coded.
	ForgetCoded(id dfs.ChunkID)
}

// Repairer drives re-replication. It scans the chunks when something has changed, passes them to
// the planner (package repairplan) and executes the planner's commands. Its memory is the planner's
// queue, the copies in progress and a few bytes for each watched chunk and each replica with a
// known defect.
type Repairer struct {
	*replicaenv.Env
	Defects *Defects
	Mover   *Mover

	configs        Configs
	coder          Coder
	garbage        *garbage.Remover
	verifyThrottle replicaenv.Throttle // limits requests to verify a replica

	wakeScan    chan struct{} // capacity 1; requests a scan
	wakeExecute chan struct{} // capacity 1; wakes executeLoop
	wakeFeed    chan struct{} // capacity 1; wakes feedLoop
	activateJob job           // runs activateChunks
	missingJob  job           // runs dropMissing
	corruptJob  job           // runs repairCorruptChunks

	// settled has the chunks without a problem that were scanned or created since the last full
	// scan began.
	settled margins

	mu            sync.Mutex
	planner       *repairplan.Planner            // guarded by mu
	placer        *placement.Placer              // guarded by mu; used by the planner
	strays        strayTable                     // guarded by mu
	noSpace       map[dfs.ChunkID]time.Time      // guarded by mu; when a copy of the chunk last failed for lack of space; at most maxNoSpace
	full          map[dfs.ChunkID]fullReplica    // guarded by mu
	slow          slowReplicas                   // guarded by mu
	measured      map[dfs.ChunkID]measurement    // guarded by mu; at most maxMeasured
	budgets       int                            // guarded by mu; of all live servers, as of the last tick
	inFlight      map[dfs.ChunkID]copyOrder      // guarded by mu; copies in progress
	converting    map[dfs.ChunkID][]dfs.ServerID // guarded by mu; for each conversion in progress, the servers whose logs it spares
	rackLimits    map[stripeShape]int            // guarded by mu; results of Ring.PerRack for the placer's ring
	machineLimits map[machineShape]int           // guarded by mu; likewise of Ring.PerMachine
	unsettled     *margins                       // guarded by mu; the chunks with a problem in the last finished scan
	margin        *placement.Margin              // guarded by mu; the least of settled before an unfinished full scan
	steps         map[step]bool                  // guarded by mu; other commands in progress; true if planned again meanwhile
	changes       uint64                         // guarded by mu; incremented by every event that may change the totals
	scanned       uint64                         // guarded by mu; changes at the start of the last finished scan
	counted       bool                           // guarded by mu; some scan has had what it needs from the servers
	coverage      coverage                       // guarded by mu
	copied        copySum                        // guarded by mu; since it was last logged
	last          scanCounts                     // guarded by mu; from the last finished scan
	findingsLog   findingsLog                    // guarded by mu
}

// copyOrder is a copy in progress.
type copyOrder struct {
	source, target dfs.ServerID
	version        dfs.Version // the configuration under which it was ordered
	pollAt         time.Time   // when to poll the target next
	beganAt        time.Time
	size           int64 // estimated bytes
	salvage        bool  // the source is corrupt
}

const (
	maxNoSpace = 65_536
	repairTick = time.Second
)

// New returns the Repairer of a term. The caller must call Connect before anything else.
func New(e *replicaenv.Env) *Repairer {
	r := &Repairer{
		Env:           e,
		wakeScan:      make(chan struct{}, 1),
		wakeExecute:   make(chan struct{}, 1),
		wakeFeed:      make(chan struct{}, 1),
		coverage:      coverage{watched: map[dfs.ChunkID]uint64{}},
		placer:        placement.NewPlacer(nil, placement.Options{}),
		strays:        newStrayTable(),
		noSpace:       map[dfs.ChunkID]time.Time{},
		full:          map[dfs.ChunkID]fullReplica{},
		slow:          slowReplicas{},
		measured:      map[dfs.ChunkID]measurement{},
		inFlight:      map[dfs.ChunkID]copyOrder{},
		converting:    map[dfs.ChunkID][]dfs.ServerID{},
		rackLimits:    map[stripeShape]int{},
		machineLimits: map[machineShape]int{},
		steps:         map[step]bool{},
		changes:       1,
	}
	r.planner = repairplan.New(r.placer, limits(e.Settings(), 0, 0))
	r.Defects = &Defects{Env: e, mu: &r.mu, changes: &r.changes, byServer: map[dfs.ServerID]*serverDefects{}}
	r.Mover = &Mover{Env: e, repairer: r}
	async.Wake(r.wakeScan)
	return r
}

// Connect supplies the parts that carry out its decisions. They report back to it, and so are built
// after it.
func (r *Repairer) Connect(configs Configs, coder Coder, rm *garbage.Remover) {
	r.configs, r.coder, r.garbage = configs, coder, rm
}

// Start starts the background loops.
func (r *Repairer) Start() {
	for _, loop := range []func(context.Context){r.scanLoop, r.feedLoop, r.executeLoop, r.unsyncedLoop, r.straySpaceLoop} {
		r.Go(loop)
	}
}

// updatePlacerLocked updates the placer with the servers that have changed. If the eligible servers
// have changed it triggers a scan, because the planner does not keep tasks that had no target.
func (r *Repairer) updatePlacerLocked() {
	before, ring := r.placer.Changes(), r.placer.Ring()
	r.Fleet.UpdateRepairPlacer(r.placer, r.strays.freed)
	if now := r.placer.Ring(); now != ring {
		r.coverage.fullWanted = r.renewSpreadsLocked(now) || r.coverage.fullWanted || now.Reclassifies(ring) || now.Regroups(ring)
	}
	if r.placer.Changes() != before {
		r.changes++
		async.Wake(r.wakeScan)
	}
}

// SettingsChanged applies the limits of the current settings.
func (r *Repairer) SettingsChanged() {
	r.updateLimits()
	async.Wake(r.wakeExecute)
}

// Wake requests a scan after a change of servers or replicas.
func (r *Repairer) Wake() {
	r.mu.Lock()
	r.changes++
	r.mu.Unlock()
	async.Wake(r.wakeScan)
}

// Changed handles a new configuration of a chunk.
func (r *Repairer) Changed(id dfs.ChunkID) {
	r.mu.Lock()
	r.changes++
	r.mu.Unlock()
	r.Observe(id)
	async.Wake(r.wakeScan)
}

// ConfigsChanged handles chunks that a command has given new versions without a writer that would
// activate them. The background activation then tells their replicas.
func (r *Repairer) ConfigsChanged(configs []*dfsv1.ChunkConfig) {
	for _, c := range configs {
		r.Changed(dfs.ChunkID(c.GetChunk()))
	}
}

// RecordCorrupt records a chunkserver's finding that its own replica is corrupt.
func (r *Repairer) RecordCorrupt(id dfs.ChunkID, server dfs.ServerID) {
	rec, err := r.Records.Chunk(id)
	if err != nil || !slices.Contains(rec.Replicas, server) || !r.Defects.Update(id, server, DefectCorrupt, 0) {
		return
	}
	r.Observe(id)
	async.Wake(r.wakeScan)
}

// Copying reports whether a copy of the chunk to the server is in progress, or a conversion spares
// that server's log. Only the latter counts for a stripe, so that a failed rebuild can delete what
// it has stored.
func (r *Repairer) Copying(id dfs.ChunkID, server dfs.ServerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, ok := r.inFlight[id]
	return ok && c.target == server && !id.IsStripe() || slices.Contains(r.converting[id], server)
}

// ServerLost fails the copies that a server takes part in, and discards what it has reported.
func (r *Repairer) ServerLost(server dfs.ServerID) {
	r.mu.Lock()
	for id, c := range r.inFlight {
		if c.source == server || c.target == server {
			r.endCopyLocked(id, c.target, true)
		}
	}
	// When the server returns, as the same or a new process, its next report restores its defects.
	// Corruption is kept, because the server knows of it only once it reads the bad block again.
	// Until that report, a replica without defects must not count as whole.
	r.Fleet.InvalidateReport(server)
	if d := r.Defects.byServer[server]; d != nil {
		for id, known := range d.byChunk {
			r.Defects.updateLocked(id, server, 0, known&^DefectCorrupt)
		}
	}
	delete(r.strays.overflowed, server)
	for id := range r.strays.byChunk {
		r.strays.forget(id, server)
	}
	r.mu.Unlock()
	r.Wake()
}

func (r *Repairer) endCopyLocked(id dfs.ChunkID, target dfs.ServerID, failed bool) {
	if c, ok := r.inFlight[id]; ok && c.target == target {
		if !failed {
			r.Repaired.Add(c.size)
			r.coverage.copies++
		}
		r.copied.add(c.size, failed)
		delete(r.inFlight, id)
		delete(r.strays.pinsSent, strayKey{id, target}) // the copy may have brought other pins
		r.planner.Done(id, target, failed, time.Now())
		r.changes++
		async.Wake(r.wakeExecute)
	}
}

// noSpaceTTL is how long a copy's failure for lack of space is remembered.
const noSpaceTTL = 10 * time.Second

// recordNoSpace records that a copy of a chunk ran out of space on the target that the planner
// considered best.
func (r *Repairer) recordNoSpace(id dfs.ChunkID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.noSpace) >= maxNoSpace {
		clear(r.noSpace)
	}
	r.noSpace[id] = time.Now()
	r.planner.LacksSpace(id)
}

// HadNoSpace reports whether a copy of the chunk ran out of space within noSpaceTTL.
func (r *Repairer) HadNoSpace(id dfs.ChunkID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.noSpace[id]
	if ok && time.Since(at) > noSpaceTTL {
		delete(r.noSpace, id)
		return false
	}
	return ok
}

// GrowsWithout reports whether writes to a chunk can continue without a member whose disk is full:
// enough other members have space, or another server could take a copy. Each pin may
// add the chunk's size to that copy.
func (r *Repairer) GrowsWithout(rec *chunks.Record, full dfs.ServerID) bool {
	size := max(r.sizeOf(rec), dfs.MinChunkSize) * int64(1+len(rec.Pins))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.updatePlacerLocked()
	withSpace := 0
	for _, s := range rec.Replicas {
		n, ok := r.placer.Node(s)
		withSpace += btoi(ok && s != full && n.Fits(dfs.MinChunkSize))
	}
	return withSpace >= dfs.MinReplicas(int(max(1, rec.Replication)), r.Settings().MinReplicas) || r.placer.HasTarget(rec.Replicas, size)
}

// chunkLocked describes a chunk to the planner.
func (r *Repairer) chunkLocked(id dfs.ChunkID, rec *chunks.Record, size int64, states map[dfs.ServerID]cluster.Server) repairplan.Chunk {
	c := repairplan.Chunk{
		ID: id, Version: rec.Version, Want: Wanted(rec, states), Size: r.plannedSizeLocked(id, rec, size),
		Members: r.Defects.membersLocked(id, rec, states), Class: rec.Class,
	}
	_, converting := r.converting[id]
	c.Unsteady = converting || !rec.Born || rec.Encoding != 0
	spread := r.spreadLocked(rec)
	c.PerMachine = spread.PerMachine
	if f := rec.Fragments; f != nil {
		c.Data, c.PerRack = f.Data, spread.PerRack
	}
	for _, s := range rec.Replicas {
		r.strays.forget(id, s)
		c.AwaitsReport = c.AwaitsReport || states[s].State == cluster.Live && !states[s].Reported
	}
	for _, m := range c.Members {
		if m.Health == repairplan.Corrupt && states[m.Server].Draining {
			c.Leaving = append(c.Leaving, m.Server)
		}
	}
	for _, s := range r.strays.byChunk[id] {
		if s.Bad = r.Defects.ofLocked(id, s.Server) != 0; states[s.Server].State == cluster.Live {
			c.Strays = append(c.Strays, s)
		}
	}
	r.full[id].apply(&c)
	r.slow.apply(&c)
	r.Mover.balance.apply(&c)
	good := 0
	for _, m := range c.Members {
		good += btoi(m.Health == repairplan.Good)
	}
	// A bad stray is deleted eventually, but must not attract the next copy to its disk.
	c.Strays = slices.DeleteFunc(c.Strays, func(s repairplan.Stray) bool { return s.Bad && good < c.Want })
	c.Strays = slices.DeleteFunc(c.Strays, func(s repairplan.Stray) bool { return good == 0 && r.justRejoinedLocked(strayKey{id, s.Server}) })
	return c
}

// RecordStray records a replica outside its chunk's configuration, so that the planner completes or
// deletes it.
func (r *Repairer) RecordStray(id dfs.ChunkID, stray repairplan.Stray) {
	r.mu.Lock()
	if slices.Contains(r.strays.byChunk[id], stray) {
		// The stray was due for deletion but was kept. Observing the chunk again now would give the
		// same result, so leave it to the next scan.
		r.mu.Unlock()
		return
	}
	r.strays.add(id, stray)
	r.mu.Unlock()
	r.Observe(id)
}

// StraysOf returns the known strays of a chunk.
func (r *Repairer) StraysOf(id dfs.ChunkID) []repairplan.Stray {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.strays.byChunk[id])
}

// Replaced drops the strays and defects of replicas that were deleted or replaced by new copies.
func (r *Repairer) Replaced(id dfs.ChunkID, servers ...dfs.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, server := range servers {
		r.strays.forget(id, server)
		r.Defects.updateLocked(id, server, 0, r.Defects.ofLocked(id, server))
	}
}

// Observe passes one chunk to the planner without waiting for a scan.
func (r *Repairer) Observe(id dfs.ChunkID) {
	rec, err := r.Records.Chunk(id)
	if err != nil || !rec.Stored() {
		r.mu.Lock()
		r.planner.Forget(id) // straySpaceLoop deletes its strays
		r.mu.Unlock()
		return
	}
	r.mu.Lock()
	r.watchLocked(id)
	r.mu.Unlock()
	if r.Fleet.SafeMode().On {
		return
	}
	size := r.sizeOf(&rec)
	states := r.Fleet.States()
	r.mu.Lock()
	r.updatePlacerLocked()
	r.planner.Observe(r.chunkLocked(id, &rec, size, states))
	r.mu.Unlock()
	async.Wake(r.wakeExecute)
}

// Stripes counts the stripes that lack a good fragment, and those of them that cannot be read.
type Stripes struct{ Degraded, Unreadable int64 }

// Status holds the counts of chunks that lack replicas.
type Status struct {
	repairplan.Totals
	Waiting int64 // chunks without a good replica because servers are away
	Stripes Stripes
	History LostInHistory
	Margin  *placement.Margin  // the least of all chunks, or nil if there is none; shared
	Outside map[string]Outside // by the class to which the chunks belong; shared
	Running int                // copies in progress
	Exact   bool               // the totals come from a scan that began after the last change
	Counted bool               // a scan has finished that was not premature; until then the counts are 0
}

// Status returns the counts of the last scan, and the number of copies in progress.
func (r *Repairer) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.counted {
		return Status{Totals: repairplan.Totals{Chunks: r.last.totals.Chunks}, Running: r.planner.Running()}
	}
	return Status{
		Totals: r.last.totals, Waiting: r.last.findings[repairplan.Waiting], Stripes: r.last.stripes, History: r.last.history, Outside: r.last.outside,
		Running: r.planner.Running(), Exact: r.scanned == r.changes, Counted: true, Margin: r.settled.with(r.unsettled.with(r.margin)),
	}
}

// LostInHistory is the part of a Status that counts unreadable chunks which only history has.
type LostInHistory struct {
	repairplan.Totals
	Waiting int64
}

func (l *LostInHistory) add(a repairplan.Assessment) {
	l.Add(a)
	l.Waiting += int64(btoi(slices.ContainsFunc(a.Findings, func(f repairplan.Finding) bool { return f.Problem == repairplan.Waiting })))
}
