package kcache

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// ShortValidity is how long the kernel may cache attributes that are under a cache lease. It
// expires well before the master stops waiting for a mount whose trust period has ended. Yet it
// saves nearly all of the GETATTRs that the kernel sends before each read and each step of a path
// walk.
const ShortValidity = 20 * time.Millisecond

// minLeaseAge is how long a cached inode must have been under the same lease, with the kernel
// getting its attributes without validity, before the mount grants any. So a reply that the kernel
// discards because an invalidation overtook it is never the one that carries new permissions or
// makes it drop pages.
const minLeaseAge = 100 * time.Millisecond

// validityHorizon is the age at which ForgetAll considers a reply's validity expired. The validity
// starts only when the requesting thread runs again, so this is far above ShortValidity. It exceeds
// the scheduling delay that the margin after the trust period already allows for.
const validityHorizon = 2 * (dfs.CacheWait - dfs.CacheTrust)

// AttrTracker records which inodes the kernel has cached, and invalidates their attributes.
// Attributes that were sent with validity must be invalidated before any program can learn of a
// change: before the client confirms a recall to the master, and before the mount replies to a
// change of its own (docs/design/caching.md).
//
// It sends FUSE_NOTIFY_INVAL_INODE for the attributes only, which takes no directory lock and also
// voids replies in flight. The exception is an inode that the kernel has not instantiated yet,
// because the thread that looked it up has not run since the reply. invalidate then waits until the
// kernel has the inode or has sent FORGET for it.
type AttrTracker struct {
	root   dfs.InodeID                          // 0 until SetRoot
	notify func(inode dfs.InodeID) error        // returns fuse.ErrNotCached if the kernel lacks the inode
	onRef  func(inode dfs.InodeID, refers bool) // called for the kernel's first reference to an inode, and after its last
	done   chan struct{}                        // closed when serving has ended
	shards [attrShards]attrShard

	savedInodes, savedRemoved *statefile.Table // nil without a state file (saved.go)

	epoch time.Time     // origin of instants
	count atomic.Int64  // inodes that the kernel references
	added atomic.Uint64 // grows with count, and never decreases
}

const attrShards = 32

type attrShard struct {
	mu        sync.Mutex
	inodes    map[dfs.InodeID]trackedInode // guarded by mu: the inodes that the kernel references, and the root
	grantedAt instant                      // guarded by mu: the latest grantedAt of these inodes
}

// instant is a time since AttrTracker.epoch, at a third of the size of a time.Time. 0 is long ago.
type instant = time.Duration

func (t *AttrTracker) now() instant { return time.Since(t.epoch) }

// trackedInode is the kernel's state for one inode. There may be millions, so it is kept small.
type trackedInode struct {
	lookups   uint64      // references that the kernel holds
	lease     uint64      // the lease under which its attributes were last sent
	since     instant     // when they were first sent under that lease
	grantedAt instant     // when they were last sent with validity, unique per grant; 0 after an invalidation
	usedAt    uint64      // AttrTracker.added at the last lookup
	removed   *removedDir // set for a directory that this mount has removed

	saved      statefile.Record
	inherited  bool // an earlier process has counted some of the lookups, and may have counted too many
	rootsFirst bool // it is the root, which no LOOKUP brings, and lease is its first
}

// removedDir is what remains of a removed directory.
type removedDir struct {
	attr  wire.Attr
	saved statefile.Record
}

// NewAttrTracker returns a tracker that invalidates attributes through notify. It calls refers for
// the kernel's first reference to an inode, and after its last. root is 0 if it is not known yet.
func NewAttrTracker(root dfs.InodeID, notify func(dfs.InodeID) error, refers func(dfs.InodeID, bool)) *AttrTracker {
	h := &AttrTracker{root: root, notify: notify, onRef: refers, done: make(chan struct{}), epoch: time.Now().Add(-time.Hour)}
	for i := range h.shards {
		h.shards[i].inodes = map[dfs.InodeID]trackedInode{}
	}
	return h
}

// SetRoot sets the root directory. It must precede the first request.
func (t *AttrTracker) SetRoot(root dfs.InodeID) { t.root = root }

// Count returns the number of inodes that the kernel references.
func (t *AttrTracker) Count() int64 { return t.count.Load() }

// Close records that serving has ended. It ends waiting invalidations and Evictor.Run.
func (t *AttrTracker) Close() { close(t.done) }

// Done returns a channel that Close closes.
func (t *AttrTracker) Done() <-chan struct{} { return t.done }

func (t *AttrTracker) shard(inode dfs.InodeID) *attrShard { return &t.shards[inode%attrShards] }

// Ref counts a reference that the mount is about to give to the kernel. It reports whether it is
// the only one, in which case the kernel has nothing cached for the inode.
func (t *AttrTracker) Ref(inode dfs.InodeID) (first bool) {
	s := t.shard(inode)
	s.mu.Lock()
	e := s.inodes[inode]
	if e.lookups++; e.lookups == 1 && inode != t.root {
		t.count.Add(1)
		t.added.Add(1)
		e.saved = t.savedInodes.Add(uint64(inode), 1)
	} else {
		e.saved.Set(0, e.lookups)
	}
	e.usedAt = t.added.Load()
	s.inodes[inode] = e
	s.mu.Unlock()
	if e.lookups == 1 {
		t.onRef(inode, true)
	}
	return e.lookups == 1
}

