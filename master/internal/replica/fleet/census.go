package fleet

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
)

// census holds the sums and indexes that answer questions about all servers without a loop over
// them. Fleet.syncLocked brings it up to date, at a cost for each server that has changed. Silence
// counts as a change at the instant when it begins to matter, so the answers are exact. Fences and
// leases do not use the census.
type census struct {
	servers map[dfs.ServerID]*censusEntry
	ids     []dfs.ServerID // the keys of servers, ascending
	expiry  ranking        // when each entry goes out of date, in nanoseconds since Fleet.startAt

	heads        Headcount                 // full means less than dfs.MinChunkSize
	totals       cluster.Totals            // without Servers and Racks
	liveRacks    map[string]int            // number of live servers; no zeros
	racks        map[string][]dfs.ServerID // all servers, ascending
	unregistered int                       // servers that have not registered in this term
	free         map[string]*ranking       // by class: MaxDiskFree of the servers that are alive and have a working disk; none is empty

	published map[dfs.ServerID]cluster.Server // immutable; the result of Fleet.States, or nil if that is out of date
	touched   []dfs.ServerID                  // a buffer for syncLocked
}

// censusEntry is a server as the census has counted it.
type censusEntry struct {
	cluster.Server
	alive bool // see AliveNow
	late  bool // it has been silent for dfs.SilentAfter, and may have stopped
	// weight is the last capacity that it reported. A server that restarts keeps its share of the
	// ring while it opens its disks.
	weight    int64
	forRepair bool // it is in placing.forRepair
}

func newCensus() census {
	return census{servers: map[dfs.ServerID]*censusEntry{}, liveRacks: map[string]int{}, racks: map[string][]dfs.ServerID{}, free: map[string]*ranking{}}
}

// syncLocked updates the census, the member list and the placer.
func (f *Fleet) syncLocked(now time.Time) {
	c := &f.census
	c.touched = f.state.TakeTouched(c.touched[:0])
	for _, id := range c.touched {
		f.syncServerLocked(id, now)
	}
	for {
		id, at, ok := c.expiry.least()
		if !ok || time.Duration(at) > now.Sub(f.startAt) {
			return
		}
		f.syncServerLocked(id, now)
	}
}

// syncServerLocked is syncLocked for one server.
func (f *Fleet) syncServerLocked(id dfs.ServerID, now time.Time) {
	c := &f.census
	s, ok := f.state.Lookup(id, now)
	if !ok {
		f.removeServerLocked(id)
		return
	}
	e, known := c.servers[id]
	if known {
		c.add(e, -1)
	} else {
		e = &censusEntry{}
		c.servers[id], f.placing.growth[id] = e, &Growth{}
		at, _ := slices.BinarySearch(c.ids, id)
		c.ids = slices.Insert(c.ids, at, id)
	}
	if !known || e.Rack != s.Rack {
		removeSorted(c.racks, e.Rack, id)
		addSorted(c.racks, s.Rack, id)
	}
	if e.Class != s.Class {
		c.dropFree(e)
	}
	if e.Addr != s.Addr {
		f.members.changed(id)
	}
	if !sameStanding(&e.Server, &s) {
		c.published = nil
	}
	e.Server, e.alive, e.late = s, AliveNow(s, now), now.Sub(s.HeardAt) >= dfs.SilentAfter
	if s.Ready() {
		e.weight = s.Capacity
	}
	c.add(e, 1)

	if e.alive && s.Ready() && !s.AllDisksFailed() {
		c.setFree(e)
	} else {
		c.dropFree(e)
	}
	f.scheduleLocked(e)
	if !f.placing.placer.Set(f.newChunkNodeLocked(id, now)) {
		f.placing.outdated = true
	}
	f.noteForRepairLocked(e)
}

// scheduleLocked records when silence will next change an entry.
func (f *Fleet) scheduleLocked(e *censusEntry) {
	at, ok := f.state.LivenessEndsAt(&e.Server)
	if !ok {
		f.census.expiry.remove(e.ID)
		return
	}
	silence := at.Sub(e.HeardAt)
	if e.alive {
		silence = min(silence, recentFor)
	}
	if e.alive && !e.late {
		silence = min(silence, dfs.SilentAfter)
	}
	f.census.expiry.set(e.ID, int64(e.HeardAt.Add(silence).Sub(f.startAt)))
}

// removeServerLocked removes a forgotten server from the census, the member list and the placer.
func (f *Fleet) removeServerLocked(id dfs.ServerID) {
	c := &f.census
	e := c.servers[id]
	if e == nil {
		return
	}
	c.add(e, -1)
	delete(c.servers, id)
	c.ids = slices.DeleteFunc(c.ids, func(other dfs.ServerID) bool { return other == id })
	removeSorted(c.racks, e.Rack, id)
	c.expiry.remove(id)
	c.dropFree(e)
	c.published = nil
	f.members.changed(id)
	delete(f.placing.recent, id)
	delete(f.placing.growth, id)
	f.placing.turns.Forget(id)
	f.placing.placer.Set(f.nodeLocked(id))
	f.placing.outdated = true
	f.noteForRepairLocked(e)
}

