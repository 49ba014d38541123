package gc

import (
	"cmp"
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/session"
)

// This file chooses the orphans that wait for a silent client (docs/design/deletion.md).

// OrphansOf returns the unlinked files that should wait for the client of an expired session. The
// caller must call it before it ends the session.
func (c *Collector) OrphansOf(ctx context.Context, id dfs.SessionID) (orphans []dfs.InodeID, err error) {
	if !c.sessions.Announced(id) {
		if err := c.keepForUnheard(ctx); err != nil {
			return nil, err
		}
	}
	v, err := c.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	record, err := v.Session(id)
	if err != nil {
		return nil, err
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
	c.unheardMu.Lock()
	defer c.unheardMu.Unlock()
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
	return session.Kept{Clients: recorded, Since: time.Now().Add(-c.waited(o))}
}

// unheardHolders returns how many clients may have an orphan open although no leader has recorded
// it. The collector frees an orphan within seconds unless it is open. So any session that has
// expired without a word may have an older one.
func (c *Collector) unheardHolders(inode dfs.InodeID, o namespace.Orphan) int {
	if c.isRecent(o) {
		return 0
	}
	unheard := c.unrecorded.holders(o)
	// An earlier leader may have recorded nothing. That must keep neither abandoned uploads, nor
	// the files that were removed just before the election.
	old := c.Now().Sub(time.Unix(0, o.UnlinkedAt)) >= c.sessions.TTL()
	if old && o.Linkable == 0 && o.KeptFor == 0 && !c.sessions.IsOpenOrKept(inode) {
		return max(1, unheard)
	}
	return unheard
}

// isRecent reports whether an orphan is from this term, and younger than a session's TTL. Its age
// alone would mislead a leader whose clock is behind its predecessor's.
func (c *Collector) isRecent(o namespace.Orphan) bool {
	at, now := time.Unix(0, o.UnlinkedAt), c.Now()
	return !at.Before(c.electedAt) && !at.After(now) && now.Sub(at) < c.sessions.TTL()
}

// waited returns for how long an orphan has certainly been kept.
func (c *Collector) waited(o namespace.Orphan) time.Duration {
	age := c.Clocks.Downtime().Age(time.Unix(0, o.KeptAt), c.Now())
	if _, doubt := c.Clocks.Judge(age); doubt != "" {
		return 0
	}
	return age
}

// usable reports whether an orphan is a file whose deletion has not begun.
func usable(v *fsm.View, inode dfs.InodeID, o namespace.Orphan) (bool, error) {
	n, err := v.GetInode(inode)
	return err == nil && !n.IsDir() && o.ChunksGone == 0, err
}
