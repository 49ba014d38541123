package master

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Bounds of the background removal.
const (
	reclaimPause = 50 * time.Millisecond // before a round, so that removals gather
	reclaimEvery = 5 * time.Second
	// reclaimTime is how long one command may keep others waiting. How many keys it may change
	// follows from how long the last ones took.
	reclaimTime      = 3 * time.Millisecond
	reclaimFirstKeys = 256
	reclaimMinKeys   = 32
	reclaimMaxKeys   = 4096
	// maxReclaimIdle is how long the removal rests after a command at most. Otherwise it rests for as
	// long as that took.
	maxReclaimIdle = 50 * time.Millisecond
	// lookaheadNames is how many names are read ahead at once. Inodes lie in the order of their numbers,
	// which is not that of names: the more are looked for at once, the fewer others lie between
	// them.
	lookaheadNames = 2048
)

// reclaimer is the background removal of what has no name any more.
type reclaimer struct {
	*leader
	todo    []dfs.InodeID            // orphans to look at in this round; trees that are not gone yet come again at the end
	later   []dfs.InodeID            // in use when they were looked at
	claimed map[dfs.InodeID]struct{} // claimed, and not gone yet
	limit   int                      // keys that the next command may change
	perKey  time.Duration            // that commands take
	ahead   lookahead
}

// lookahead is what has been read of a directory before commands ask for it.
type lookahead struct {
	dir    dfs.InodeID
	names  [][]byte      // those that are left
	coming chan [][]byte // gives the next ones; nil: there are none
}

// reclaimLoop removes what has no name any more and nobody has open: it looks when poked, a little
// later so that removals gather, and now and then.
func (l *leader) reclaimLoop(ctx context.Context) {
	l.fsm.FollowOrphans(time.Now)
	defer l.fsm.FollowOrphans(nil)
	r := &reclaimer{leader: l, claimed: map[dfs.InodeID]struct{}{}, limit: reclaimFirstKeys}
	defer r.releaseAll()
	defer r.ahead.end()
	found := false
	every := time.NewTicker(reclaimEvery)
	defer every.Stop()
	for {
		select {
		case <-l.reclaim:
		case <-every.C:
		case <-ctx.Done():
			return
		}
		for again := true; again; {
			if _, err := waitFor(ctx, nil, reclaimPause); err != nil {
				return
			}
			var err error
			if !found {
				err = r.find()
				found = err == nil
			}
			if err == nil {
				again, err = r.round(ctx)
			}
			if err != nil {
				r.releaseAll()
				if ctx.Err() == nil {
					l.log.Warn("removing unlinked inodes failed", "error", err)
				}
				break
			}
		}
	}
}

// find looks for the orphans that there were before they were followed.
func (r *reclaimer) find() error {
	v, err := r.view()
	if err != nil {
		return err
	}
	defer v.Close()
	stats, err := v.Stats()
	if err != nil || stats.Orphans == 0 {
		return err
	}
	r.later = nil
	return v.Orphans(0, func(id dfs.InodeID, _ namespace.Orphan) bool {
		r.later = append(r.later, id)
		return true
	})
}

// round looks at every orphan until it is gone, or in use. It reports whether another round will
// find work soon.
func (r *reclaimer) round(ctx context.Context) (again bool, err error) {
	if !r.sessions.allAnnounced() {
		return false, nil
	}
	r.rights.Expire(time.Now()) // recalls of which nobody waits for the end
	r.todo, r.later = append(r.todo, r.later...), nil
	for {
		for _, id := range r.fsm.NewOrphans() {
			if _, ok := r.claimed[id]; !ok { // those are known
				r.todo = append(r.todo, id)
			}
		}
		if len(r.todo) == 0 {
			return again, nil
		}
		batch := r.todo[:min(len(r.todo), r.batch())]
		r.todo = r.todo[len(batch):]
		began := time.Now()
		soon, err := r.step(ctx, batch)
		if err != nil {
			for _, id := range batch {
				if _, ok := r.claimed[id]; !ok { // those are given back
					r.later = append(r.later, id)
				}
			}
			return false, err
		}
		again = again || soon
		// Others have as much of the processors as the removal.
		if _, err := waitFor(ctx, nil, min(time.Since(began), maxReclaimIdle)); err != nil {
			return false, err
		}
	}
}

// step deletes orphans, or a part of them, by one command. It reports whether some that are in use
// may soon not be.
func (r *reclaimer) step(ctx context.Context, batch []dfs.InodeID) (soon bool, err error) {
	v, err := r.view()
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
		_, claimed := r.claimed[id]
		if _, ok, err := v.Orphan(id); err != nil {
			return false, err
		} else if !ok {
			if claimed {
				r.release(id)
			}
			r.sessions.adopted(id)
			continue
		}
		switch {
		case claimed:
			orphans = append(orphans, id)
		case r.rights.Recalling(id): // who gives up a lease on it may have it open
			r.later, soon = append(r.later, id), true
		default:
			fresh = append(fresh, id)
		}
	}
	claimed, wait := r.sessions.claim(fresh)
	soon = soon || wait
	for _, id := range claimed {
		r.claimed[id] = struct{}{}
	}
	for _, id := range fresh {
		if _, ok := r.claimed[id]; !ok {
			r.later = append(r.later, id)
		}
	}
	orphans = append(orphans, claimed...)
	if len(orphans) == 0 {
		return soon, nil
	}
	below, err := r.below(v, orphans)
	v.Close()
	v = nil
	if err != nil {
		return false, err
	}
	defer r.sessions.release(below)
	res, err := r.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{
		Inodes: dfs.Recast[uint64](orphans), Limit: uint32(r.limit), Below: dfs.Recast[uint64](below),
	}}})
	if err != nil {
		return false, err
	}
	if res.GetMore() {
		r.pace(r.fsm.ReclaimTook())         // it has done as much as it may
		r.todo = append(r.todo, orphans...) // those that are gone are found out
		return soon, nil
	}
	for _, id := range orphans {
		r.release(id)
	}
	return soon, nil
}

