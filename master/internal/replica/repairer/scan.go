package repairer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
)

// A scan passes chunks to the planner, counts those with problems and starts the jobs that they
// need (docs/design/repair.md). A full scan reads all chunk records. A partial scan reads only the
// chunks that can have a problem, and finds the same counts:
//
//   - the chunks of servers that have a problem, or had one during the previous scan, and
//   - the watched chunks: those that were last seen with a problem that no such server explains.
//
// A full scan is needed once in a term, after a change that may concern any chunk, and as a
// periodic audit. It also replaces a partial scan that would be no cheaper.

const (
	scanMinPause = 200 * time.Millisecond
	// scanPauseFactor limits each kind of scan to about a tenth of one core under continuous
	// change.
	scanPauseFactor = 10
	// scanEvery is the scan interval when nothing is known to have changed. Beyond 300,000 chunks
	// the interval of full scans is scanIntervalPerChunk for each chunk. A record takes about 5 µs,
	// so these use at most 0.25% of one core.
	scanEvery            = 10 * time.Minute
	missingScanEvery     = 30 * time.Second
	scanIntervalPerChunk = 2 * time.Millisecond

	// fewChunks is the number of chunks up to which every scan is a full one.
	fewChunks = 10_000
	// lookupCost is how many records a full scan reads in the time of one lookup by id.
	lookupCost = 5
	// chunksPerCopy is how many chunks a scan may examine ahead of its time for each finished copy.
	chunksPerCopy = 10
	// maxWatched bounds the watched chunks. With more of them, scans are full ones.
	maxWatched = 1 << 19
	// reportWait is how long after the last chunk report a full scan waits for further ones.
	reportWait = 30 * time.Second
)

// coverage is what a partial scan must read besides the servers that have a problem now.
// Repairer.mu guards it.
type coverage struct {
	servers []dfs.ServerID         // the servers that had a problem when the last scan began
	watched map[dfs.ChunkID]uint64 // the value of scans when each was last seen with a problem
	scans   uint64                 // the number of scans that have begun
	// complete means that servers and watched cover all chunks with a problem, apart from changes
	// that have set fullWanted.
	complete   bool
	overflowed bool // a chunk did not fit into watched since the last full scan began
	fullWanted bool // a change may have given any chunk a problem
	racks      bool // there were several racks when the last full scan began

	examined int64 // the number of chunks that the last scan read
	copies   int64 // the number of copies that have succeeded since it began
}

// watchLocked makes the next partial scan read a chunk.
func (r *Repairer) watchLocked(id dfs.ChunkID) {
	c := &r.coverage
	if _, ok := c.watched[id]; ok || len(c.watched) < maxWatched {
		c.watched[id] = c.scans
	} else {
		c.complete, c.overflowed = false, true
	}
}

// ScanAll requests a full scan, because the actual or wanted replication of any chunk may have
// changed.
func (r *Repairer) ScanAll() {
	r.mu.Lock()
	r.coverage.fullWanted = true
	r.mu.Unlock()
	r.Wake()
}

