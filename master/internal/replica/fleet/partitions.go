package fleet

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

// Partitions records the pairs of chunkservers that cannot reach each other. The zero value is
// ready for use.
type Partitions struct {
	mu        sync.Mutex                      // leaf
	from      map[dfs.ServerID][]dfs.ServerID // guarded by mu; symmetric; the lists are sorted and immutable
	confirmed map[[2]dfs.ServerID]bool        // guarded by mu; the lower id comes first
	n         int                             // guarded by mu; number of pairs, at most maxPartitions
}

const maxPartitions = 1024

// of returns the servers that are partitioned from id, in either direction.
func (p *Partitions) of(id dfs.ServerID) []dfs.ServerID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.from[id]
}

// isolated reports whether a server is partitioned from more servers than one of those is. The
// fault is then likely its own, and also affects the links that no witness has tried.
func (p *Partitions) isolated(id dfs.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.from[id], func(peer dfs.ServerID) bool { return len(p.from[id]) > len(p.from[peer]) })
}

// Pairs returns the confirmed pairs, sorted.
func (p *Partitions) Pairs() (list [][2]dfs.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, x := range slices.Sorted(maps.Keys(p.from)) {
		for _, y := range p.from[x] {
			if p.confirmed[[2]dfs.ServerID{x, y}] {
				list = append(list, [2]dfs.ServerID{x, y})
			}
		}
	}
	return list
}

// Add records a partitioned pair. It returns false if the pair is known or the table is full.
func (p *Partitions) Add(x, y dfs.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Contains(p.from[x], y) || p.n >= maxPartitions {
		return false
	}
	if p.from == nil {
		p.from, p.confirmed = map[dfs.ServerID][]dfs.ServerID{}, map[[2]dfs.ServerID]bool{}
	}
	p.n++
	for _, pair := range [2][2]dfs.ServerID{{x, y}, {y, x}} {
		list := append(slices.Clone(p.from[pair[0]]), pair[1])
		slices.Sort(list)
		p.from[pair[0]] = list
	}
	return true
}

// Confirm records that a pair which Add has recorded is still partitioned. It returns true the
// first time.
func (p *Partitions) Confirm(x, y dfs.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	pair := [2]dfs.ServerID{min(x, y), max(x, y)}
	first := !p.confirmed[pair]
	p.confirmed[pair] = true
	return first
}

// Remove deletes a pair that Add has recorded.
func (p *Partitions) Remove(x, y dfs.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.n--
	delete(p.confirmed, [2]dfs.ServerID{min(x, y), max(x, y)})
	for _, pair := range [2][2]dfs.ServerID{{x, y}, {y, x}} {
		p.from[pair[0]] = slices.DeleteFunc(slices.Clone(p.from[pair[0]]), func(s dfs.ServerID) bool { return s == pair[1] })
		if len(p.from[pair[0]]) == 0 {
			delete(p.from, pair[0])
		}
	}
}

// PartitionChanged tells the placers that a pair was added or removed.
func (f *Fleet) PartitionChanged(x, y dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	f.syncServerLocked(x, now)
	f.syncServerLocked(y, now)
}
