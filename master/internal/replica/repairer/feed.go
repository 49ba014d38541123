package repairer

import (
	"context"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/records"
)

// The planner's queue is short, and scans of a large cluster are far apart. Feeds keep the queue
// full in between. Each is a cursor into the server index that advances while the planner has room
// for its kind of task.

// feedKind is a kind of feed, in order of urgency.
type feedKind uint8

const (
	feedUrgent   feedKind = iota // chunks that have lost several replicas
	feedLost                     // chunks on dead servers, or on servers with defective replicas
	feedDraining                 // chunks on draining servers

	feedKinds = int(iota)
)

// feed is one pass after another over the chunks of some servers.
type feed struct {
	servers []dfs.ServerID // ascending
	after   dfs.ChunkID    // the cursor; records.LastChunk between passes
	changes uint64         // Repairer.changes when the pass began
	rest    time.Duration  // what the pass owes for its work
	nextAt  time.Time      // when the next pass may begin
}

// feedLoop advances the feeds whenever the planner has taken tasks from its queue.
func (r *Repairer) feedLoop(ctx context.Context) {
	var feeds [feedKinds]feed
	tick := time.NewTicker(repairTick)
	defer tick.Stop()
	large := false
	for {
		select {
		case <-r.wakeFeed:
		case <-tick.C:
			if _, large = r.chunkCount(); large {
				r.updateFeeds(&feeds)
			}
		case <-ctx.Done():
			return
		}
		if !large || r.Fleet.SafeMode().On {
			continue
		}
		for kind := range feeds {
			if f := &feeds[kind]; len(f.servers) > 0 && f.after < records.LastChunk && r.hasRoom(feedKind(kind)) {
				if err := r.advance(f, feedKind(kind)); err != nil {
					r.Log.Warn("cannot read the chunks that need repair", "error", err)
					break
				}
				async.Wake(r.wakeExecute)
				async.Wake(r.wakeFeed) // after every page the most urgent feed has the next turn
				break
			}
		}
	}
}

// updateFeeds gives each feed its current servers. A feed starts again at once if it has gained a
// server, and after a pause if its pass has ended and something has changed since that began.
func (r *Repairer) updateFeeds(feeds *[feedKinds]feed) {
	var servers [feedKinds][]dfs.ServerID
	r.mu.Lock()
	defer r.mu.Unlock()
	states := r.Fleet.States()
	for _, id := range r.troubledLocked(states) {
		if states[id].State == cluster.Dead || r.Defects.anyOnLocked(id) {
			servers[feedLost] = append(servers[feedLost], id)
		}
		if states[id].Draining {
			servers[feedDraining] = append(servers[feedDraining], id)
		}
	}
	if len(servers[feedLost]) > 1 {
		servers[feedUrgent] = servers[feedLost]
	}
	for kind, now := range servers {
		f := &feeds[kind]
		gained := slices.ContainsFunc(now, func(id dfs.ServerID) bool { return !slices.Contains(f.servers, id) })
		if gained || f.after == records.LastChunk && f.changes != r.changes && !time.Now().Before(f.nextAt) {
			*f = feed{changes: r.changes}
		}
		f.servers = now
	}
}

// hasRoom reports whether the planner is running short of the tasks that a feed supplies.
func (r *Repairer) hasRoom(kind feedKind) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch kind {
	case feedUrgent:
		return r.planner.WantsRepairs(1)
	case feedLost:
		return r.planner.WantsRepairs(dfs.MaxReplication)
	}
	return r.planner.WantsDrains()
}

// advance passes a feed's next page to the planner.
func (r *Repairer) advance(f *feed, kind feedKind) error {
	began := time.Now()
	v, err := r.Meta.View()
	if err != nil {
		return err
	}
	defer v.Close()
	ids, end, err := records.ChunksOn(v, f.servers, f.after)
	if err != nil {
		return err
	}
	if kind == feedUrgent {
		ids = repeated(ids)
	}
	if ids = slices.Compact(ids); len(ids) > records.PageSize { // more might not fit into the queue
		ids, end = ids[:records.PageSize], ids[records.PageSize-1]
	}
	states := r.Fleet.States()
	err = records.ReadRecords(v, ids, func(id dfs.ChunkID, rec *chunks.Record) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if _, copying := r.inFlight[id]; !copying && !r.healthyLocked(id, rec, states) {
			r.planner.Observe(r.chunkLocked(id, rec, bytesOf(v, rec), states))
		}
	})
	if err != nil {
		return err
	}
	f.after, f.rest = end, f.rest+async.Rest(scanPauseFactor, time.Since(began), async.MaxSlice)
	f.nextAt = time.Now().Add(f.rest)
	return nil
}

// repeated returns the ids of a sorted list that equal their predecessor.
func repeated(ids []dfs.ChunkID) (out []dfs.ChunkID) {
	for i := 1; i < len(ids); i++ {
		if ids[i] == ids[i-1] {
			out = append(out, ids[i])
		}
	}
	return out
}
