package meta

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/smallset"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// A client watches a directory with a long poll, which returns when something there has changed.
// The watcher holds no lease, so a slow one never delays a change.

const (
	// watchHold is how long a poll waits before it returns without a change.
	watchHold = 8 * time.Second
	// maxWatched bounds the inodes of all watchers together. Beyond it, watchers poll once a
	// second.
	maxWatched = 1 << 20
)

// watchers tracks the calls that wait for inodes to change. It is safe for concurrent use.
type watchers struct {
	mu    sync.Mutex
	of    map[dfs.InodeID]smallset.Set[chan struct{}] // guarded by mu
	count int                                         // guarded by mu: total number of channels in of
}

// add signals changed whenever a command changes one of the inodes, until remove is called. It
// returns nil if maxWatched is reached.
func (w *watchers) add(inodes []dfs.InodeID, changed chan struct{}) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count+len(inodes) > maxWatched {
		return nil
	}
	if w.count += len(inodes); w.of == nil {
		w.of = map[dfs.InodeID]smallset.Set[chan struct{}]{}
	}
	for _, id := range inodes {
		set := w.of[id]
		set.Add(changed)
		w.of[id] = set
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.count -= len(inodes)
		for _, id := range inodes {
			set := w.of[id]
			set.Remove(changed)
			if w.of[id] = set; set.Len() == 0 {
				delete(w.of, id)
			}
		}
	}
}

// changed signals the watchers of the inodes that a command has changed.
func (w *watchers) changed(inodes []dfs.InodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range inodes {
		set := w.of[id]
		for _, c := range set.Members() {
			async.Wake(c)
		}
	}
}

// Watch returns when a directory or one of its entries may have changed after an index, or after a
// timeout.
func (s *Service) Watch(ctx context.Context, r *dfsv1.WatchRequest) (*dfsv1.WatchReply, error) {
	inodes, err := s.watched(ctx, r)
	if err != nil {
		return nil, err
	}
	hold, changed := holdFor(ctx, watchHold), make(chan struct{}, 1)
	if remove := s.watchers.add(inodes, changed); remove != nil {
		defer remove()
	} else {
		hold = min(hold, time.Second)
	}
	v, err := s.Read(ctx, r.GetAfter()) // read after registering, so that no change is missed
	if err != nil {
		return nil, err
	}
	// Resolving recalls a delegation on the directory, whose holder changes it without a command.
	if _, _, err = v.Resolve(fsm.CallerOf(r.GetCaller()), fsm.RefOf(r.GetRef())); err == nil && slices.ContainsFunc(inodes, func(id dfs.InodeID) bool {
		n, ok, _ := v.Inode(id) // the client's next listing will hit the same error
		return !ok || uint64(n.Version) > r.GetAfter()
	}) {
		async.Wake(changed)
	}
	if v.Close(); err != nil {
		return nil, err
	}
	defer context.AfterFunc(s.Context(), func() { async.Wake(changed) })()
	is, err := async.WaitFor(ctx, changed, hold)
	return &dfsv1.WatchReply{Changed: is}, err
}

// watched returns a directory that the caller may list, and the inodes in it.
func (s *Service) watched(ctx context.Context, r *dfsv1.WatchRequest) ([]dfs.InodeID, error) {
	v, err := s.Read(ctx, r.GetAfter())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	caller := fsm.CallerOf(r.GetCaller())
	id, dir, err := v.Resolve(caller, fsm.RefOf(r.GetRef()))
	if err == nil && caller.Within != "" { // otherwise it would reveal changes outside the caller's subtree
		_, _, err = namespace.ResolveToUse(v, caller, namespace.Ref{Inode: id})
	}
	if err == nil {
		err = namespace.Check(caller, id, &dir, permission.Read|permission.Exec)
	}
	if err == nil && dir.Entries > dfs.WatchMax {
		err = dfserr.Errorf(dfserr.ErrTooBig, "a directory of %d entries, the limit is %d", dir.Entries, dfs.WatchMax)
	}
	if err != nil {
		return nil, err
	}
	inodes := []dfs.InodeID{id}
	err = v.Dentries(id, nil, func(_ []byte, d namespace.Dentry) bool {
		inodes = append(inodes, d.Inode)
		return true
	})
	return inodes, err
}
