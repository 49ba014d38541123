package kcache

import (
	"sync"
	"sync/atomic"
	"time"

	"bazil.org/fuse"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// Location is a name in a directory, as the kernel knows it.
type Location struct {
	Parent fuse.NodeID
	Name   string
}

// NameTracker records which directory names the kernel may use without a LOOKUP, and invalidates
// them (docs/design/caching.md). Together with AttrTracker it implements
// client.NameHolder.
type NameTracker struct {
	notify   func(Location) error
	boot     *boottime.Clock
	disabled atomic.Bool                 // a notification has failed, so no more names are granted
	last     atomic.Pointer[grantedName] // nil before the first grant

	mu   sync.Mutex
	dirs map[dfs.InodeID]*grantedName // guarded by mu: the directories that the kernel references
	at   map[Location]dfs.InodeID     // guarded by mu: the same, by location
}

// grantedName is the latest grant of a directory's name to the kernel. It is immutable.
type grantedName struct {
	Location
	at     time.Time // by the kernel's clock, which stops while the machine is suspended
	atBoot boottime.Instant
	first  bool // sent with the kernel's only reference; its thread holds the lock until it has applied the reply
}

// NewNameTracker returns a tracker that invalidates names through notify.
func NewNameTracker(notify func(Location) error, boot *boottime.Clock) *NameTracker {
	return &NameTracker{notify: notify, boot: boot, dirs: map[dfs.InodeID]*grantedName{}, at: map[Location]dfs.InodeID{}}
}

// Grant records that the mount is about to let the kernel cache a name, if may allows it. A recall
// that arrives after the call of may finds the record.
func (n *NameTracker) Grant(p Location, dir dfs.InodeID, first bool, may func() bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.disabled.Load() || !may() {
		return false
	}
	granted := &grantedName{p, time.Now(), n.boot.Now(), first}
	n.setLocked(dir, granted)
	n.last.Store(granted)
	return true
}

// setLocked records a directory's name, or removes the record if granted is nil.
func (n *NameTracker) setLocked(dir dfs.InodeID, granted *grantedName) {
	if old := n.dirs[dir]; old != nil && n.at[old.Location] == dir {
		delete(n.at, old.Location)
	}
	if delete(n.dirs, dir); granted != nil {
		n.dirs[dir], n.at[granted.Location] = granted, dir
	}
}

// Moved records a rename or exchange through this mount, before the reply. The kernel carries the
// validity over to the new name.
func (n *NameTracker) Moved(from, to Location, exchange bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	move := func(dir dfs.InodeID, to Location) {
		if dir != 0 {
			granted := *n.dirs[dir]
			granted.Location = to
			n.setLocked(dir, &granted)
		}
	}
	other := n.at[to]
	move(n.at[from], to)
	if exchange {
		move(other, from)
	}
}

// Gone records that the kernel has dropped an inode, unless it has a new reference by now.
func (n *NameTracker) Gone(inode dfs.InodeID, unless func() bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.dirs[inode] != nil && !unless() {
		n.setLocked(inode, nil)
	}
}

// Named implements client.NameHolder.
func (n *NameTracker) Named(dirs ...dfs.InodeID) (named []dfs.InodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	add := func(dir dfs.InodeID) {
		if granted := n.dirs[dir]; granted != nil && time.Since(granted.at) < dfs.NameKept {
			named = append(named, dir)
		}
	}
	for _, dir := range dirs {
		add(dir)
	}
	if len(dirs) == 0 {
		for dir := range n.dirs {
			add(dir)
		}
	}
	return named
}

// ForgetName implements client.NameHolder.
func (n *NameTracker) ForgetName(dir dfs.InodeID) {
	var notified *grantedName
	for {
		n.mu.Lock()
		granted := n.dirs[dir]
		if granted == notified {
			n.setLocked(dir, nil)
		}
		n.mu.Unlock()
		if granted == nil || notified != nil && granted.Location == notified.Location {
			return // otherwise a local rename got the lock first: repeat for the new name
		}
		if !granted.first {
			// The requesting thread may not have applied the reply yet. If another thread looks the
			// name up in between, the kernel reuses the dentry, which then gets the validity.
			<-time.After(minLeaseAge - time.Since(granted.at))
		}
		if n.notify(granted.Location) != nil {
			n.disabled.Store(true)
			return
		}
		notified = granted
	}
}

// InvalidateAt invalidates a name that may change, or may have changed, without a recall.
func (n *NameTracker) InvalidateAt(p Location) {
	n.mu.Lock()
	dir, ok := n.at[p]
	n.mu.Unlock()
	if ok {
		n.ForgetName(dir)
	}
}

// Expiry returns the time after which the kernel no longer uses any name that was granted before
// the call.
func (n *NameTracker) Expiry() time.Time {
	n.mu.Lock() // A Grant may be under way.
	defer n.mu.Unlock()
	if last := n.last.Load(); last != nil {
		return last.at.Add(NameExpiry)
	}
	return time.Time{}
}

// NameExpiry is how long after its grant the kernel may use a name. It allows for the time until
// the requesting thread runs again.
const NameExpiry = dfs.NameValid + minLeaseAge

// suspendThreshold is the shortest suspension that matters: half of the time that the master waits
// beyond a client's trust period.
const suspendThreshold = (dfs.CacheWait - dfs.CacheTrust) / 2

// WaitAfterSuspend waits until the names granted before a suspension of the machine have expired.
// The master considers them expired, but the kernel's clock stood still. The kernel cannot use a
// name without its directory's attributes, and the mount withholds those meanwhile.
func (n *NameTracker) WaitAfterSuspend() {
	last := n.last.Load()
	if last == nil {
		return
	}
	age := time.Since(last.at)
	if left := dfs.NameValid + ShortValidity - age; left > 0 && n.boot.Since(last.atBoot)-age > suspendThreshold {
		<-time.After(left)
	}
}
