package fusefs

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// quietPeriod is how long other clients must have left a directory unchanged before the kernel may
// cache names in it. Invalidating a name takes the directory's lock. If programs on two mounts each
// hold that lock to change a name that the other caches, both wait until the names expire.
const quietPeriod = time.Second

// location is a name in a directory, as the kernel knows it.
type location struct {
	parent fuse.NodeID
	name   string
}

// nameTracker records which directory names the kernel may use without a LOOKUP, and invalidates
// them (docs/adr/0052-names-in-the-kernel.md). Together with attrTracker it implements
// client.NameHolder.
type nameTracker struct {
	notify   func(location) error
	boot     *boottime.Clock
	disabled atomic.Bool                 // a notification has failed, so no more names are granted
	last     atomic.Pointer[grantedName] // nil before the first grant

	mu   sync.Mutex
	dirs map[dfs.InodeID]*grantedName // guarded by mu: the directories that the kernel references
	at   map[location]dfs.InodeID     // guarded by mu: the same, by location
}

// grantedName is the latest grant of a directory's name to the kernel. It is immutable.
type grantedName struct {
	location
	at     time.Time // by the kernel's clock, which stops while the machine is suspended
	atBoot boottime.Instant
	first  bool // sent with the kernel's only reference; its thread holds the lock until it has applied the reply
}

func newNameTracker(notify func(location) error, boot *boottime.Clock) *nameTracker {
	return &nameTracker{notify: notify, boot: boot, dirs: map[dfs.InodeID]*grantedName{}, at: map[location]dfs.InodeID{}}
}

// grant records that the mount is about to let the kernel cache a name, if may allows it. A recall
// that arrives after the call of may finds the record.
func (n *nameTracker) grant(p location, dir dfs.InodeID, first bool, may func() bool) bool {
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
func (n *nameTracker) setLocked(dir dfs.InodeID, granted *grantedName) {
	if old := n.dirs[dir]; old != nil && n.at[old.location] == dir {
		delete(n.at, old.location)
	}
	if delete(n.dirs, dir); granted != nil {
		n.dirs[dir], n.at[granted.location] = granted, dir
	}
}

// moved records a rename or exchange through this mount, before the reply. The kernel carries the
// validity over to the new name.
func (n *nameTracker) moved(from, to location, exchange bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	move := func(dir dfs.InodeID, to location) {
		if dir != 0 {
			granted := *n.dirs[dir]
			granted.location = to
			n.setLocked(dir, &granted)
		}
	}
	other := n.at[to]
	move(n.at[from], to)
	if exchange {
		move(other, from)
	}
}

// gone records that the kernel has dropped an inode, unless it has a new reference by now.
func (n *nameTracker) gone(inode dfs.InodeID, unless func() bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.dirs[inode] != nil && !unless() {
		n.setLocked(inode, nil)
	}
}

// Named implements client.NameHolder.
func (n *nameTracker) Named(dirs ...dfs.InodeID) (named []dfs.InodeID) {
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
func (n *nameTracker) ForgetName(dir dfs.InodeID) {
	var notified *grantedName
	for {
		n.mu.Lock()
		granted := n.dirs[dir]
		if granted == notified {
			n.setLocked(dir, nil)
		}
		n.mu.Unlock()
		if granted == nil || notified != nil && granted.location == notified.location {
			return // otherwise a local rename got the lock first: repeat for the new name
		}
		if !granted.first {
			// The requesting thread may not have applied the reply yet. If another thread looks the
			// name up in between, the kernel reuses the dentry, which then gets the validity.
			<-time.After(minLeaseAge - time.Since(granted.at))
		}
		if n.notify(granted.location) != nil {
			n.disabled.Store(true)
			return
		}
		notified = granted
	}
}

// invalidateAt invalidates a name that may change, or may have changed, without a recall.
func (n *nameTracker) invalidateAt(p location) {
	n.mu.Lock()
	dir, ok := n.at[p]
	n.mu.Unlock()
	if ok {
		n.ForgetName(dir)
	}
}

// suspendThreshold is the shortest suspension that matters: half of the time that the master waits
// beyond a client's trust period.
const suspendThreshold = (dfs.CacheWait - dfs.CacheTrust) / 2

// waitAfterSuspend waits until the names granted before a suspension of the machine have expired.
// The master considers them expired, but the kernel's clock stood still. The kernel cannot use a
// name without its directory's attributes, and the mount withholds those meanwhile.
func (n *nameTracker) waitAfterSuspend() {
	last := n.last.Load()
	if last == nil {
		return
	}
	age := time.Since(last.at)
	if left := dfs.NameValid + shortValidity - age; left > 0 && n.boot.Since(last.atBoot)-age > suspendThreshold {
		<-time.After(left)
	}
}

// nameValidity returns how long the kernel may cache a name that is about to be sent with these
// attributes.
func (s *Server) nameValidity(p location, a *Attr, first bool) time.Duration {
	parent := s.inodeOf(p.parent)
	if s.attrValid == 0 && a.Mode&syscall.S_IFMT != syscall.S_IFDIR || s.hiddenACL(parent) {
		return 0
	}
	if s.attrValid > 0 {
		return s.attrValid
	}
	if s.attrs.leasedFor(parent, s.backend.Lease(parent), quietPeriod) &&
		s.names.grant(p, a.Inode, first, func() bool { return s.backend.MayKeepName(parent, p.name, a.Inode) }) {
		return dfs.NameValid
	}
	return 0
}

// invalidateIfAborted handles the names of a failed remove or rename. If it failed because its
// program was killed, it may still take effect, and the master recalls names only from other
// mounts.
func (s *Server) invalidateIfAborted(ctx context.Context, locations ...location) {
	if ctx.Err() != nil {
		for _, p := range locations {
			s.wg.Go(func() { s.names.invalidateAt(p) })
		}
	}
}

// notifyName invalidates a name in the kernel.
func (s *Server) notifyName(p location) error {
	err := s.notifier.forget(p)
	if err != nil && !errors.Is(err, dfserr.ErrClosed) {
		s.log.Warn("the kernel cannot be made to forget names, and is given none to keep from now on: paths take longer", "error", err)
	}
	return err
}
