package ahead

import (
	"context"
	"slices"
	"sync"

	"dfs/internal/dfs"
)

const (
	// walkAhead is how many upcoming directories are prefetched, and walkAtOnce how many
	// concurrently.
	walkAhead  = 32
	walkAtOnce = 8
	// walkMax bounds the list of upcoming directories.
	walkMax = 1024
)

// Walks prefetches directory listings for programs that walk a tree, such as find, ls -R, rm -r and
// grep -r, which would otherwise make one RPC after another. It predicts that a directory's
// subdirectories come next, in listing order. Once a program lists one of them, Walks prefetches
// those that follow. U identifies a user.
type Walks[U any] struct {
	dirs Dirs[U]

	mu       sync.Mutex
	next     []step                        // guarded by mu: upcoming directories, in walk order
	inFlight map[dfs.InodeID]chan struct{} // guarded by mu: prefetches in flight; closed when each ends
}

// step is a directory that a walk may reach.
type step struct {
	dir   dfs.InodeID
	asked bool // its prefetch has started
}

// Dirs is what Walks needs of a client.
type Dirs[U any] interface {
	// Unlisted reports whether a directory's listing is not cached, and the user is known to have
	// permission to list it.
	Unlisted(who U, dir dfs.InodeID) bool
	// List fetches a directory into the cache and returns its subdirectories. ok is false after an
	// error, or if the directory has more than one page.
	List(who U, dir dfs.InodeID) (below []dfs.InodeID, ok bool)
	// Go runs a function in one of the client's goroutines.
	Go(func())
}

// NewWalks returns a Walks with no predictions.
func NewWalks[U any](dirs Dirs[U]) *Walks[U] {
	return &Walks[U]{dirs: dirs, inFlight: map[dfs.InodeID]chan struct{}{}}
}

// Await waits for a directory's prefetch, and reports whether one was in flight.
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

// Listed records that a program has listed a directory from its start. found holds its
// subdirectories.
func (w *Walks[U]) Listed(who U, dir dfs.InodeID, found []dfs.InodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := w.atLocked(dir)
	w.foundLocked(0, at+1, found)
	if at >= 0 {
		w.prefetchLocked(who)
	}
}

// atLocked returns a directory's index in next, or -1.
func (w *Walks[U]) atLocked(dir dfs.InodeID) int {
	return slices.IndexFunc(w.next, func(s step) bool { return s.dir == dir })
}

// foundLocked replaces next[from:to] with found.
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

// prefetchLocked starts to fetch the upcoming directories that are not cached.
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

// list prefetches one directory.
func (w *Walks[U]) list(who U, dir dfs.InodeID) {
	below, ok := w.dirs.List(who, dir)
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.inFlight[dir])
	delete(w.inFlight, dir)
	at := w.atLocked(dir)
	if !ok || at < 0 {
		return // the walk gets the error itself, or has passed the directory
	}
	w.foundLocked(at+1, at+1, below)
	w.prefetchLocked(who)
}
