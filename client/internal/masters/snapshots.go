package masters

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
	"dfs/internal/statefile/saved"
)

// Snapshots gives the inodes in snapshots numbers of their own. The leader names such an inode by a
// pair of numbers, but caches, open files and kernels need a single one. Every call is translated
// on its way (translate.go), so the rest of the client sees only the client's numbers.
//
// Such a number consists of snapshotBit, a slot and the low 32 bits of the live number. The slot
// stands for everything else. Slots are never reused, so an old number can only become stale.
// Programs get a shorter form of it (ShortNumber).
type Snapshots struct {
	boot *boottime.Clock
	used atomic.Bool // a number has been given out

	mu        sync.Mutex
	slots     map[uint32]*slot  // guarded by mu: by the remainder of their numbers modulo shortSlots
	byView    map[view]*slot    // guarded by mu
	made      uint32            // guarded by mu: the number of the latest slot
	doubtedAt *boottime.Instant // guarded by mu: the latest call of Doubt, or nil
	table     *statefile.Table  // guarded by mu: has a record for each slot; nil without a state file
	counters  statefile.Record  // guarded by mu
}

// view is what the inodes of one slot have in common.
type view struct {
	snapshot uint64 // as on the wire
	// entry is the live directory through whose .snapshot a kernel has come, or 0. A directory in a
	// snapshot has several paths, such as a/.snapshot/s/b and a/b/.snapshot/s. A kernel allows a
	// directory only one, so each path must lead to another number.
	entry dfs.InodeID
	high  uint32 // the upper half of the live number
}

type slot struct {
	view
	number    uint32
	usedAt    uint32            // the value of made at its latest use
	confirmed *boottime.Instant // the snapshot existed after this time; nil if that is unknown
	name      string            // of the snapshot at the latest lookup; empty before the first
	record    statefile.Record
}

const (
	snapshotBit = 1 << 62
	lastSlot    = 1<<30 - 1
	// slotsKept is how many newer slots must be made before an unused one is forgotten.
	slotsKept = 1 << 16
	// shortSlots is how many slots ShortNumber tells apart.
	shortSlots = 1 << 20
	// slotStride is 2^32 divided by the golden ratio, so its multiples lie far apart modulo 2^32.
	slotStride = 0x9e3779b9
)

// ShortNumber returns a number below 2^53 for an inode, which JavaScript can hold. A live inode
// keeps its own, which is below dfs.InodeLimit. Inodes in snapshots get different ones above that,
// because no two slots that the client remembers are equal modulo shortSlots.
//
// cpio keeps only the low bits, and takes files in which they are equal for hard links. Each slot
// therefore shifts the low 32 bits by an offset of its own.
func ShortNumber(inode dfs.InodeID) dfs.InodeID {
	if !InSnapshot(inode) {
		return inode
	}
	slot := inode >> 32 % shortSlots
	low := uint32(inode) + uint32(slot+1)*slotStride // The live tree has the offset 0.
	return dfs.InodeLimit | slot<<32 | dfs.InodeID(low)
}

// InSnapshot reports whether a number is that of a .snapshot directory or of an inode in one.
func InSnapshot(inode dfs.InodeID) bool { return inode>>62 == snapshotBit>>62 }

// newSnapshots starts the slots at random, so that a number from another client, as in a file
// handle from an earlier mount, is stale instead of leading into another snapshot.
func newSnapshots(boot *boottime.Clock) *Snapshots {
	return &Snapshots{boot: boot, made: rand.Uint32N(lastSlot / 2), slots: map[uint32]*slot{}, byView: map[view]*slot{}}
}

// number returns the client's number for an inode that the leader has named.
func (s *Snapshots) number(inode, snapshot uint64, entry dfs.InodeID) uint64 {
	if snapshot == 0 {
		return inode
	}
	if snapshot == dfs.SnapshotList {
		entry = 0
	}
	v := view{snapshot, entry, uint32(inode >> 32)}
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.byView[v]
	if found == nil {
		found = s.addLocked(v)
	}
	found.usedAt = s.made
	return snapshotBit | uint64(found.number)<<32 | inode&math.MaxUint32
}

// addLocked makes a slot. When the numbers have run out, it returns slot 0, which is always stale.
func (s *Snapshots) addLocked(v view) *slot {
	s.used.Store(true)
	for s.made < lastSlot {
		if s.made++; s.made%slotsKept == 0 {
			for _, k := range s.slots {
				if s.made-k.usedAt > slotsKept {
					s.forgetLocked(k)
				}
			}
		}
		if s.slots[s.made%shortSlots] == nil {
			k := &slot{view: v, number: s.made}
			s.slots[k.number%shortSlots], s.byView[v] = k, k
			s.saveLocked(k)
			return k
		}
	}
	return &slot{}
}

func (s *Snapshots) forgetLocked(k *slot) {
	delete(s.slots, k.number%shortSlots)
	delete(s.byView, k.view)
	s.table.Remove(k.record)
}