// add adds an entry to the sums, or subtracts it if sign is -1.
func (c *census) add(e *censusEntry, sign int) {
	c.heads.add(e, dfs.MinChunkSize, sign)
	c.unregistered += sign * btoi(e.Incarnation == 0)
	if e.State != cluster.Live {
		return
	}
	c.totals.Live += sign
	c.totals.Capacity += int64(sign) * e.Capacity
	c.totals.Free += int64(sign) * e.Free
	c.totals.Used += int64(sign) * e.Used
	c.totals.Chunks += int64(sign) * e.Chunks
	if c.liveRacks[e.Rack] += sign; c.liveRacks[e.Rack] == 0 {
		delete(c.liveRacks, e.Rack)
	}
}

// setFree records a server's free space in the ranking of its class.
func (c *census) setFree(e *censusEntry) {
	if c.free[e.Class] == nil {
		c.free[e.Class] = &ranking{}
	}
	c.free[e.Class].set(e.ID, e.MaxDiskFree())
}

// dropFree undoes setFree.
func (c *census) dropFree(e *censusEntry) {
	if r := c.free[e.Class]; r != nil {
		if r.remove(e.ID); len(r.heap) == 0 {
			delete(c.free, e.Class)
		}
	}
}

// sameStanding reports whether two states of a server differ only in what changes with every
// heartbeat of a live server.
func sameStanding(a, b *cluster.Server) bool {
	return a.State == b.State && a.Reported == b.Reported && a.Draining == b.Draining && a.HasStream == b.HasStream &&
		a.Incarnation == b.Incarnation && a.Addr == b.Addr && a.Rack == b.Rack && a.Class == b.Class &&
		len(a.Disks) == len(b.Disks) && a.FailedDisks == b.FailedDisks && (a.State == cluster.Live || a.HeardAt.Equal(b.HeardAt))
}

// States is the state of all servers, by id.
type States map[dfs.ServerID]cluster.Server

// States returns all servers by id, in a map that callers share and must not modify. The space,
// load and HeardAt of a live server may be one tick old. Everything else is current.
func (f *Fleet) States() map[dfs.ServerID]cluster.Server {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	c := &f.census
	if c.published == nil {
		c.published = make(map[dfs.ServerID]cluster.Server, len(c.servers))
		for id, e := range c.servers {
			c.published[id] = e.Server
		}
	}
	return c.published
}

// HasFreeSpace reports whether the given space is free on every live chunkserver of a class, and of
// the classes of the holders. If the class has no live server, its data goes elsewhere, so all
// classes count. It ignores servers whose disks have all failed, because they get no writes.
func (f *Fleet) HasFreeSpace(class string, bytes int64, holders ...dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	c := &f.census
	for name, free := range c.free {
		holds := func(id dfs.ServerID) bool { return c.servers[id] != nil && c.servers[id].Class == name }
		if _, least, _ := free.least(); least < bytes && (name == class || c.free[class] == nil || slices.ContainsFunc(holders, holds)) {
			return false
		}
	}
	return true
}

// Totals returns the sums over the live servers.
func (f *Fleet) Totals() cluster.Totals {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	t := f.census.totals
	t.Servers, t.Racks = len(f.census.servers), len(f.census.liveRacks)
	return t
}

// LiveServers returns the first servers that are alive, in order of id, up to limit.
func (f *Fleet) LiveServers(limit int) (ids []dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	for _, id := range f.census.ids {
		if len(ids) == limit {
			break
		}
		if f.census.servers[id].alive {
			ids = append(ids, id)
		}
	}
	return ids
}

// InRack returns the chunkservers in a rack, including those that are away.
func (f *Fleet) InRack(rack string) []uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	return dfs.Recast[uint64](f.census.racks[rack])
}

// addSorted adds a server to the ascending list m[key], unless the list has it.
func addSorted[K comparable](m map[K][]dfs.ServerID, key K, id dfs.ServerID) {
	if at, found := slices.BinarySearch(m[key], id); !found {
		m[key] = slices.Insert(m[key], at, id)
	}
}

// removeSorted undoes addSorted. It leaves no empty list in m.
func removeSorted[K comparable](m map[K][]dfs.ServerID, key K, id dfs.ServerID) {
	if at, found := slices.BinarySearch(m[key], id); found {
		m[key] = slices.Delete(m[key], at, at+1)
	}
	if len(m[key]) == 0 {
		delete(m, key)
	}
}
