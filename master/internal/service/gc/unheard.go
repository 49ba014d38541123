package gc

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// A session that expires without having reached this leader may have any orphan open. This file
// commits that before the session ends, because afterwards nothing would tell the next leader.

// unheard counts such sessions.
type unheard struct{ clients, mounts int }

// holders returns how many of them may have an orphan open.
func (u unheard) holders(o namespace.Orphan) int {
	if o.Linkable != 0 { // It has never had a name, so only the mount that made it can come back for it.
		return min(1, u.mounts)
	}
	return u.clients
}

// keepForUnheard keeps the orphans for all sessions that have not reached this leader. They expire
// together, so it acts once per term. If it fails, the next call may count some clients twice.
func (c *Collector) keepForUnheard(ctx context.Context) error {
	c.unheardMu.Lock()
	defer c.unheardMu.Unlock()
	if c.keptForUnheard {
		return nil
	}
	u, byHolders, err := c.findUnheard()
	if err != nil {
		return err
	}
	for _, holders := range slices.Sorted(maps.Keys(byHolders)) {
		if err := c.RecordKept(ctx, byHolders[holders], holders); err != nil {
			return err
		}
	}
	if c.keptForUnheard = true; c.Level < fsm.LevelKeptForUnheard {
		c.unrecorded = u
	}
	return nil
}

// findUnheard counts the sessions that have not reached this leader, and groups the orphans by how
// many of them may have each open.
func (c *Collector) findUnheard() (u unheard, byHolders map[int][]dfs.InodeID, _ error) {
	v, err := c.View()
	if err != nil {
		return u, nil, err
	}
	defer v.Close()
	for _, id := range c.sessions.Unannounced() {
		record, err := v.Session(id)
		if err != nil {
			return u, nil, err
		}
		if u.clients++; record.GetCaches() {
			u.mounts++
		}
	}
	if stats, err := v.Stats(); err != nil || stats.Orphans == 0 {
		return u, nil, err
	}
	byHolders = map[int][]dfs.InodeID{}
	var inner error
	err = v.Orphans(0, func(inode dfs.InodeID, o namespace.Orphan) bool {
		if holders := u.holders(o); holders > 0 && !c.isRecent(o) {
			var ok bool
			if ok, inner = usable(v, inode, o); ok {
				byHolders[holders] = append(byHolders[holders], inode)
			}
		}
		return inner == nil
	})
	return u, byHolders, cmp.Or(err, inner)
}

// RecordKept commits that so many more silent clients may have some orphans open. It does nothing
// while some masters do not support that.
func (c *Collector) RecordKept(ctx context.Context, orphans []dfs.InodeID, clients int) error {
	if c.Level < fsm.LevelKeptForUnheard {
		return nil
	}
	for part := range slices.Chunk(orphans, fsm.MaxKeptOrphans) {
		cmd := &dfsv1.KeepOrphansCommand{Inodes: dfs.Recast[uint64](part), Clients: uint32(clients)}
		if _, err := c.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_KeepOrphans{KeepOrphans: cmd}}); err != nil {
			return err
		}
	}
	return nil
}
