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

// quietPeriod is for how long others must have left a directory alone until the kernel keeps names in it.
// To have one forgotten takes the directory's lock. Two mounts whose programs hold that, each for a
// change of a name that the other keeps, would wait until the names are over.
const quietPeriod = time.Second

// location is a name in a directory, as the kernel knows it.
type location struct {
	parent fuse.NodeID
	name   string
}

// nameTracker knows which names of directories the kernel may use without asking, and makes it forget
// them (docs/adr/0052-names-in-the-kernel.md). With holding it implements client.NameHolder.
type nameTracker struct {
	notify   func(location) error
	boot     *boottime.Clock
	disabled atomic.Bool                 // a notification has failed: no more names are given
	last     atomic.Pointer[grantedName] // nil: none yet

	mu   sync.Mutex
	dirs map[dfs.InodeID]*grantedName // guarded by mu: those that the kernel refers to
	at   map[location]dfs.InodeID     // guarded by mu: the same
}

// grantedName is the last time that the kernel was given a directory's name. It never changes.
type grantedName struct {
	location
	at     time.Time // by the kernel's clock, which stands still while the machine is suspended
	atBoot boottime.Instant
	first  bool // with the kernel's only reference: its thread holds the lock until it has taken it
}

func newNameTracker(notify func(location) error, boot *boottime.Clock) *nameTracker {
	return &nameTracker{notify: notify, boot: boot, dirs: map[dfs.InodeID]*grantedName{}, at: map[location]dfs.InodeID{}}
}

// grant notes that the kernel is about to be given a name, if may allows it. A recall that comes
// after may has looked finds the note.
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

// setLocked notes a directory's name; nil: the kernel has none.
func (n *nameTracker) setLocked(dir dfs.InodeID, granted *grantedName) {
	if old := n.dirs[dir]; old != nil && n.at[old.location] == dir {
		delete(n.at, old.location)
	}
	if delete(n.dirs, dir); granted != nil {
		n.dirs[dir], n.at[granted.location] = granted, dir
	}
}

// moved notes a rename through this mount, or an exchange, before it is answered: the kernel takes
// the validity along.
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

// gone notes that the kernel does not refer to an inode any more, unless it does again.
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
			return // else a rename here had the lock first
		}
		if !granted.first {
			// The thread that has asked may not have taken the answer yet. Should another look the
			// name up in between, the kernel uses the same dentry again, and that gets the
			// validity.
			<-time.After(minLeaseAge - time.Since(granted.at))
		}
		if n.notify(granted.location) != nil {
			n.disabled.Store(true)
			return
		}
		notified = granted
	}
}

// invalidateAt has a name forgotten that may be about to change, or have changed, without a question.
func (n *nameTracker) invalidateAt(p location) {
	n.mu.Lock()
	dir, ok := n.at[p]
	n.mu.Unlock()
	if ok {
		n.ForgetName(dir)
	}
}

// suspendThreshold is a suspension that is half as long as the master waits beyond a client's trust.
const suspendThreshold = (dfs.CacheWait - dfs.CacheTrust) / 2

// waitAfterSuspend returns when the names are over that were given before the machine was suspended. The
// master has taken them for over while their time stood still. The kernel uses none without the
// attributes of its directory, and those are not told meanwhile.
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

// nameValidity returns for how long the kernel may use a name that is about to be sent with these
// attributes.
func (s *Server) nameValidity(p location, a *Attr, first bool) time.Duration {
	parent := s.inodeOf(p.parent)
	if s.attrValid == 0 && a.Mode&syscall.S_IFMT != syscall.S_IFDIR || s.hiddenACL(parent) {
		return 0
	}
	if s.attrValid > 0 {
		return s.attrValid
	}
	if s.attrs.leasedFor(parent, s.backend.Lease(parent), quietPeriod) && s.names.grant(p, a.Inode, first, func() bool { return s.backend.MayKeepName(parent, p.name, a.Inode) }) {
		return dfs.NameValid
	}
	return 0
}

// invalidateIfAborted is told of the names of a remove or rename that has failed. If that is because its
// program was killed, it may be made all the same, and the master asks only other mounts.
func (s *Server) invalidateIfAborted(ctx context.Context, locations ...location) {
	if ctx.Err() != nil {
		for _, p := range locations {
			s.wg.Go(func() { s.names.invalidateAt(p) })
		}
	}
}

// notifyName makes the kernel forget a name.
func (s *Server) notifyName(p location) error {
	err := s.notifier.forget(p)
	if err != nil && !errors.Is(err, dfserr.ErrClosed) {
		s.log.Warn("the kernel cannot be made to forget names, and is given none to keep from now on: paths take longer", "error", err)
	}
	return err
}
