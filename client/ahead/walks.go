package ahead

import (
	"context"
	"slices"
	"sync"

	"dfs/internal/dfs"
)

const (
	// walkAhead is how many of the directories that come next are listed ahead, and walkAtOnce how
	// many at a time.
	walkAhead  = 32
	walkAtOnce = 8
	// walkMax bounds the directories remembered that may come next.
	walkMax = 1024
)

// Walks lists directories ahead for programs that walk through a tree, as find, ls -R, rm -r and
// grep -r do: each listing takes a call to the master, and they make one after the other. What was
// found in a directory comes next, in the order of the listing. Once somebody lists one of these,
// those after it are listed, too. U is a user.
type Walks[U any] struct {
	dirs Dirs[U]

	mu     sync.Mutex
	next   []step                        // guarded by mu: what was found, in the order in which a walk comes to it
	inFlight map[dfs.InodeID]chan struct{} // guarded by mu: being listed ahead; closed when that is over
}

// step is a directory that a walk may come to.
type step struct {
	dir   dfs.InodeID
	asked bool // it was listed ahead, or is being listed
}

// Dirs is what Walks needs of a client.
type Dirs[U any] interface {
	// Unlisted reports whether a directory's listing is not cached, and a user is known to be
	// allowed it.
	Unlisted(who U, dir dfs.InodeID) bool
	// List lists a directory for the cache, and returns the directories in it, unless that has
	// failed or there is more than a page.
	List(who U, dir dfs.InodeID) (below []dfs.InodeID, ok bool)
	// Go runs a function in a goroutine of the client's.
	Go(func())
}

// NewWalks returns one that knows of no walk.
func NewWalks[U any](dirs Dirs[U]) *Walks[U] {
	return &Walks[U]{dirs: dirs, inFlight: map[dfs.InodeID]chan struct{}{}}
}

// Await waits for the listing of a directory that is under way, and reports whether there was one.
func (w *Walks[U]) Await(ctx context.Context, dir dfs.InodeID) bool {
	w.mu.Lock()
	inFlight := w.inFlight[dir]
	w.mu.Unlock()
	if inFlight == nil {
		return false
	}
	select {
	case <-inFlight:
	case <-ctx.Done():
	}
	return true
}

// Listed notes that somebody has listed a directory, from the beginning on, and found some others
// there.
func (w *Walks[U]) Listed(who U, dir dfs.InodeID, found []dfs.InodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := w.atLocked(dir)
	w.foundLocked(0, at+1, found)
	if at >= 0 {
		w.prefetchLocked(who)
	}
}

// atLocked returns the place of a directory among those that come next, or -1.
func (w *Walks[U]) atLocked(dir dfs.InodeID) int {
	return slices.IndexFunc(w.next, func(s step) bool { return s.dir == dir })
}

// foundLocked puts some directories in the place of part of those that come next.
func (w *Walks[U]) foundLocked(from, to int, found []dfs.InodeID) {
	var steps []step
	for _, dir := range found {
		steps = append(steps, step{dir: dir})
	}
	if from < to || len(steps) > 0 {
		w.next = slices.Replace(w.next, from, to, steps...)
		w.next = w.next[:min(len(w.next), walkMax)]
	}
}

// prefetchLocked begins to list what comes next, as far as that is not known.
func (w *Walks[U]) prefetchLocked(who U) {
	for i := range min(len(w.next), walkAhead) {
		if len(w.inFlight) >= walkAtOnce {
			return
		}
		s := &w.next[i]
		if dir := s.dir; !s.asked && w.inFlight[dir] == nil && w.dirs.Unlisted(who, dir) {
			s.asked = true
			w.inFlight[dir] = make(chan struct{})
			w.dirs.Go(func() { w.list(who, dir) })
		}
	}
}

// list lists a directory for the cache.
func (w *Walks[U]) list(who U, dir dfs.InodeID) {
	below, ok := w.dirs.List(who, dir)
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.inFlight[dir])
	delete(w.inFlight, dir)
	at := w.atLocked(dir)
	if !ok || at < 0 {
		return // who lists it finds out, or has done so already
	}
	w.foundLocked(at+1, at+1, below)
	w.prefetchLocked(who)
}
