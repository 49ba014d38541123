package ahead

import (
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/lru"
)

const (
	// PageEntries is the size of a page that is fetched ahead. It costs the client and the leader
	// about as much as missesPerPage lookups, so guessing wrong at most doubles a program's cost.
	PageEntries   = 256
	missesPerPage = 3
	// largestDir is the size beyond which a directory would displace too much of the cache.
	largestDir = 1 << 15
	// missedDirs bounds the directories that Misses remembers, and missesLast how long.
	missedDirs = 4096
	missesLast = time.Minute
)

// Misses decides when lookups that miss the cache should fetch a page of their directory. Programs
// such as git status, rsync and data loaders look up many files that they have not listed. The zero
// value is empty.
type Misses struct {
	mu   sync.Mutex
	dirs lru.Map[dfs.InodeID, *missedDir] // guarded by mu
}

// missedDir is the state of one directory. Misses.mu guards it.
type missedDir struct {
	since    time.Time // of the first miss or the latest page
	count    int       // misses since then
	price    int       // misses after which a page is due
	after    string    // the last name that was fetched
	fetching bool
}

// Page describes a page that was fetched. The zero value stands for a failure.
type Page struct {
	Last  string // its last name
	End   bool   // no name follows
	Total int64  // the entries of the whole directory
}

// Missed counts a miss. If a page is due, the caller fetches the names that follow after, and then
// calls Fetched.
func (m *Misses) Missed(dir dfs.InodeID, now time.Time) (after string, due bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.dirs.Use(dir)
	if d == nil || now.Sub(d.since) > missesLast {
		d = &missedDir{since: now, price: missesPerPage}
		m.dirs.PutWithin(missedDirs, dir, d)
	}
	if d.count++; d.fetching || d.count < d.price {
		return "", false
	}
	d.fetching = true
	return d.after, true
}

// Fetched records the result of a fetch.
//
// Lookups that miss after the last page show that the cache does not keep the directory, because it
// is too small or other clients change the files. So each further pass has a higher price, and so
// has the next attempt after a failure.
func (m *Misses) Fetched(dir dfs.InodeID, p Page, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.dirs.Peek(dir)
	if d == nil {
		return
	}
	d.fetching, d.since, d.count, d.after = false, now, 0, p.Last
	switch {
	case p.Total > largestDir:
		d.after, d.price = "", largestDir
	case p.End || p.Last == "":
		d.after, d.price = "", min(4*d.price, largestDir)
	}
}
