package replicas

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/cluster"
	"dfs/master/lease"
	"dfs/master/placement"
	dfsv1 "dfs/proto/dfs/v1"
)

// fleet is what is known about chunkservers, behind one lock: presence and serving leases (package
// cluster), write leases (package lease) and the placer (package placement), plus what ties them
// together:
//
//   - A replica that is put out of its chunk's configuration while its server may be serving is an
//     *exclusion*, until the server has deleted or fenced it, or the serving lease it had is over:
//     after such a gap a chunkserver asks for each chunk's configuration before it serves it again.
//     A server that cannot be told gets no new serving lease, so that the old one does end.
//   - A server that was away comes back with a gap, so what it holds is not served unless it is
//     still in the configuration.
//
// Memory: per server, per write lease, and per exclusion; the last is empty but for moments.
//
// No disk, network or callback runs under mu.
type fleet struct {
	mu            sync.Mutex
	state         *cluster.State                                  // guarded by mu
	leases        *lease.Table                                    // guarded by mu
	placer        *placement.Placer                               // guarded by mu
	recent        map[dfs.ServerID]int64                          // guarded by mu; chunks placed since the server's last heartbeat
	growth        map[dfs.ServerID]*growth                        // guarded by mu
	placed        uint64                                          // guarded by mu; cluster change counter the placer was made from
	unsynced      unsynced                                        // guarded by mu
	inherited     inheritedState                                  // guarded by mu
	fresh         map[dfs.ChunkID]struct{}                        // guarded by mu; chunks of this reign on which nobody has had a lease: at most maxFresh
	registrations map[dfs.ServerID]*registration                  // guarded by mu
	excluded      map[dfs.ServerID]map[dfs.ChunkID]exclusionState // guarded by mu; exclusions
	changed       chan struct{}                                   // guarded by mu; closed and replaced when an exclusion or a presence changes
	leaving       map[dfs.ServerID]bool                           // guarded by mu; servers that are being forgotten, and, with false, those that have been and did not try to register since
	startAt       time.Time
	partitions    partitions

	minReplicas int // guarded by mu; the setting
}

// registration is a server's heartbeat stream.
type registration struct {
	stream      cluster.StreamID
	incarnation uint64
	// keepsDeleted: it keeps replicas of deleted chunks while there is room; one of an earlier
	// release removes them at once.
	keepsDeleted  bool
	host          string    // from where it calls; "": this machine
	rebooted      bool      // its machine lost power, and something may still be missing there
	hadMaster     bool      // the process has been with a master before
	diskIndex     dfs.Index // what it had noted before it registered, as far as was known
	mayLackWrites bool      // a disk of it had noted less, or is new, or its machine had lost power

	reportAfter time.Time     // no report is asked for before
	heardAt     time.Time     // when the last heartbeat came
	prevHeardAt time.Time     // and the one before
	gap         time.Duration // the longest between two of late, slowly forgotten
	kick        chan struct{} // one token: a reply is wanted now
	end         chan struct{} // closed: the stream must end

	load atomic.Pointer[dfsv1.Load] // of the last heartbeat; nil: it tells none
}

func newFleet(cfg Config, now time.Time) *fleet {
	return &fleet{
		// What is seen from this very instant on is seen after the overlap with the leader before,
		// of which there is none (LeaderOverlap).
		state:         cluster.New(clusterConfig(cfg.Config, &cfg.Settings), now.Add(-cfg.LeaderOverlap)),
		leases:        lease.New(lease.Config{Duration: cfg.WriteLease}),
		placer:        placement.NewPlacer(nil, placement.Options{}),
		recent:        map[dfs.ServerID]int64{},
		growth:        map[dfs.ServerID]*growth{},
		unsynced:      unsynced{files: map[dfs.InodeID]map[dfs.ChunkID]struct{}{}, chunks: map[dfs.ChunkID]unsyncedChunk{}},
		inherited:     inheritedState{unreported: map[dfs.ServerID]struct{}{}, incomplete: true, arrivals: map[dfs.ServerID]arrival{}, marks: map[dfs.ServerID]marking{}},
		fresh:         map[dfs.ChunkID]struct{}{},
		registrations: map[dfs.ServerID]*registration{},
		excluded:      map[dfs.ServerID]map[dfs.ChunkID]exclusionState{},
		changed:       make(chan struct{}),
		leaving:       map[dfs.ServerID]bool{},
		startAt:       now,

		minReplicas: cfg.Settings.MinReplicas,
	}
}

