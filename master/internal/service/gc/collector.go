package gc

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Pacing of the collector.
const (
	reclaimPause = 50 * time.Millisecond // before a round, so that removals accumulate
	reclaimEvery = 5 * time.Second
	// reclaimTime is how long one command may block others. The number of keys that it may change
	// is derived from the duration of recent commands.
	reclaimTime      = 3 * time.Millisecond
	reclaimFirstKeys = 256
	reclaimMinKeys   = 32
	reclaimMaxKeys   = 4096
	// maxReclaimIdle caps the pause after a command, which otherwise lasts as long as the command
	// took.
	maxReclaimIdle = 50 * time.Millisecond
	// lookaheadNames is how many names are read ahead at once. Inodes are stored by number, not by
	// name, so a larger batch has fewer unrelated inodes between its own.
	lookaheadNames = 2048
)

// Collector frees orphans during one term.
type Collector struct {
	*term.Term
	sessions *session.Table
	wake     chan struct{} // signals Run to look for orphans

	// Run owns these fields.
	todo    []dfs.InodeID            // orphans to check in this round; unfinished trees are appended again
	later   []dfs.InodeID            // in use when they were checked
	claimed map[dfs.InodeID]struct{} // marked in the session table, and not freed yet
	began   bool                     // keepInherited has run

	electedAt time.Time // the cluster's time when the term began; all earlier commands are older

	unheardMu      async.Mutex // held while keepForUnheard commits
	keptForUnheard bool        // guarded by unheardMu
	unrecorded     unheard     // guarded by unheardMu: those that the apply level has kept out of the state

	pacer
	ahead lookahead
}

// New returns the collector for a term.
func New(t *term.Term, sessions *session.Table) *Collector {
	return &Collector{
		Term: t, sessions: sessions, wake: make(chan struct{}, 1), claimed: map[dfs.InodeID]struct{}{},
		pacer: pacer{target: reclaimTime, limit: reclaimFirstKeys}, electedAt: t.Now(),
	}
}

// Wake makes Run look for orphans soon. It does not block, and any goroutine may call it.
func (c *Collector) Wake() { async.Wake(c.wake) }

// lookahead prefetches a directory's entries before commands need them.
type lookahead struct {
	dir    dfs.InodeID
	names  [][]byte      // prefetched and not yet removed
	coming chan [][]byte // delivers the next batch; nil if there is none
}

// Run frees the orphans that no session has open. It runs a round shortly after each
// signal, and periodically.
func (c *Collector) Run(ctx context.Context) {
	c.FSM.FollowOrphans(time.Now)
	defer c.FSM.FollowOrphans(nil)
	defer c.releaseAll()
	defer c.ahead.end()
	found := false
	every := time.NewTicker(reclaimEvery)
	defer every.Stop()
	for {
		select {
		case <-c.wake:
		case <-every.C:
		case <-ctx.Done():
			return
		}
		for again := true; again; {
			if err := async.Sleep(ctx, reclaimPause); err != nil {
				return
			}
			var err error
			if !found {
				err = c.find()
				found = err == nil
			}
			if err == nil {
				again, err = c.round(ctx)
			}
			if err != nil {
				c.releaseAll()
				if ctx.Err() == nil {
					c.Log.Warn("cannot remove unlinked inodes", "error", err)
				}
				break
			}
		}
	}
}

// find collects the orphans that existed before FollowOrphans was called.
func (c *Collector) find() error {
	v, err := c.View()
	if err != nil {
		return err
	}
	defer v.Close()
	stats, err := v.Stats()
	if err != nil || stats.Orphans == 0 {
		return err
	}
	c.later = nil
	return v.Orphans(0, func(id dfs.InodeID, _ namespace.Orphan) bool {
		c.later = append(c.later, id)
		return true
	})
}

// round processes each orphan until it is freed or found in use. It reports whether another round
// will soon find work.
func (c *Collector) round(ctx context.Context) (again bool, err error) {
	if !c.sessions.AllAnnounced() {
		return false, nil
	}
	if !c.began {
		if err := c.keepInherited(); err != nil {
			return false, err
		}
		c.began = true
	}
	c.Coherence.Expire(time.Now()) // time out the recalls that no call is waiting for
	c.todo, c.later = append(c.todo, c.later...), nil
	for {
		for _, id := range c.FSM.NewOrphans() {
			if _, ok := c.claimed[id]; !ok { // claimed ones are already queued
				c.todo = append(c.todo, id)
			}
		}
		if len(c.todo) == 0 {
			return again, nil
		}
		batch := c.todo[:min(len(c.todo), c.batch())]
		c.todo = c.todo[len(batch):]
		began := time.Now()
		soon, err := c.step(ctx, batch)
		if err != nil {
			for _, id := range batch {
				if _, ok := c.claimed[id]; !ok { // releaseAll requeues the claimed ones
					c.later = append(c.later, id)
				}
			}
			return false, err
		}
		again = again || soon
		// Leave other work at least as much CPU time as the collector takes.
		if err := async.Sleep(ctx, async.Rest(1, time.Since(began), maxReclaimIdle)); err != nil {
			return false, err
		}
	}
}