// troubledLocked returns the servers on which some replica may not count as good, ascending.
func (r *Repairer) troubledLocked(states fleet.States) (ids []dfs.ServerID) {
	for id, s := range states {
		if s.State != cluster.Live || !s.Reported || s.Draining || r.Defects.anyOnLocked(id) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// chunkCount returns the number of chunks, and whether the cluster is large: it has more than
// fewChunks, and the server index is complete.
func (r *Repairer) chunkCount() (n int64, large bool) {
	v, err := r.Meta.View()
	if err != nil {
		return 0, false
	}
	defer v.Close()
	totals, err := v.ChunkTotals()
	if err != nil || totals.Chunks <= fewChunks && !r.PartialScans {
		return totals.Chunks, false
	}
	indexed, err := v.ServerIndexComplete()
	return totals.Chunks, indexed && err == nil
}

// problemScope returns the cheapest scope that has all chunks with a problem, and the servers that
// have one now.
func (r *Repairer) problemScope() (in records.Scope, troubled []dfs.ServerID) {
	total, large := r.chunkCount()
	r.mu.Lock()
	defer r.mu.Unlock()
	states := r.Fleet.States()
	troubled = r.troubledLocked(states)
	if !large || !r.coverage.complete {
		return records.AllChunks(), troubled
	}
	in = records.OnServers(slices.Concat(troubled, r.coverage.servers)...)
	in.Servers = slices.Compact(in.Servers)
	lookups := int64(len(r.coverage.watched))
	for _, id := range in.Servers {
		if s := states[id]; s.Incarnation != 0 {
			lookups += s.Chunks
		} else { // it has sent no heartbeat in this term
			lookups += total * dfs.DefaultReplication / int64(max(1, len(states)))
		}
	}
	if lookups*lookupCost > total && !r.PartialScans {
		return records.AllChunks(), troubled
	}
	in.IDs = slices.Sorted(maps.Keys(r.coverage.watched))
	return in, troubled
}

// reportWatch postpones a full scan while chunk reports keep arriving. That scan would be slow, its
// counts would be wrong, and the next one could follow only after a long pause.
type reportWatch struct {
	fewest int       // the fewest outstanding reports since the scan was first postponed
	since  time.Time // when there were first that few; zero if no scan is postponed
}

// postpones reports whether a full scan should still wait. A server that keeps restarting, or never
// reports, delays it by at most reportWait.
func (w *reportWatch) postpones(states fleet.States, now time.Time) bool {
	outstanding := 0
	for _, s := range states {
		expected := s.State == cluster.Live || s.State != cluster.Dead && s.Incarnation == 0
		outstanding += btoi(expected && !s.Reported)
	}
	if w.since.IsZero() || outstanding < w.fewest {
		*w = reportWatch{outstanding, now}
	}
	if outstanding > 0 && now.Sub(w.since) < reportWait {
		return true
	}
	*w = reportWatch{}
	return false
}

// scanLoop scans when triggered, and periodically.
func (r *Repairer) scanLoop(ctx context.Context) {
	var fullAt, fullAllowedAt time.Time // when the last full scan ended, and when the next may begin
	var reports reportWatch
	// The pause comes first, so that a burst of changes costs only one scan.
	for pause := scanMinPause; r.rest(ctx, pause) == nil && r.awaitTrigger(ctx); {
		pause = scanMinPause
		if r.Fleet.SafeMode().On {
			async.Wake(r.wakeScan)
			pause = repairTick
			continue
		}
		began := time.Now()
		in, troubled := r.problemScope()
		r.mu.Lock()
		auditDue := began.Sub(fullAt) >= max(scanEvery, time.Duration(r.last.totals.Chunks)*scanIntervalPerChunk)
		in.All = in.All || (auditDue || r.coverage.fullWanted) && !began.Before(fullAllowedAt)
		r.mu.Unlock()
		total, _ := r.chunkCount()
		if in.All && (began.Before(fullAllowedAt) || total > fewChunks && reports.postpones(r.Fleet.States(), began)) {
			async.Wake(r.wakeScan)
			continue
		}
		if err := r.scan(ctx, in, troubled); err != nil && ctx.Err() == nil {
			r.Log.Warn("cannot scan chunk records", "error", err)
		}
		factor := scanPauseFactor
		if s := r.Status(); s.Missing > s.History.Missing {
			factor = 1 // an operator may be waiting to see the missing chunks return
		}
		if rest := async.Rest(factor, time.Since(began), async.MaxPass(total)); in.All {
			fullAt, fullAllowedAt = time.Now(), time.Now().Add(rest)
		} else {
			pause = max(pause, rest)
		}
	}
}

// rest waits for the pause between two scans. It returns early when a large repair has ended,
// because the counts would otherwise show its chunks as under-replicated for minutes.
func (r *Repairer) rest(ctx context.Context, pause time.Duration) error {
	for ; pause > repairTick; pause -= repairTick {
		if err := async.Sleep(ctx, repairTick); err != nil || r.largeRepairEnded() {
			return err
		}
	}
	return async.Sleep(ctx, pause)
}

// largeRepairEnded reports whether nothing is left to copy, and the copies since the last scan
// began have cost the leader far more than another scan will.
func (r *Repairer) largeRepairEnded() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := &r.coverage
	return c.copies*chunksPerCopy > c.examined && r.planner.Queued() == 0 && r.planner.Running() == 0
}

// awaitTrigger waits until a scan is requested or due, and returns false if ctx ends first.
func (r *Repairer) awaitTrigger(ctx context.Context) bool {
	status := r.Status()
	every := max(scanEvery, time.Duration(status.Chunks)*scanIntervalPerChunk)
	if n := outsideChunks(status.Outside); n > 0 {
		every = min(every, max(outsideScanEvery, time.Duration(n)*outsideIntervalPerChunk))
	}
	if status.Missing > 0 { // An operator may be removing their files, and waiting for health to notice.
		every = min(every, missingScanEvery)
	}
	if len(drainingIn(r.Fleet.States())) > 0 {
		every = drainScanEvery
	}
	wait := time.NewTimer(every)
	defer wait.Stop()
	select {
	case <-r.wakeScan:
	case <-wait.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// scanCounts is what a scan finds for the reports.
type scanCounts struct {
	totals   repairplan.Totals
	findings map[repairplan.Problem]int64
	toCopy   toCopy
	left     chunksLeft
	outside  map[string]Outside // by class; not modified once the scan has finished
	stripes  Stripes
	history  LostInHistory
}

// scanResult is what one scan has found so far.
type scanResult struct {
	scanCounts
	margins margins // of the chunks with a problem

	toActivate, gone, corrupt int // chunks that need each of the jobs

	inherited bool // the leader has not yet ruled out inherited unsynced data
	unknown   bool // some chunk may have such data
}

// scan passes the chunks of a scope to the planner, updates the totals and starts the jobs that are
// needed. troubled holds the servers that had a problem when the scope was chosen.
func (r *Repairer) scan(ctx context.Context, in records.Scope, troubled []dfs.ServerID) error {
	if err := r.markPowerLoss(ctx); err != nil {
		return err
	}
	reporting, registering := r.awaitedServers()
	found := scanResult{
		scanCounts: scanCounts{findings: map[repairplan.Problem]int64{}, left: drainingIn(r.Fleet.States()), outside: map[string]Outside{}},
		inherited:  r.Fleet.Inherited.Incomplete(),
	}
	r.mu.Lock()
	r.updatePlacerLocked()
	began := r.changes
	r.coverage.begin(in.All, r.placer.Ring().Racks() > 1)
	if in.All {
		r.margin = r.settled.with(r.margin)
		r.settled.reset()
	}
	if !in.All { // a partial scan must not miss what changed after its scope was chosen
		in.IDs = slices.Sorted(maps.Keys(r.coverage.watched))
		in.Servers = slices.Compact(slices.Sorted(slices.Values(slices.Concat(in.Servers, r.troubledLocked(r.Fleet.States())))))
	}
	r.mu.Unlock()
	covered := records.OnServers(troubled...)
	err := r.Records.Walk(ctx, in, func(v *fsm.View, id dfs.ChunkID, rec *chunks.Record, states fleet.States) {
		unknown := found.inherited && r.Fleet.Inherited.MayInheritUnsynced(rec, r.BeganAt)
		found.unknown = found.unknown || unknown
		r.mu.Lock()
		defer r.mu.Unlock()
		if problem := r.examineLocked(&found, v, id, rec, states); (problem || unknown) && !covered.HasMember(rec) {
			r.watchLocked(id)
		}
	}, func() { async.Wake(r.wakeExecute) })
	if err != nil {
		r.mu.Lock()
		r.coverage.complete = false
		r.mu.Unlock()
		return err
	}
	examined := found.totals.Chunks
	if !in.All {
		found.totals.Chunks, _ = r.chunkCount()
		maps.DeleteFunc(found.left, func(id dfs.ServerID, _ int64) bool { return !slices.Contains(in.Servers, id) })
	}
	if found.inherited && !found.unknown {
		r.Fleet.Inherited.End()
	}
	r.mu.Lock()
	r.coverage.end(in.All, troubled)
	r.scanned, r.coverage.examined = began, examined
	premature := reporting && found.totals.Under > 0 || (reporting || registering) && found.findings[repairplan.Waiting] > 0
	if r.counted = r.counted || !premature; r.coverage.fullWanted || !r.counted {
		r.changes++ // the totals are not exact, and executeLoop requests another scan
	}
	summary := r.findingsLog.due(found.findings, time.Now())
	r.last = found.scanCounts
	r.unsettled, r.margin = &found.margins, nil // only a full scan follows an unfinished one
	r.planner.TakeDropped()
	if r.strays.count < maxStrays/2 {
		for id := range r.strays.overflowed {
			r.Fleet.WantReport(id)
		}
		clear(r.strays.overflowed)
	}
	r.mu.Unlock()
	if summary != "" {
		r.Log.Info("some chunks cannot be repaired by copying at the moment", "chunks", summary)
	}
	r.startJob(&r.activateJob, found.toActivate, r.activateChunks)
	r.startJob(&r.missingJob, found.gone, r.dropMissing)
	r.startJob(&r.corruptJob, found.corrupt, r.repairCorruptChunks)
	return nil
}

// findingsLog limits the log to one line a minute, because each new chunk can change the counts.
type findingsLog struct {
	last string
	at   time.Time
}

// due returns the counts of a scan as text, or "" if they need no line in the log.
func (l *findingsLog) due(findings map[repairplan.Problem]int64, now time.Time) string {
	var counts []string
	for _, p := range slices.Sorted(maps.Keys(findings)) {
		counts = append(counts, fmt.Sprintf("%s: %d", p, findings[p]))
	}
	text := strings.Join(counts, ", ")
	if text == "" {
		l.last = ""
	}
	if text == l.last || now.Sub(l.at) < time.Minute {
		return ""
	}
	l.last, l.at = text, now
	return text
}

// awaitedServers reports whether a new leader still expects a live server's first chunk report, and
// whether it expects a server to register. Safe mode ends before both. The replicas on such servers
// count as away, so the totals of a scan would raise a false alarm.
func (r *Repairer) awaitedServers() (reporting, registering bool) {
	age := r.Fleet.Age()
	for _, s := range r.Fleet.States() {
		reporting = reporting || s.State == cluster.Live && !s.Reported && age < reportWait
		registering = registering || s.State != cluster.Dead && s.Incarnation == 0 && age < fleet.ReregisterGrace
	}
	return reporting, registering
}

// begin records that a scan begins.
func (c *coverage) begin(full, severalRacks bool) {
	c.scans++
	c.copies = 0
	if full {
		c.fullWanted, c.overflowed, c.racks = false, false, severalRacks
	} else if severalRacks && !c.racks {
		c.fullWanted = true // any chunk may now be in too few racks
	}
}

// end records that the scan has finished, and stops watching the chunks in which it found no
// problem.
func (c *coverage) end(full bool, troubled []dfs.ServerID) {
	c.servers, c.complete = troubled, (full || c.complete) && !c.overflowed
	maps.DeleteFunc(c.watched, func(_ dfs.ChunkID, seen uint64) bool { return seen < c.scans })
}

// examineLocked passes one chunk to the planner, adds it to a scan's result, and reports whether it
// has a problem.
func (r *Repairer) examineLocked(found *scanResult, v *fsm.View, id dfs.ChunkID, rec *chunks.Record, states fleet.States) (problem bool) {
	found.left.count(rec.Replicas)
	activate := r.needsActivationLocked(id, rec, states)
	found.toActivate += btoi(activate)
	healthy, outside := r.healthyLocked(id, rec, states), r.outsideLocked(rec)
	if placed := r.judgeLocked(rec); healthy && !outside && !placed.Misplaced() {
		r.settled.add(id, placed.Margin)
		found.totals.Chunks++
		r.planner.Forget(id)
		capped := len(rec.Replicas) < int(rec.SnapshotReplication()) // any new server raises the cap
		return activate || rec.NeedsActivation || !rec.Born || capped
	}
	found.gone += btoi(r.hasMissingLocked(id, rec))
	c := r.chunkLocked(id, rec, bytesOf(v, rec), states)
	found.margins.add(id, r.marginLocked(&c))
	a := r.planner.Observe(c)
	found.toCopy.count(&c, a, states)
	found.totals.Add(a)
	if a.Good == 0 && v.OnlyHistoryHas(rec) {
		found.history.add(a)
	}
	if outside {
		r.countOutsideLocked(found.outside, &c)
	}
	if rec.Fragments != nil {
		found.stripes.Degraded += int64(btoi(a.Under))
		found.stripes.Unreadable += int64(btoi(a.Good == 0))
	}
	found.corrupt += btoi(a.Corrupt && a.Good == 0 && rec.Replicated())
	for _, f := range a.Findings {
		found.findings[f.Problem]++
	}
	return true
}

// healthyLocked is a cheap check that a chunk needs no repair, apart from its domains and its
// class.
func (r *Repairer) healthyLocked(id dfs.ChunkID, rec *chunks.Record, states fleet.States) bool {
	if len(rec.Replicas) != Wanted(rec, states) || len(r.strays.byChunk[id]) > 0 || r.full[id].current() {
		return false
	}
	if _, ok := r.Mover.balance.moving[id]; ok {
		return false
	}
	for _, s := range rec.Replicas {
		if st, ok := states[s]; !ok || st.State != cluster.Live || !st.Reported || st.Draining || r.Defects.ofLocked(id, s) != 0 || r.slow.has(id, s) {
			return false
		}
	}
	return true
}
