package replicas

import (
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
)

// Two working chunkservers can be partitioned from each other by a cable, a switch or a firewall
// rule. They cannot share a chunk: repair would make the same copies again and again, and each
// would be excluded as soon as it joined. Placement therefore keeps them apart until they can reach
// each other again.

// partitions records the pairs of chunkservers that cannot reach each other. The zero value is
// ready for use.
type partitions struct {
	mu   sync.Mutex                      // leaf
	from map[dfs.ServerID][]dfs.ServerID // guarded by mu; symmetric; the lists are sorted and immutable
	n    int                             // guarded by mu; number of pairs, at most maxPartitions
}

const maxPartitions = 1024

// of returns the servers that are partitioned from id, in either direction.
func (a *partitions) of(id dfs.ServerID) []dfs.ServerID {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.from[id]
}

// pairs returns all partitioned pairs, sorted.
func (a *partitions) pairs() (list [][2]dfs.ServerID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, x := range slices.Sorted(maps.Keys(a.from)) {
		for _, y := range a.from[x] {
			if x < y {
				list = append(list, [2]dfs.ServerID{x, y})
			}
		}
	}
	return list
}

// add records a partitioned pair. It returns false if the pair is known or the table is full.
func (a *partitions) add(x, y dfs.ServerID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if slices.Contains(a.from[x], y) || a.n >= maxPartitions {
		return false
	}
	if a.from == nil {
		a.from = map[dfs.ServerID][]dfs.ServerID{}
	}
	a.n++
	for _, pair := range [2][2]dfs.ServerID{{x, y}, {y, x}} {
		list := append(slices.Clone(a.from[pair[0]]), pair[1])
		slices.Sort(list)
		a.from[pair[0]] = list
	}
	return true
}

// remove deletes a pair that add has recorded.
func (a *partitions) remove(x, y dfs.ServerID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.n--
	for _, pair := range [2][2]dfs.ServerID{{x, y}, {y, x}} {
		a.from[pair[0]] = slices.DeleteFunc(slices.Clone(a.from[pair[0]]), func(s dfs.ServerID) bool { return s == pair[1] })
		if len(a.from[pair[0]]) == 0 {
			delete(a.from, pair[0])
		}
	}
}

// partitionChanged tells the placers that a pair was added or removed.
func (f *fleet) partitionChanged(x, y dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	f.syncServerLocked(x, now)
	f.syncServerLocked(y, now)
}
