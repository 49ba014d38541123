package fleet

import (
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/leasetable"
)

// Leases holds the write leases, and the chunks in which they may have left unsynced data. The
// fleet's lock guards the fields.
type Leases struct {
	fleet    *Fleet
	table    *leasetable.Table
	unsynced unsynced
	fresh    map[dfs.ChunkID]struct{} // chunks created in this term and never leased; at most maxFresh
}

// unsynced tracks the chunks that may hold acknowledged data that is not on stable storage. A chunk
// enters when a lease is granted, and leaves when the holder releases the lease, which it does
// after syncing all replicas. If the lease expires or is revoked, the chunk stays until its next
// primary syncs it. So the primary of a chunk that is not listed must request a lease before it
// accepts writes, except early in a term (Fleet.AwaitFormerLeases).
//
// There is one entry for each chunk written within the lease duration, and for each chunk that lost
// its primary and has not been used since.
type unsynced struct {
	files  map[dfs.InodeID]map[dfs.ChunkID]struct{} // no empty inner maps
	chunks map[dfs.ChunkID]unsyncedChunk
}

type unsyncedChunk struct {
	inode     dfs.InodeID
	primary   dfs.ServerID // the holder of the last lease
	at        time.Time    // when that lease was granted
	renewedAt time.Time    // when it was last granted or renewed
	triedAt   time.Time    // when the leader last tried to activate the chunk because it had no primary
}

func (u *unsynced) add(chunk dfs.ChunkID, inode dfs.InodeID, primary dfs.ServerID) {
	if c, ok := u.chunks[chunk]; ok && c.inode != inode { // it has lost its owner, or been adopted
		u.remove(chunk)
	}
	u.chunks[chunk] = unsyncedChunk{inode: inode, primary: primary, at: time.Now(), renewedAt: time.Now()}
	if u.files[inode] == nil {
		u.files[inode] = map[dfs.ChunkID]struct{}{}
	}
	u.files[inode][chunk] = struct{}{}
}

func (u *unsynced) remove(chunk dfs.ChunkID) {
	c, ok := u.chunks[chunk]
	if !ok {
		return
	}
	delete(u.chunks, chunk)
	delete(u.files[c.inode], chunk)
	if len(u.files[c.inode]) == 0 {
		delete(u.files, c.inode)
	}
}

// UnsyncedOf returns the chunks of a file that may hold unsynced data, in any order.
func (ls *Leases) UnsyncedOf(inode dfs.InodeID) []dfs.ChunkID {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	return slices.Collect(maps.Keys(ls.unsynced.files[inode]))
}

// UnsyncedChunks returns the chunks that may have unsynced data.
func (ls *Leases) UnsyncedChunks() []dfs.ChunkID {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	return slices.Sorted(maps.Keys(ls.unsynced.chunks))
}

