package restore

import (
	"cmp"
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/flaw"
	"dfs/master/internal/state/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

// roundChunks is the number of chunks whose replicas are queried together. With 1,000 servers, each
// is then asked about some 200 replicas at a time.
const roundChunks = 1 << 16

// Take waits for all chunkservers, queries each replica, and returns the plan for the new state.
// The plan reads from the Scratch.
func (inv *Inventory) Take(ctx context.Context) (*rebuild.Restoration, error) {
	for {
		witnesses, err := inv.await(ctx)
		if err != nil {
			return nil, err
		}
		r, err := inv.compare(ctx, witnesses)
		if err != nil {
			return nil, err
		}
		confirmed, err := inv.confirm(ctx, witnesses)
		if err != nil {
			return nil, err
		}
		if confirmed {
			inv.finishPlan(r, witnesses)
			return r, nil
		}
		inv.cfg.Log.Warn("a chunkserver has arrived, restarted or lost a disk during the inventory; repeating it")
	}
}

// compare returns what the replicas and fragments of some servers mean for the backup.
func (inv *Inventory) compare(ctx context.Context, witnesses map[dfs.ServerID]witness) (*rebuild.Restoration, error) {
	lists := map[dfs.ServerID]chunkList{}
	for id, w := range witnesses {
		lists[id] = w.chunks
	}
	reported, err := newMerge(inv.cfg.Scratch, lists)
	if err != nil {
		return nil, err
	}
	stripes, err := inv.surveyStripes(ctx, lists)
	if err != nil {
		return nil, err
	}
	c := &comparison{inventory: inv, stripes: stripes, found: newTable(inv.cfg.Scratch), loggedAt: time.Now()}
	if err := c.run(ctx, reported); err != nil {
		return nil, err
	}
	inv.cfg.Log.Info("chunkserver inventory finished", "chunks_in_backup", c.known,
		"without_replicas", c.known-c.found.count, "not_in_backup", len(c.unknown))
	stripes.logTotals()
	return &rebuild.Restoration{Backup: inv.cfg.Index, Find: c.found.find, Unknown: c.unknown, NextChunk: reported.highest + 1}, nil
}

// finishPlan adds the servers, the access and the numbers to a plan that compare has made.
func (inv *Inventory) finishPlan(r *rebuild.Restoration, witnesses map[dfs.ServerID]witness) {
	inv.mu.Lock()
	r.Access = inv.cfg.Access.Clone() // a server that was given up may still bring its record
	inv.mu.Unlock()
	inv.logAccess(r.Access.Newest)
	r.Racks, r.Classes = map[dfs.ServerID]string{}, map[dfs.ServerID]string{}
	known := max(inv.cfg.Index, dfs.Index(r.Access.Newest.GetIndex()))
	for id, w := range witnesses {
		r.Racks[id], r.Classes[id], known = w.Rack, w.class, max(known, w.obeyed)
		if !inv.inBackup[id] {
			r.Servers = append(r.Servers, w.Server)
		}
	}
	r.ChooseNumbers(known, inv.nextInode, max(inv.nextChunk, r.NextChunk), time.Now())
}

// comparison joins the chunk reports with the chunks of the backup.
type comparison struct {
	inventory *Inventory
	stripes   *stripeSurvey
	round     []chunkHolders   // not queried yet
	records   []*chunks.Record // theirs in the backup; nil for a newer chunk
	known     int64            // chunks of the backup so far
	found     *table
	unknown   []rebuild.UnknownChunk
	loggedAt  time.Time
}

func (c *comparison) run(ctx context.Context, reported *merge) error {
	inv := c.inventory
	add := func(h chunkHolders, rec *chunks.Record) error {
		if c.round, c.records = append(c.round, h), append(c.records, rec); len(c.round) < roundChunks {
			return nil
		}
		return c.query(ctx)
	}
	addIfNewer := func(h chunkHolders) error {
		if h.chunk < inv.nextChunk { // it was deleted before the backup was made
			return nil
		}
		return add(h, nil)
	}
	isChunk := func(id dfs.ChunkID) bool { return !id.IsStripe() }
	err := rebuild.BackupChunks(inv.cfg.Backup, isChunk, func(id dfs.ChunkID, rec *chunks.Record) error {
		c.known++
		h, err := reported.seek(id, addIfNewer)
		if err != nil {
			return err
		}
		return add(h, rec)
	})
	if err != nil {
		return err
	}
	if err := reported.upTo(dfs.StripeBit-1, addIfNewer); err != nil {
		return err
	}
	if err := c.query(ctx); err != nil {
		return err
	}
	c.unknown = append(c.unknown, c.stripes.withoutReplicas()...)
	slices.SortFunc(c.unknown, func(a, b rebuild.UnknownChunk) int { return cmp.Compare(a.ID, b.ID) })
	return c.found.flush()
}

// query asks about the replicas of the queued chunks, and records the result.
func (c *comparison) query(ctx context.Context) error {
	inv := c.inventory
	states, err := inv.ask(ctx, c.round)
	if err != nil {
		return err
	}
	for i, h := range c.round {
		rec := c.records[i]
		f, ok := c.stripes.choose(h.chunk, rec, states[i])
		switch {
		case !ok:
		case rec != nil:
			if err := c.found.add(h.chunk, f); err != nil {
				return err
			}
		case f.Stripe != nil || !slices.ContainsFunc(states[i], isDiscarded): // otherwise it was deleted after the backup
			c.unknown = append(c.unknown, rebuild.UnknownChunk{ID: h.chunk, Found: f})
		}
	}
	c.round, c.records = c.round[:0], c.records[:0]
	if time.Since(c.loggedAt) > remindEvery {
		c.loggedAt = time.Now()
		inv.cfg.Log.Info("comparing replicas with the backup", "chunks", c.known)
	}
	return nil
}

func isDiscarded(log *dfsv1.ReplicaState) bool { return flaw.Any(log, flaw.Discarded) }
