// Package leasetable tracks write leases: which chunkserver is the primary of which chunk, and
// until when. This is soft state of the leader, and starts empty after a failover. The package is
// implementation.
//
// A lease lets a primary order writes, but versions do the fencing. The primary is the first
// replica of the committed configuration, a change of primary needs a new version, and a replica
// that has the new version does not acknowledge the old primary. A wrong clock can therefore make a
// lease useless but never unsafe, and a configuration with a higher version takes over the lease at
// once.
//
// A Table has no lock, clock or goroutine. Calls must not overlap, and the caller passes in the
// time. All leases have the same duration, so the table keeps them in order of expiry, and Expire
// costs time only for the leases that it removes. Config.Max bounds the memory.
package leasetable

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Config configures a Table.
type Config struct {
	// Duration is how long a lease lasts from its grant or last renewal. The default is 30 s.
	Duration time.Duration
	// Max bounds the number of leases. The default is 1,000,000.
	Max int
}

// Lease is a write lease on one chunk.
type Lease struct {
	Chunk   dfs.ChunkID
	Version dfs.Version  // the configuration it was granted for
	Primary dfs.ServerID // its holder
	Until   time.Time    // when it expires
}

// Table holds the leases.
type Table struct {
	cfg     Config
	byChunk map[dfs.ChunkID]*entry
	head    entry // sentinel of a circular list of all leases, sorted by Until; head.next expires first
}

// entry is a lease in the expiry list.
type entry struct {
	Lease
	prev, next *entry
}

// New returns an empty table.
func New(cfg Config) *Table {
	if cfg.Duration == 0 {
		cfg.Duration = 30 * time.Second
	}
	if cfg.Max == 0 {
		cfg.Max = 1_000_000
	}
	t := &Table{cfg: cfg, byChunk: make(map[dfs.ChunkID]*entry)}
	t.head.prev, t.head.next = &t.head, &t.head
	return t
}

// Len returns the number of leases, including expired ones that Expire has not removed yet.
func (t *Table) Len() int { return len(t.byChunk) }

// Grant gives or renews a chunk's lease to the primary of the committed configuration with the
// given version. A higher version takes the lease over from any holder. Errors: ErrStaleVersion if
// a lease for a higher version exists; ErrLeaseHeld if another server holds the lease for this
// version; ErrBusy if the table is full.
func (t *Table) Grant(chunk dfs.ChunkID, version dfs.Version, primary dfs.ServerID, now time.Time) (Lease, error) {
	e := t.byChunk[chunk]
	if e != nil && now.Before(e.Until) {
		switch {
		case version < e.Version:
			return Lease{}, dfserr.Errorf(dfserr.ErrStaleVersion, "lease on chunk %s for server %s at version %d, granted at version %d",
				chunk, primary, version, e.Version)
		case version == e.Version && primary != e.Primary:
			return Lease{}, dfserr.Errorf(dfserr.ErrLeaseHeld, "lease on chunk %s version %d for server %s, held by %s for another %v",
				chunk, version, primary, e.Primary, e.Until.Sub(now))
		}
	}
	if e == nil {
		if len(t.byChunk) >= t.cfg.Max {
			t.Expire(now, expireWhenFull)
		}
		if len(t.byChunk) >= t.cfg.Max {
			return Lease{}, dfserr.Errorf(dfserr.ErrBusy, "lease on chunk %s for server %s: %d leases exist", chunk, primary, len(t.byChunk))
		}
		e = &entry{}
		t.byChunk[chunk] = e
	} else {
		e.unlink()
	}
	e.Lease = Lease{Chunk: chunk, Version: version, Primary: primary, Until: now.Add(t.cfg.Duration)}
	t.insert(e)
	return e.Lease, nil
}

// expireWhenFull is the number of expired leases that Grant removes when the table is full.
const expireWhenFull = 64

// Renew extends the lease that primary holds on chunk, or returns ErrLeaseExpired if it holds none.
// The server must then request a grant, and may find that the configuration has changed.
func (t *Table) Renew(chunk dfs.ChunkID, primary dfs.ServerID, now time.Time) (Lease, error) {
	e := t.byChunk[chunk]
	if e == nil || e.Primary != primary || !now.Before(e.Until) {
		return Lease{}, dfserr.Errorf(dfserr.ErrLeaseExpired, "renew lease on chunk %s for server %s", chunk, primary)
	}
	e.unlink()
	e.Until = now.Add(t.cfg.Duration)
	t.insert(e)
	return e.Lease, nil
}

// Release ends the lease if primary holds it, and reports whether it did.
func (t *Table) Release(chunk dfs.ChunkID, primary dfs.ServerID) bool {
	e := t.byChunk[chunk]
	if e == nil || e.Primary != primary {
		return false
	}
	t.remove(e)
	return true
}

// Revoke removes any lease on a chunk that was deleted or reconfigured.
func (t *Table) Revoke(chunk dfs.ChunkID) {
	if e := t.byChunk[chunk]; e != nil {
		t.remove(e)
	}
}

// Holder returns the chunk's lease if it has an unexpired one.
func (t *Table) Holder(chunk dfs.ChunkID, now time.Time) (Lease, bool) {
	e := t.byChunk[chunk]
	if e == nil || !now.Before(e.Until) {
		return Lease{}, false
	}
	return e.Lease, true
}

// Expire removes and returns at most limit expired leases, the earliest first. A result shorter
// than limit means that no expired lease remains.
func (t *Table) Expire(now time.Time, limit int) []Lease {
	var over []Lease
	for len(over) < limit {
		e := t.head.next
		if e == &t.head || now.Before(e.Until) {
			break
		}
		over = append(over, e.Lease)
		t.remove(e)
	}
	return over
}

// insert adds e to the list in order of expiry. Callers' times are out of order only by the delay
// between reading the clock and calling, so e belongs at or near the end.
func (t *Table) insert(e *entry) {
	at := t.head.prev
	for at != &t.head && e.Until.Before(at.Until) {
		at = at.prev
	}
	e.prev, e.next = at, at.next
	at.next.prev = e
	at.next = e
}

// remove takes e out of the table.
func (t *Table) remove(e *entry) {
	e.unlink()
	delete(t.byChunk, e.Chunk)
}

// unlink removes e from the expiry list.
func (e *entry) unlink() {
	e.prev.next, e.next.prev = e.next, e.prev
	e.prev, e.next = nil, nil
}