// known tells of servers from the metadata, at start.
func (f *fleet) known(id dfs.ServerID, s *dfsv1.ServerRecord) {
	if s.GetAddr() == "" {
		return // it was forgotten
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Known(id, s.GetAddr(), s.GetRack())
	f.state.SetDraining(id, s.GetDraining())
	f.inherited.unreported[id] = struct{}{}
}

// announceLocked wakes everyone who waits for an exclusion or a presence.
func (f *fleet) announceLocked() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// register seats a server; the seat's end channel is closed when another stream takes it over.
func (f *fleet) register(h cluster.Hello, b cluster.Beat, s *registration) error {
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
		close(old.end)
	}
	s.stream, s.incarnation, s.kick, s.end = id, h.Incarnation, make(chan struct{}, 1), make(chan struct{})
	s.heardAt = time.Now()
	s.prevHeardAt = s.heardAt
	f.registrations[h.Server] = s
	f.arrivedLocked(h.Server, s)
	f.announceLocked()
	if len(f.registrations) <= kickAllBelow {
		for id := range f.registrations {
			f.kickLocked(id)
		}
	}
	return nil
}

// serverOn returns the chunkserver that calls from a host, 0 for none.
func (f *fleet) serverOn(host string) (found dfs.ServerID) {
	if host == "" {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, s := range f.registrations {
		if s.host == host && (found == 0 || id < found) {
			found = id
		}
	}
	return found
}

// kickAllBelow is up to how many servers all are told at once of a new one; in larger clusters they
// hear of it with their next heartbeats.
const kickAllBelow = 256

// conflict reports whether register would refuse the server now, so that nothing is recorded of it.
func (f *fleet) conflict(h cluster.Hello) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	s, ok := f.state.Lookup(h.Server, time.Now())
	if ok && s.State == cluster.Live && s.Incarnation != h.Incarnation && aliveNow(s, time.Now()) {
		return dfserr.Errorf(dfserr.ErrServerConflict, "register chunkserver %s at %s: it is running at %s (was its data directory copied?)", h.Server, h.Addr, s.Addr)
	}
	return nil
}

// beat notes a heartbeat.
func (f *fleet) beat(id dfs.ServerID, s *registration, b cluster.Beat) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.recent, id)
	s.heardAt, s.prevHeardAt = time.Now(), s.heardAt
	s.gap -= s.gap / 32
	if gap := s.heardAt.Sub(s.prevHeardAt); gap < frozenGap {
		s.gap = max(s.gap, gap)
	}
	if before, ok := f.state.Lookup(id, time.Now()); ok {
		failed := 0
		for _, d := range b.Disks {
			if d.Failed {
				failed++
			}
		}
		if failed > before.FailedDisks {
			f.state.WantReport(id) // what was on that disk is missing from the report
		}
	}
	return f.state.Heartbeat(s.stream, b, time.Now())
}

// grant returns the serving lease to send now and whether to ask for a report.
func (f *fleet) grant(id dfs.ServerID, s *registration) (serving time.Duration, report bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	report = !now.Before(s.reportAfter) && f.state.AskReport(s.stream, now)
	f.pruneLocked(id, now)
	if !f.withheldLocked(id, now) {
		serving = f.state.Grant(s.stream)
	}
	return serving, report
}

// unregister ends a seat and reports whether it was the server's current one.
func (f *fleet) unregister(id dfs.ServerID, s *registration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.registrations[id] != s {
		return false
	}
	delete(f.registrations, id)
	f.state.StreamBroken(s.stream)
	f.announceLocked()
	return true
}

// gone notes that the process that had the seat is no more: a dial begun at dialedAt was refused.
func (f *fleet) gone(id dfs.ServerID, incarnation uint64, dialedAt time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.ProcessGone(id, incarnation, dialedAt)
	f.announceLocked()
}

// exclusionState is one exclusion.
type exclusionState struct {
	since     time.Time
	committed bool // false: about to be
}

// exclusionGrace is for how long a server goes on getting serving leases while it is being told of an
// exclusion.
const exclusionGrace = 500 * time.Millisecond

// withheldLocked reports whether the server must not get a serving lease.
func (f *fleet) withheldLocked(id dfs.ServerID, now time.Time) bool {
	for _, e := range f.excluded[id] {
		if now.Sub(e.since) >= exclusionGrace {
			return true
		}
	}
	return false
}

