package master

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chans"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Pacing of the reclaimer.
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

// reclaimer frees deleted files and trees (orphans) in the background.
type reclaimer struct {
	*leader
	todo    []dfs.InodeID            // orphans to check in this round; unfinished trees are appended again
	later   []dfs.InodeID            // in use when they were checked
	claimed map[dfs.InodeID]struct{} // marked in the session table, and not freed yet
	limit   int                      // keys that the next command may change
	perKey  time.Duration            // estimated time of a command per key
	ahead   lookahead
}

// lookahead prefetches a directory's entries before commands need them.
type lookahead struct {
	dir    dfs.InodeID
	names  [][]byte      // prefetched and not yet removed
	coming chan [][]byte // delivers the next batch; nil if there is none
}

// reclaimLoop frees the orphans that no session has open. It runs a round shortly after each
// signal, and periodically.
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
			if _, err := chans.WaitFor(ctx, nil, reclaimPause); err != nil {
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

// find collects the orphans that existed before FollowOrphans was called.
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

// round processes each orphan until it is freed or found in use. It reports whether another round
// will soon find work.
func (r *reclaimer) round(ctx context.Context) (again bool, err error) {
	if !r.sessions.AllAnnounced() {
		return false, nil
	}
	r.coherence.Expire(time.Now()) // time out the recalls that no call is waiting for
	r.todo, r.later = append(r.todo, r.later...), nil
	for {
		for _, id := range r.fsm.NewOrphans() {
			if _, ok := r.claimed[id]; !ok { // claimed ones are already queued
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
				if _, ok := r.claimed[id]; !ok { // releaseAll requeues the claimed ones
					r.later = append(r.later, id)
				}
			}
			return false, err
		}
		again = again || soon
		// Leave other work at least as much CPU time as the reclaimer takes.
		if _, err := chans.WaitFor(ctx, nil, min(time.Since(began), maxReclaimIdle)); err != nil {
			return false, err
		}
	}
}

// step deletes orphans, or a part of them, with one command. It reports whether some that are in
// use may soon be free.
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
			r.sessions.ForgetOrphan(id)
			continue
		}
		switch {
		case claimed:
			orphans = append(orphans, id)
		case r.coherence.Recalling(id): // the lease holder may yet report an open handle
			r.later, soon = append(r.later, id), true
		default:
			fresh = append(fresh, id)
		}
	}
	claimed, wait := r.sessions.ClaimOrphans(fresh)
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
	defer r.sessions.ReleaseOrphans(below)
	res, err := r.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{
		Inodes: dfs.Recast[uint64](orphans), Limit: uint32(r.limit), Below: dfs.Recast[uint64](below),
	}}})
	if err != nil {
		return false, err
	}
	if res.GetMore() {
		r.pace(r.fsm.LastReclaimDuration()) // the command has used its full limit
		r.todo = append(r.todo, orphans...) // the next step skips those that are gone
		return soon, nil
	}
	for _, id := range orphans {
		r.release(id)
	}
	return soon, nil
}

// below claims inodes under removed directories that no session has open or leased, as many as the
// next command can delete. They cannot be opened until the caller releases them.
func (r *reclaimer) below(v *fsm.View, orphans []dfs.InodeID) ([]dfs.InodeID, error) {
	var found, dirs []dfs.InodeID
	large := false // whether the first directory exceeds a batch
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
			if n, inner = v.GetInode(d.Inode); inner == nil && n.Nlink == 1 { // a file with another name can still be opened
				found = append(found, d.Inode)
			}
			return inner == nil && names < r.batch()
		})
		if err = cmp.Or(err, inner); err != nil {
			return nil, err
		}
	}
	leased := r.coherence.Leased
	free, _ := r.sessions.ClaimOrphans(slices.DeleteFunc(found, leased))
	// Check again: no lease is granted after the claim (leader.lease), but one may have been
	// granted just before.
	return slices.DeleteFunc(free, func(id dfs.InodeID) bool {
		late := leased(id)
		if late {
			r.sessions.ReleaseOrphans([]dfs.InodeID{id})
		}
		return late
	}), nil
}

// lookAhead waits until the entries that the next command can delete from a directory are in
// memory. The names up to gone are already deleted. Later entries are prefetched while commands
// run.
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

// read starts to prefetch the names that follow after.
func (r *reclaimer) read(after []byte) {
	dir, coming := r.ahead.dir, make(chan [][]byte, 1)
	r.ahead.coming = coming
	go func() {
		var names [][]byte
		if v, err := r.view(); err == nil { // a failure of the store is handled elsewhere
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
func (r *reclaimer) batch() int { return r.limit/2 + 1 }

// pace sets the next command's limit from the duration of recent ones. A fast command counts
// immediately, and slow ones only gradually. A slow command usually means that the machine is busy
// with other work, and smaller steps would only add to the load.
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
	r.sessions.ReleaseOrphans([]dfs.InodeID{id})
}

// releaseAll releases all claims, and queues those inodes for the next round.
func (r *reclaimer) releaseAll() {
	for id := range r.claimed {
		r.later = append(r.later, id)
		r.release(id)
	}
}
