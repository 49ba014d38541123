package repairer

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/placement"
)

// maxSamples bounds the chunks that are remembered for each margin.
const maxSamples = 1024

// margins has the margins of some chunks. Its lock comes after all others.
type margins struct {
	mu sync.Mutex
	of map[placement.Margin]*samples // guarded by mu
}

// samples are chunks that have one margin. It counts for as long as one of them exists.
type samples struct {
	ids     []dfs.ChunkID
	omitted uint64 // the chunks that did not fit
}

func (l *margins) add(id dfs.ChunkID, m placement.Margin) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of == nil {
		l.of = map[placement.Margin]*samples{}
	}
	switch s := l.of[m]; {
	case s == nil:
		l.of[m] = &samples{ids: []dfs.ChunkID{id}}
	case len(s.ids) < maxSamples:
		s.ids = append(s.ids, id)
	default: // reservoir sampling by a hash, so that deleting the oldest files leaves some samples
		s.omitted++
		if i := (uint64(id) * 0x9e3779b97f4a7c15 >> 16) % (maxSamples + s.omitted); i < maxSamples {
			s.ids[i] = id
		}
	}
}

func (l *margins) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.of = nil
}

// with returns the minimum of all margins and least, which may be nil.
func (l *margins) with(least *placement.Margin) *placement.Margin {
	l.mu.Lock()
	defer l.mu.Unlock()
	for m := range l.of {
		if least != nil {
			m = m.Min(*least)
		}
		least = &m
	}
	return least
}

// prune drops the margins whose chunks are all deleted. It reports whether a margin has lost all
// its samples, but may have other chunks. It calls deleted without the lock.
func (l *margins) prune(deleted func(dfs.ChunkID) bool) (unsure bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for m, s := range maps.Clone(l.of) {
		for len(s.ids) > 0 {
			id := s.ids[0]
			l.mu.Unlock()
			gone := deleted(id)
			l.mu.Lock()
			if !gone || l.of[m] != s {
				break
			}
			s.ids = slices.DeleteFunc(s.ids, func(other dfs.ChunkID) bool { return other == id })
			if len(s.ids) == 0 && s.omitted == 0 {
				delete(l.of, m)
			}
			unsure = unsure || len(s.ids) == 0 && s.omitted > 0
		}
	}
	return unsure
}

// PruneMargins takes deleted chunks out of Status.Margin. It usually reads one record for each
// distinct margin.
func (r *Repairer) PruneMargins() {
	r.mu.Lock()
	all := []*margins{&r.settled, r.unsettled}
	r.mu.Unlock()
	deleted := func(id dfs.ChunkID) bool {
		_, err := r.Records.Chunk(id)
		return errors.Is(err, dfserr.ErrNotExist)
	}
	for _, l := range all {
		if l != nil && l.prune(deleted) {
			r.ScanAll()
		}
	}
}