// WithoutPrimary returns the chunks with unsynced data that have no primary, unless they were
// leased or returned within the timeout. It records that the caller now tries to activate them.
func (ls *Leases) WithoutPrimary(timeout time.Duration) (ids []dfs.ChunkID) {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	now := time.Now()
	for id, u := range ls.unsynced.chunks {
		if _, held := ls.table.Holder(id, now); held || now.Sub(u.at) < timeout || now.Sub(u.triedAt) < timeout {
			continue
		}
		u.triedAt = now
		ls.unsynced.chunks[id] = u
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// RecordUnsynced records that a chunk may have unsynced data.
func (ls *Leases) RecordUnsynced(id dfs.ChunkID, inode dfs.InodeID, primary dfs.ServerID) {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	ls.recordUnsyncedLocked(id, inode, primary)
}

func (ls *Leases) recordUnsyncedLocked(id dfs.ChunkID, inode dfs.InodeID, primary dfs.ServerID) {
	if _, known := ls.unsynced.chunks[id]; !known {
		ls.unsynced.add(id, inode, primary)
	}
}

// Forget drops the lease state of a deleted chunk.
func (ls *Leases) Forget(chunk dfs.ChunkID) {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	ls.table.Revoke(chunk)
	ls.unsynced.remove(chunk)
	delete(ls.fresh, chunk)
}

// maxFresh bounds Leases.fresh. On overflow the set is cleared, which costs each forgotten chunk
// one extra round of calls to its replicas.
const maxFresh = 1 << 16

// ChunksMade records new chunks as fresh. It blocks only briefly, and must be called before any
// view shows the chunks. Otherwise:
//
//  1. A primary gets a chunk's first lease, and acknowledges writes.
//  2. ChunksMade records the chunk as fresh.
//  3. The next lease counts as the first, so a primary that has lost its replica starts an empty
//     one without asking the other members.
func (ls *Leases) ChunksMade(chunks []dfs.ChunkID) {
	if len(chunks) == 0 {
		return
	}
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	if len(ls.fresh) >= maxFresh {
		clear(ls.fresh)
	}
	for _, chunk := range chunks {
		ls.fresh[chunk] = struct{}{}
	}
}

// Grant grants the write lease on a chunk of a file. first means that the chunk has never had
// a lease.
func (ls *Leases) Grant(chunk dfs.ChunkID, inode dfs.InodeID, version dfs.Version, primary dfs.ServerID) (l leasetable.Lease, first bool, err error) {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	l, err = ls.table.Grant(chunk, version, primary, time.Now())
	if err != nil {
		return l, false, err
	}
	ls.unsynced.add(chunk, inode, primary)
	_, first = ls.fresh[chunk]
	delete(ls.fresh, chunk)
	return l, first, nil
}

// Renew renews and releases the leases that a heartbeat lists. It returns the chunks that it
// could not renew, because a previous leader granted the lease or it has expired.
//
// A release is ignored if the server was granted the lease after the previous heartbeat of reg's
// stream arrived, because it may be for an earlier lease. If it ended the new one, the chunk would
// count as synced, and an fsync or a snapshot would pass over it. A chunkserver requests no lease
// while its release is unanswered, so this rule is needed only if the stream was replaced while the
// leader processed this heartbeat, and the server has repeated the release on the new stream.
func (ls *Leases) Renew(id dfs.ServerID, reg *Registration, renew, release []uint64) (unknown []dfs.ChunkID) {
	if len(renew) == 0 && len(release) == 0 {
		return nil
	}
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	now := time.Now()
	for _, c := range renew {
		if _, err := ls.table.Renew(dfs.ChunkID(c), id, now); err != nil {
			unknown = append(unknown, dfs.ChunkID(c))
		} else if u, ok := ls.unsynced.chunks[dfs.ChunkID(c)]; ok {
			u.renewedAt = now
			ls.unsynced.chunks[dfs.ChunkID(c)] = u
		}
	}
	for _, c := range release {
		u := ls.unsynced.chunks[dfs.ChunkID(c)]
		if u.primary == id && u.at.After(reg.prevHeardAt) {
			continue // a lease was granted while this heartbeat was in flight, so the release is for the earlier one
		}
		ls.table.Release(dfs.ChunkID(c), id)
		if u.primary == id {
			ls.unsynced.remove(dfs.ChunkID(c))
		}
	}
	return unknown
}

// Used reports whether a chunk was created in this term and has never had a lease, and whether a
// recent lease may have left unsynced data.
func (ls *Leases) Used(chunk dfs.ChunkID) (fresh, unsynced bool) {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	_, fresh = ls.fresh[chunk]
	_, unsynced = ls.unsynced.chunks[chunk]
	return fresh, unsynced
}

// InUse reports whether a chunk is fresh or recently written, so that its use will activate it.
func (ls *Leases) InUse(chunk dfs.ChunkID) bool {
	fresh, unsynced := ls.Used(chunk)
	return fresh || unsynced
}

// Revoke removes any lease on the chunk.
func (ls *Leases) Revoke(chunk dfs.ChunkID) {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	ls.table.Revoke(chunk)
}

// BeingWritten reports whether a primary holds the chunk's write lease.
func (ls *Leases) BeingWritten(chunk dfs.ChunkID) bool {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	_, ok := ls.table.Holder(chunk, time.Now())
	return ok
}

// MayOrder reports whether a chunk's primary may accept mutations without first requesting a lease.
// That is so if it holds one or, early in a term, may still hold the previous leader's serving
// lease.
func (ls *Leases) MayOrder(chunk dfs.ChunkID) bool {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	now := time.Now()
	_, ok := ls.table.Holder(chunk, now)
	return ok || now.Before(ls.fleet.state.FormerFenceAt())
}

// Expired reports whether every write lease of a chunk has run out. That includes revoked
// ones, of which their holders may not know.
func (ls *Leases) Expired(id dfs.ChunkID, duration time.Duration) bool {
	ls.fleet.mu.Lock()
	defer ls.fleet.mu.Unlock()
	return time.Since(ls.unsynced.chunks[id].renewedAt) >= duration
}