// pruneLocked forgets the exclusions on a server whose serving lease is over, but for those that
// are only about to be committed: between the two a server may be granted a lease and look the old
// configuration up.
func (f *fleet) pruneLocked(id dfs.ServerID, now time.Time) {
	if len(f.excluded[id]) == 0 || now.Before(f.state.ReadFenceAt(id, now)) {
		return
	}
	for c, e := range f.excluded[id] {
		if e.committed {
			delete(f.excluded[id], c)
		}
	}
	if len(f.excluded[id]) == 0 {
		delete(f.excluded, id)
	}
	f.announceLocked()
}

// tick finds servers that have become dead, ends their streams, and forgets leases and exclusions
// that are over.
func (f *fleet) tick() (dead []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	dead = f.state.Tick(now)
	for _, id := range dead {
		if s := f.registrations[id]; s != nil {
			delete(f.registrations, id)
			close(s.end)
		}
	}
	for id := range f.excluded {
		f.pruneLocked(id, now)
	}
	const batch = 1024
	for {
		if len(f.leases.Expire(now, batch)) < batch {
			break
		}
	}
	if len(dead) > 0 {
		f.announceLocked()
	}
	return dead
}

// reported records that a server's full report has been taken.
func (f *fleet) reported(id dfs.ServerID, incarnation uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Reported(id, incarnation)
}

// invalidateReport takes back reported, and endMarking: the doubts about a server are forgotten.
func (f *fleet) invalidateReport(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.InvalidateReport(id)
	if _, ok := f.inherited.marks[id]; ok {
		f.inherited.marks[id] = unmarked
	}
}

// wantReport has a server asked for a report again.
func (f *fleet) wantReport(id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.WantReport(id)
}

// reportBegins returns the stream under which a report is being taken; ErrUnavailable when the
// server has none or is another incarnation.
func (f *fleet) reportBegins(id dfs.ServerID, incarnation uint64) (cluster.StreamID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.registrations[id]
	if s == nil || s.incarnation != incarnation {
		return 0, dfserr.Errorf(dfserr.ErrUnavailable, "chunk report of server %s without a heartbeat stream", id)
	}
	return s.stream, nil
}

// kickLocked makes the server's stream send a reply soon.
func (f *fleet) kickLocked(id dfs.ServerID) {
	if s := f.registrations[id]; s != nil {
		select {
		case s.kick <- struct{}{}:
		default:
		}
	}
}

// endAll ends every heartbeat stream.
func (f *fleet) endAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, s := range f.registrations {
		delete(f.registrations, id)
		f.state.StreamBroken(s.stream)
		close(s.end)
	}
}

// exclude notes, before it is committed, that servers leave a chunk's configuration.
func (f *fleet) exclude(chunk dfs.ChunkID, servers []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, id := range servers {
		m := f.excluded[id]
		if m == nil {
			m = map[dfs.ChunkID]exclusionState{}
			f.excluded[id] = m
		}
		e := exclusionState{since: now}
		if earlier, ok := m[chunk]; ok {
			e.since = earlier.since
		}
		m[chunk] = e
	}
}

// committed notes that exclusions are in the state: from here on a server that had a gap in its
// leases finds out by itself.
func (f *fleet) committed(chunk dfs.ChunkID, servers []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, id := range servers {
		if e, ok := f.excluded[id][chunk]; ok {
			e.committed = true
			f.excluded[id][chunk] = e
			f.pruneLocked(id, now)
		}
	}
}

// fenced takes back exclude: the replica is deleted or fenced, or still in the configuration after
// all.
func (f *fleet) fenced(chunk dfs.ChunkID, id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := f.excluded[id]
	if _, ok := m[chunk]; !ok {
		return
	}
	delete(m, chunk)
	if len(m) == 0 {
		delete(f.excluded, id)
		f.kickLocked(id)
	}
	f.announceLocked()
}

// exclusion is a replica that may still be served although it is out of its chunk's configuration.
type exclusion struct {
	chunk  dfs.ChunkID
	server dfs.ServerID
	// unsure: whether it was committed is not known.
	unsure bool
}