// step deletes orphans, or a part of them, with one command. It reports whether some that are in
// use may soon be free.
func (c *Collector) step(ctx context.Context, batch []dfs.InodeID) (soon bool, err error) {
	v, err := c.View()
	if err != nil {
		return false, err
	}
	defer func() {
		if v != nil {
			v.Close()
		}
	}()
	var orphans, fresh []dfs.InodeID
	for _, id := range batch {
		_, claimed := c.claimed[id]
		if _, ok, err := v.Orphan(id); err != nil {
			return false, err
		} else if !ok {
			if claimed {
				c.release(id)
			}
			c.sessions.ForgetOrphan(id)
			continue
		}
		switch {
		case claimed:
			orphans = append(orphans, id)
		case c.Coherence.Recalling(id): // the lease holder may yet report an open handle
			c.later, soon = append(c.later, id), true
		default:
			fresh = append(fresh, id)
		}
	}
	claimed, wait := c.sessions.ClaimOrphans(fresh)
	soon = soon || wait
	for _, id := range claimed {
		c.claimed[id] = struct{}{}
	}
	for _, id := range fresh {
		if _, ok := c.claimed[id]; !ok {
			c.later = append(c.later, id)
		}
	}
	orphans = append(orphans, claimed...)
	if len(orphans) == 0 {
		return soon, nil
	}
	below, err := c.ClaimBelow(v, orphans)
	v.Close()
	v = nil
	if err != nil {
		return false, err
	}
	defer c.sessions.ReleaseOrphans(below)
	res, err := c.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{
		Inodes: dfs.Recast[uint64](orphans), Limit: uint32(c.limit), Below: dfs.Recast[uint64](below),
	}}})
	if errors.Is(err, dfserr.ErrTooBig) && c.limit > 1 { // the files have other names in many deep directories, whose sums change
		c.limit, c.todo = 1, append(c.todo, orphans...)
		return soon, nil
	}
	if err != nil {
		return false, err
	}
	if res.GetMore() {
		c.pace(c.FSM.LastReclaimDuration()) // the command has used its full limit
		c.todo = append(c.todo, orphans...) // the next step skips those that are gone
		return soon, nil
	}
	for _, id := range orphans {
		c.release(id)
	}
	return soon, nil
}

// ClaimBelow claims inodes under removed directories that no session has open or leased, as many as
// the next command can delete. They cannot be opened until the caller releases them.
func (c *Collector) ClaimBelow(v *fsm.View, orphans []dfs.InodeID) ([]dfs.InodeID, error) {
	var found, dirs []dfs.InodeID
	large := false // whether the first directory exceeds a batch
	for _, id := range orphans {
		n, err := v.GetInode(id)
		if err != nil {
			return nil, err
		}
		if n.IsDir() && n.Entries > 0 {
			large = large || len(dirs) == 0 && n.Entries > int64(c.batch())
			dirs = append(dirs, id)
		}
	}
	names := 0
	for i := 0; i < len(dirs) && names < c.batch(); i++ {
		orphan, _, err := v.Orphan(dirs[i])
		if err != nil {
			return nil, err
		}
		if i == 0 && large {
			c.lookAhead(dirs[i], []byte(orphan.NamesGone))
		}
		var inner error
		err = v.Dentries(dirs[i], []byte(orphan.NamesGone), func(_ []byte, d namespace.Dentry) bool {
			names++
			if d.Type == namespace.TypeDir {
				found, dirs = append(found, d.Inode), append(dirs, d.Inode)
				return names < c.batch()
			}
			var n namespace.Inode
			if n, inner = v.GetInode(d.Inode); inner == nil && n.Nlink == 1 { // a file with another name can still be opened
				found = append(found, d.Inode)
			}
			return inner == nil && names < c.batch()
		})
		if err = cmp.Or(err, inner); err != nil {
			return nil, err
		}
	}
	leased := c.Coherence.Leased
	free, _ := c.sessions.ClaimOrphans(slices.DeleteFunc(found, leased))
	// Check again: no lease is granted after the claim (meta.Service.Lease), but one may have been
	// granted just before.
	return slices.DeleteFunc(free, func(id dfs.InodeID) bool {
		late := leased(id)
		if late {
			c.sessions.ReleaseOrphans([]dfs.InodeID{id})
		}
		return late
	}), nil
}

// lookAhead waits until the entries that the next command can delete from a directory are in
// memory. The names up to gone are already deleted. Later entries are prefetched while commands
// run.
func (c *Collector) lookAhead(dir dfs.InodeID, gone []byte) {
	a := &c.ahead
	if a.dir != dir {
		a.end()
		*a = lookahead{dir: dir}
		c.read(gone)
	}
	left := slices.IndexFunc(a.names, func(name []byte) bool { return bytes.Compare(name, gone) > 0 })
	if left < 0 {
		left = len(a.names)
	}
	a.names = a.names[left:]
	for len(a.names) < c.batch() && a.coming != nil {
		more := <-a.coming
		a.names, a.coming = append(a.names, more...), nil
		if len(more) == lookaheadNames {
			c.read(more[lookaheadNames-1])
		}
	}
}

// read starts to prefetch the names that follow after.
func (c *Collector) read(after []byte) {
	dir, coming := c.ahead.dir, make(chan [][]byte, 1)
	c.ahead.coming = coming
	go func() {
		var names [][]byte
		if v, err := c.View(); err == nil { // a failure of the store is handled elsewhere
			names, _ = v.ReadAhead(dir, after, lookaheadNames)
			v.Close()
		}
		coming <- names
	}()
}

// end waits for a prefetch in progress.
func (a *lookahead) end() {
	if a.coming != nil {
		<-a.coming
		a.coming = nil
	}
}

// batch is how many inodes the next command can delete: each takes two keys or more.
func (c *Collector) batch() int { return c.limit/2 + 1 }

func (c *Collector) release(id dfs.InodeID) {
	delete(c.claimed, id)
	c.sessions.ReleaseOrphans([]dfs.InodeID{id})
}

// releaseAll releases all claims, and queues those inodes for the next round.
func (c *Collector) releaseAll() {
	for id := range c.claimed {
		c.later = append(c.later, id)
		c.release(id)
	}
}
