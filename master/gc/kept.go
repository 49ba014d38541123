package gc

import (
	"cmp"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/session"
)

// This file chooses the orphans that wait for a silent client (docs/design/deletion.md).

// OrphansOf returns the unlinked files that should wait for the client of an expired session. The
// caller must call it before it ends the session.
func (c *Collector) OrphansOf(id dfs.SessionID) (orphans []dfs.InodeID, err error) {
	v, err := c.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	record, err := v.Session(id)
	if err != nil {
		return nil, err
	}
	if !c.sessions.Announced(id) {
		c.unheard.Add(1)
		if record.GetCaches() {
			c.unheardMounts.Add(1)
		}
	}
	for _, inode := range c.sessions.OpenIn(id) {
		o, ok, err := v.Orphan(inode)
		// A file that has never had a name is a mount's O_TMPFILE, or else an upload. Only its own
		// session could complete an upload.
		if ok = ok && (o.Linkable == 0 || record.GetCaches()); ok {
			ok, err = usable(v, inode, o)
		}
		if err != nil {
			return nil, err
		}
		if ok {
			orphans = append(orphans, inode)
		}
	}
	return orphans, nil
}

// keepInherited keeps the orphans that may belong to clients which this leader has not heard from.
func (c *Collector) keepInherited() error {
	v, err := c.View()
	if err != nil {
		return err
	}
	defer v.Close()
	if stats, err := v.Stats(); err != nil || stats.Orphans == 0 {
		return err
	}
	var inner error
	err = v.Orphans(0, func(inode dfs.InodeID, o namespace.Orphan) bool {
		if k := c.inherited(inode, o); k.Clients > 0 {
			var ok bool
			if ok, inner = usable(v, inode, o); ok {
				c.sessions.KeepOrphan(inode, k)
			}
		}
		return inner == nil
	})
	return cmp.Or(err, inner)
}

// inherited returns the silent clients that may have an orphan open, apart from those that this
// leader has heard from.
func (c *Collector) inherited(inode dfs.InodeID, o namespace.Orphan) session.Kept {
	known, _ := c.sessions.KeptOrphan(inode)
	recorded := max(0, int(o.KeptFor)-known.Clients)
	if unheard := c.unheardHolders(inode, o); unheard > 0 {
		return session.Kept{Clients: recorded + unheard, Since: time.Now()}
	}
	return session.Kept{Clients: recorded, Since: time.Now().Add(-c.age(o.KeptAt))}
}

// unheardHolders returns how many clients may have an orphan open although no leader has recorded
// it. The collector frees an orphan within seconds unless it is open. So any session that has
// expired without a word may have an older one.
func (c *Collector) unheardHolders(inode dfs.InodeID, o namespace.Orphan) int {
	if c.age(o.UnlinkedAt) < c.sessions.TTL() {
		return 0
	}
	if o.Linkable != 0 { // Only a mount can come back for a file that has never had a name.
		return int(c.unheardMounts.Load())
	}
	unheard := int(c.unheard.Load())
	if o.KeptFor == 0 && !c.sessions.IsOpenOrKept(inode) { // An earlier leader may have died before it recorded it.
		return max(1, unheard)
	}
	return unheard
}

// age returns the time since a recorded moment, or zero if the clock has gone back.
func (c *Collector) age(ns int64) time.Duration { return max(0, c.Now().Sub(time.Unix(0, ns))) }

// usable reports whether an orphan is a file whose deletion has not begun.
func usable(v *fsm.View, inode dfs.InodeID, o namespace.Orphan) (bool, error) {
	n, err := v.GetInode(inode)
	return err == nil && !n.IsDir() && o.ChunksGone == 0, err
}