// below returns what lies below removed directories, as much as the next command may take, and
// nobody has open or a lease on. Nobody can open it until it is released.
func (r *reclaimer) below(v *fsm.View, orphans []dfs.InodeID) ([]dfs.InodeID, error) {
	var found, dirs []dfs.InodeID
	large := false // the first
	for _, id := range orphans {
		n, err := v.GetInode(id)
		if err != nil {
			return nil, err
		}
		if n.IsDir() && n.Entries > 0 {
			large = large || len(dirs) == 0 && n.Entries > int64(r.batch())
			dirs = append(dirs, id)
		}
	}
	names := 0
	for i := 0; i < len(dirs) && names < r.batch(); i++ {
		orphan, _, err := v.Orphan(dirs[i])
		if err != nil {
			return nil, err
		}
		if i == 0 && large {
			r.lookAhead(dirs[i], []byte(orphan.NamesGone))
		}
		var inner error
		err = v.Dentries(dirs[i], []byte(orphan.NamesGone), func(_ []byte, d namespace.Dentry) bool {
			names++
			if d.Type == namespace.TypeDir {
				found, dirs = append(found, d.Inode), append(dirs, d.Inode)
				return names < r.batch()
			}
			var n namespace.Inode
			if n, inner = v.GetInode(d.Inode); inner == nil && n.Nlink == 1 { // by another name others may open it now
				found = append(found, d.Inode)
			}
			return inner == nil && names < r.batch()
		})
		if err = cmp.Or(err, inner); err != nil {
			return nil, err
		}
	}
	leased := r.rights.Leased
	free, _ := r.sessions.claim(slices.DeleteFunc(found, leased))
	// Once more: from the claim on no lease is granted (leader.lease), but one may have been just
	// before.
	return slices.DeleteFunc(free, func(id dfs.InodeID) bool {
		late := leased(id)
		if late {
			r.sessions.release([]dfs.InodeID{id})
		}
		return late
	}), nil
}

// lookAhead returns when all that the next command may take out of a directory, whose names up to
// one are gone, is in memory. What follows is read while commands work on that.
func (r *reclaimer) lookAhead(dir dfs.InodeID, gone []byte) {
	a := &r.ahead
	if a.dir != dir {
		a.end()
		*a = lookahead{dir: dir}
		r.read(gone)
	}
	left := slices.IndexFunc(a.names, func(name []byte) bool { return bytes.Compare(name, gone) > 0 })
	if left < 0 {
		left = len(a.names)
	}
	a.names = a.names[left:]
	for len(a.names) < r.batch() && a.coming != nil {
		more := <-a.coming
		a.names, a.coming = append(a.names, more...), nil
		if len(more) == lookaheadNames {
			r.read(more[lookaheadNames-1])
		}
	}
}

// read begins to read the stretch of names after one.
func (r *reclaimer) read(after []byte) {
	dir, coming := r.ahead.dir, make(chan [][]byte, 1)
	r.ahead.coming = coming
	go func() {
		var names [][]byte
		if v, err := r.view(); err == nil { // the store's failure is noticed where it matters
			names, _ = v.ReadAhead(dir, after, lookaheadNames)
			v.Close()
		}
		coming <- names
	}()
}

// end waits for what is being read.
func (a *lookahead) end() {
	if a.coming != nil {
		<-a.coming
		a.coming = nil
	}
}

// batch is how many inodes the next command can delete: each takes two keys or more.
func (r *reclaimer) batch() int { return r.limit/2 + 1 }

// pace sets how much the next command may do by how long the last ones took. One that was fast
// counts at once, slow ones bit by bit: mostly it was not they that took the time, but others on a
// busy machine, whom smaller steps would only burden more.
func (r *reclaimer) pace(took time.Duration) {
	perKey := took / time.Duration(r.limit)
	if r.perKey == 0 || perKey < r.perKey {
		r.perKey = perKey
	} else {
		r.perKey += (perKey - r.perKey) / 16
	}
	r.limit = min(max(int(reclaimTime/max(r.perKey, 1)), reclaimMinKeys), reclaimMaxKeys, 2*r.limit)
}

func (r *reclaimer) release(id dfs.InodeID) {
	delete(r.claimed, id)
	r.sessions.release([]dfs.InodeID{id})
}

// releaseAll lets go of everything that was claimed, and has the next round look for it again.
func (r *reclaimer) releaseAll() {
	for id := range r.claimed {
		r.later = append(r.later, id)
		r.release(id)
	}
}
