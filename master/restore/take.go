package restore

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

// roundChunks is the number of chunks whose replicas are queried together. With 1,000 servers, each
// is then asked about some 200 replicas at a time.
const roundChunks = 1 << 16

// Take waits for all chunkservers, queries each replica, and returns the plan for the new state.
// The plan reads from the Scratch.
func (inv *Inventory) Take(ctx context.Context) (*rebuild.Restoration, error) {
	lists, highestIndex, err := inv.await(ctx)
	if err != nil {
		return nil, err
	}
	reported, err := newMerge(inv.cfg.Scratch, lists)
	if err != nil {
		return nil, err
	}
	r := &rebuild.Restoration{Backup: inv.cfg.Index}
	r.ChooseNumbers(max(inv.cfg.Index, highestIndex), inv.nextInode, max(inv.nextChunk, reported.last+1), time.Now())
	c := &comparison{inventory: inv, found: newTable(inv.cfg.Scratch), loggedAt: time.Now()}
	if err := c.run(ctx, reported); err != nil {
		return nil, err
	}
	r.Find, r.Unknown = c.found.find, c.unknown
	inv.mu.Lock()
	for id, sv := range inv.servers {
		if !inv.inBackup[id] {
			r.Servers = append(r.Servers, sv.Server)
		}
	}
	inv.mu.Unlock()
	inv.cfg.Log.Info("chunkserver inventory finished", "chunks_in_backup", c.known,
		"without_replicas", c.known-c.found.count, "not_in_backup", len(r.Unknown))
	return r, nil
}

// comparison joins the chunk reports with the chunks of the backup.
type comparison struct {
	inventory *Inventory
	round     []chunkHolders // not queried yet
	known     int64          // chunks of the backup so far
	found     *table
	unknown   []rebuild.UnknownChunk
	loggedAt  time.Time
}

func (c *comparison) run(ctx context.Context, reported *merge) error {
	inv := c.inventory
	// advance queues the reported chunks up to id. It leaves out those that were deleted before the
	// backup was made.
	advance := func(id dfs.ChunkID, inBackup bool) error {
		return reported.upTo(id, func(h chunkHolders) error {
			if h.chunk >= inv.nextChunk || inBackup && h.chunk == id {
				c.round = append(c.round, h)
			}
			if len(c.round) < roundChunks {
				return nil
			}
			return c.query(ctx)
		})
	}
	err := rebuild.BackupChunks(inv.cfg.Backup, func(id dfs.ChunkID) error {
		c.known++
		return advance(id, true)
	})
	if err != nil {
		return err
	}
	if err := advance(reported.last, false); err != nil {
		return err
	}
	if err := c.query(ctx); err != nil {
		return err
	}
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
		switch {
		case len(states[i]) == 0:
		case h.chunk < inv.nextChunk:
			if err := c.found.add(h.chunk, rebuild.Newest(states[i])); err != nil {
				return err
			}
		case !slices.ContainsFunc(states[i], (*dfsv1.ReplicaState).GetDiscarded): // otherwise it was deleted after the backup
			c.unknown = append(c.unknown, rebuild.UnknownChunk{ID: h.chunk, Found: rebuild.Newest(states[i])})
		}
	}
	c.round = c.round[:0]
	if time.Since(c.loggedAt) > remindEvery {
		c.loggedAt = time.Now()
		inv.cfg.Log.Info("comparing replicas with the backup", "chunks", c.known)
	}
	return nil
}