// saveLocked records a slot. The counter comes first, so that no successor reuses the number.
func (s *Snapshots) saveLocked(k *slot) {
	s.counters.Set(saved.LatestSlot, uint64(s.made))
	k.record = s.table.Add(uint64(k.number), k.snapshot, uint64(k.entry), uint64(k.high))
}

// Restore records the slots in a state file from now on. If an earlier process has made slots,
// they replace those of this client, whose numbers become stale.
func (s *Snapshots) Restore(state *statefile.File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table, s.counters = state.Table(statefile.Slots), state.Table(statefile.Counters).Single()
	made := uint32(s.counters.Get(saved.LatestSlot))
	if made == 0 {
		for _, k := range s.slots {
			s.saveLocked(k)
		}
		return
	}
	s.used.Store(true)
	s.made, s.slots, s.byView = made, map[uint32]*slot{}, map[view]*slot{}
	for _, r := range s.table.Records() {
		k := &slot{view: view{r.Get(0), dfs.InodeID(r.Get(1)), uint32(r.Get(2))}, number: uint32(r.Key()), usedAt: made, record: r}
		if other := s.slots[k.number%shortSlots]; other != nil { // release 0.8.0 did not prevent that
			s.forgetLocked(other)
		}
		s.slots[k.number%shortSlots], s.byView[k.view] = k, k
	}
}

// slotLocked returns the slot of an inode in a snapshot, or nil if it has been forgotten.
func (s *Snapshots) slotLocked(inode dfs.InodeID) *slot {
	number := uint32(inode>>32) & lastSlot
	k := s.slots[number%shortSlots]
	if k == nil || k.number != number {
		return nil
	}
	k.usedAt = s.made
	return k
}

// origin undoes number. For a live inode, the view is zero.
func (s *Snapshots) origin(inode dfs.InodeID) (live uint64, v view, err error) {
	if !InSnapshot(inode) {
		return uint64(inode), view{}, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.slotLocked(inode)
	if k == nil {
		return uint64(inode), view{}, dfserr.Errorf(dfserr.ErrStaleInode, "inode %d is in no snapshot that this client remembers", inode)
	}
	return uint64(k.high)<<32 | uint64(inode)&math.MaxUint32, k.view, nil
}

// Live returns the number that an inode has in the live tree, or its own if that is unknown.
func (s *Snapshots) Live(inode dfs.InodeID) dfs.InodeID {
	live, _, _ := s.origin(inode)
	return dfs.InodeID(live)
}

// IsList reports whether an inode is a .snapshot directory.
func (s *Snapshots) IsList(inode dfs.InodeID) bool {
	_, v, _ := s.origin(inode)
	return v.snapshot == dfs.SnapshotList
}

// NoteName records the name under which a lookup has found the root of a snapshot. It reports
// whether the previous lookup had another one.
func (s *Snapshots) NoteName(root dfs.InodeID, name string) (renamed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.slotLocked(root)
	if k == nil {
		return false
	}
	renamed = k.name != "" && k.name != name
	k.name = name
	return renamed
}

type entryKey struct{}

// Enter returns the context for a kernel's lookup or listing in dir. If that is a .snapshot
// directory, the inodes below it get numbers that no other path leads to.
func (s *Snapshots) Enter(ctx context.Context, dir dfs.InodeID) context.Context {
	if !s.IsList(dir) {
		return ctx
	}
	return context.WithValue(ctx, entryKey{}, s.Live(dir))
}

// confirm records that an inode's snapshot existed after asked, or with nil that it may be gone.
func (s *Snapshots) confirm(inode dfs.InodeID, asked *boottime.Instant) {
	if !InSnapshot(inode) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.slotLocked(inode); k != nil {
		k.confirmed = asked
	}
}

// Unconfirmed reports whether an inode is in a snapshot that may have been deleted. A snapshot
// never changes, so the next reply about any of its inodes makes all cached ones valid again.
func (s *Snapshots) Unconfirmed(inode dfs.InodeID) bool {
	if !InSnapshot(inode) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.slotLocked(inode)
	return k == nil || k.confirmed == nil || !s.recentLocked(*k.confirmed)
}

// Recent reports whether the client may still rely on what the leader has said about snapshots, in
// reply to a request that was sent at asked.
func (s *Snapshots) Recent(asked boottime.Instant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.recentLocked(asked)
}

func (s *Snapshots) recentLocked(asked boottime.Instant) bool {
	return s.boot.Since(asked) < dfs.SnapshotTrust && (s.doubtedAt == nil || s.doubtedAt.Before(asked))
}

// Doubt ends the trust in all earlier replies, because snapshots are being taken, renamed or
// deleted.
func (s *Snapshots) Doubt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doubtedAt = new(s.boot.Now())
}

// Used reports whether the client has ever entered a .snapshot directory.
func (s *Snapshots) Used() bool { return s.used.Load() }