// Unref drops n references.
func (t *AttrTracker) Unref(inode dfs.InodeID, n uint64) {
	s := t.shard(inode)
	s.mu.Lock()
	e, ok := s.inodes[inode]
	last := ok && inode != t.root && e.lookups <= n // the kernel always references the root
	switch {
	case last:
		delete(s.inodes, inode)
		t.count.Add(-1)
		if e.removed != nil {
			t.savedRemoved.Remove(e.removed.saved)
		}
		t.savedInodes.Remove(e.saved)
	case ok && inode != t.root:
		e.lookups -= n
		e.saved.Set(0, e.lookups)
		s.inodes[inode] = e
	}
	s.mu.Unlock()
	if last {
		t.onRef(inode, false)
	}
}

// Grant records that the mount is about to send attributes that are under a lease, and reports
// whether they may have validity. The caller must then check that they are still current. If they
// are, any invalidation comes later and finds the record. first means that they come with the
// kernel's only reference.
func (t *AttrTracker) Grant(inode dfs.InodeID, lease uint64, first bool) bool {
	s := t.shard(inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.inodes[inode]
	now := t.now()
	switch {
	case !ok && inode != t.root:
		return false
	case first:
		e.lease, e.since = lease, 0
	case e.lease != lease:
		e.lease, e.since, e.rootsFirst = lease, now, inode == t.root && !ok
		s.inodes[inode] = e
		return false
	case now-e.since < minLeaseAge:
		return false
	}
	s.grantedAt = max(now, s.grantedAt+1)
	e.grantedAt = s.grantedAt
	s.inodes[inode] = e
	return true
}

// LeasedFor reports whether the kernel has had an inode's attributes under this lease for at least
// d, or never under another.
func (t *AttrTracker) LeasedFor(inode dfs.InodeID, lease uint64, d time.Duration) bool {
	s := t.shard(inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.inodes[inode]
	return lease != 0 && e.lease == lease && (e.rootsFirst || t.now()-e.since >= d)
}

// Referenced reports whether the kernel references an inode.
func (t *AttrTracker) Referenced(inode dfs.InodeID) bool {
	s := t.shard(inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inodes[inode].lookups > 0
}

// Created records the lease of an inode in a reply that the kernel applies regardless of
// invalidations, such as that to CREATE or MKDIR. The next reply under the same lease may have
// validity at once, because there is no change by another client that the kernel must see first.
func (t *AttrTracker) Created(inode dfs.InodeID, lease uint64) {
	s := t.shard(inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := s.inodes[inode]; ok {
		e.lease, e.since = lease, 0
		s.inodes[inode] = e
	}
}

// inheritedWaits bounds the milliseconds that Invalidate waits for the FORGET of an inherited
// inode. It never comes if an earlier process has counted a reply that it did not send.
const inheritedWaits = 1000

// Invalidate returns once the kernel no longer uses attributes of the inode that it got before the
// call. Readers must not call it, because the kernel may first need the reply to another request.
func (t *AttrTracker) Invalidate(inode dfs.InodeID) {
	s := t.shard(inode)
	for waits := 0; ; waits++ {
		s.mu.Lock()
		e := s.inodes[inode]
		s.mu.Unlock()
		if e.grantedAt == 0 {
			return
		}
		if err := t.notify(inode); !errors.Is(err, fuse.ErrNotCached) || e.lookups == 0 || e.inherited && waits >= inheritedWaits {
			// Any other error means that the mount is gone.
			s.mu.Lock()
			if now, ok := s.inodes[inode]; ok && now.grantedAt == e.grantedAt {
				now.grantedAt = 0
				s.inodes[inode] = now
			}
			s.mu.Unlock()
			return
		}
		// The inode's reference is in flight to the kernel, or its FORGET is on the way back.
		timer := time.NewTimer(time.Millisecond)
		select {
		case <-timer.C:
		case <-t.done:
			timer.Stop()
			return
		}
	}
}

// Forget implements client.Holder.
func (t *AttrTracker) Forget(inodes ...dfs.InodeID) {
	for _, inode := range inodes {
		t.Invalidate(inode)
	}
}

// ForgetAll implements client.Holder. The client cannot switch to a new leader before it returns,
// so it invalidates only the inodes whose validity may not have expired.
func (t *AttrTracker) ForgetAll() {
	horizon := t.now() - validityHorizon
	for i := range t.shards {
		s := &t.shards[i]
		var granted []dfs.InodeID
		s.mu.Lock()
		if s.grantedAt > horizon {
			for inode, e := range s.inodes {
				if e.grantedAt > horizon {
					granted = append(granted, inode)
				}
			}
		}
		s.mu.Unlock()
		t.Forget(granted...)
	}
}

// MarkRemoved keeps the attributes of a removed directory, if the kernel references it.
func (t *AttrTracker) MarkRemoved(a wire.Attr) {
	s := t.shard(a.Inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := s.inodes[a.Inode]; ok && e.removed == nil {
		a.Nlink = 0
		e.removed = &removedDir{a, t.savedRemoved.Add(uint64(a.Inode), removedValues(&a)...)}
		s.inodes[a.Inode] = e
	}
}

// RemovedAttr returns the attributes of a directory that this mount has removed.
func (t *AttrTracker) RemovedAttr(inode dfs.InodeID) (a wire.Attr, ok bool) {
	s := t.shard(inode)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.inodes[inode]; e.removed != nil {
		return e.removed.attr, true
	}
	return wire.Attr{}, false
}