// exclusions returns at most limit exclusions, to be resolved.
func (f *fleet) exclusions(limit int) []exclusion {
	f.mu.Lock()
	defer f.mu.Unlock()
	var list []exclusion
	for id, chunks := range f.excluded {
		for c, e := range chunks {
			if len(list) == limit {
				return list
			}
			list = append(list, exclusion{c, id, !e.committed})
		}
	}
	return list
}

// awaitFence waits until no replica outside the chunk's configuration can be served: every
// exclusion of the chunk was acknowledged, or its server's serving lease is over, or its process is
// gone. With inherited, the leader before this one may have excluded servers that this one does not
// know, and those are waited for as well.
func (f *fleet) awaitFence(ctx context.Context, chunk dfs.ChunkID, inherited bool) error {
	for {
		f.mu.Lock()
		now, until := time.Now(), time.Time{}
		for id, chunks := range f.excluded {
			if _, ok := chunks[chunk]; !ok {
				continue
			}
			if at := f.state.ReadFenceAt(id, now); at.After(until) {
				until = at
			}
		}
		if inherited {
			if at := f.state.FormerFenceAt(); at.After(until) {
				until = at
			}
		}
		changed := f.changed
		f.mu.Unlock()
		wait := until.Sub(now)
		if wait <= 0 {
			return nil
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-changed:
			timer.Stop()
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
	}
}

// recentFor is how long after its last heartbeat a server with a stream counts as alive for new
// work; a stalled process keeps its stream for longer than that.
const recentFor = dfs.ServingLease

func aliveNow(s cluster.Server, now time.Time) bool {
	return s.State == cluster.Live && now.Sub(s.HeardAt) < recentFor
}

// alive reports whether a server has a stream and was heard just now.
func (f *fleet) alive(id dfs.ServerID) bool {
	s, ok := f.lookup(id)
	return ok && aliveNow(s, time.Now())
}

// returning reports whether the reign is younger than the given age and some of the servers have
// not registered in it.
func (f *fleet) returning(ids []dfs.ServerID, age time.Duration) bool {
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

func (f *fleet) lookup(id dfs.ServerID) (cluster.Server, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Lookup(id, time.Now())
}

// liveServers returns the servers that are alive, by id.
func (f *fleet) liveServers() []dfs.ServerID {
	now := time.Now()
	var ids []dfs.ServerID
	for _, s := range f.snapshot() {
		if aliveNow(s, now) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func (f *fleet) snapshot() []cluster.Server {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Snapshot(time.Now())
}

func (f *fleet) safeMode() cluster.SafeMode {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.SafeMode(time.Now())
}

// allKeepDeleted reports whether all servers with a stream keep replicas of deleted chunks while
// there is room.
func (f *fleet) allKeepDeleted() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.registrations {
		if !s.keepsDeleted {
			return false
		}
	}
	return true
}

// frozenGap is from when on a gap between heartbeats says that a server was frozen or away, and
// nothing of how busy it is.
const frozenGap = 3 * time.Second

// gapLocked returns the longest gap between two heartbeats of any server of late: on a busy machine
// all are late, and silence means less.
func (f *fleet) gapLocked() time.Duration {
	gap := time.Duration(0)
	for _, s := range f.registrations {
		gap = max(gap, s.gap)
	}
	return gap
}

// busy reports whether heartbeats have been so late that somebody's not being reached means little.
func (f *fleet) busy() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.gapLocked() >= recentFor/2
}

// hasFreeSpace reports whether all chunkservers that are alive have room for so many bytes more. One
// whose disks have all failed gets no writes, and does not matter.
func (f *fleet) hasFreeSpace(bytes int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, s := range f.state.Snapshot(now) {
		if aliveNow(s, now) && s.Ready() && !s.AllDisksFailed() && s.Full(bytes) {
			return false
		}
	}
	return true
}

func (f *fleet) totals() cluster.Totals {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Totals(time.Now())
}

// addressLocked fills in where a server is.
func (f *fleet) addressLocked(r *dfsv1.ServerAddr, now time.Time) {
	if s, ok := f.state.Lookup(dfs.ServerID(r.GetServer()), now); ok {
		r.Addr, r.Rack, r.Alive = s.Addr, s.Rack, aliveNow(s, now)
	}
}

// members returns the list for heartbeat replies when it differs from the one at counter have.
func (f *fleet) members(have uint64) ([]cluster.Member, uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Changes() == have {
		return nil, have
	}
	return f.state.Members()
}
