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

// calm is for how long others must have left a directory alone until the kernel keeps names in it.
// To have one forgotten takes the directory's lock. Two mounts whose programs hold that, each for a
// change of a name that the other keeps, would wait until the names are over.
const calm = time.Second

// place is a name in a directory, as the kernel knows it.
type place struct {
	parent fuse.NodeID
	name   string
}

// names knows which names of directories the kernel may use without asking, and makes it forget
// them (docs/adr/0052-names-in-the-kernel.md). With holding it implements client.NameHolder.
type names struct {
	notify func(place) error
	boot   *boottime.Clock
	unable atomic.Bool               // a notification has failed: no more names are given
	last   atomic.Pointer[givenName] // nil: none yet

	mu   sync.Mutex
	dirs map[dfs.InodeID]*givenName // guarded by mu: those that the kernel refers to
	at   map[place]dfs.InodeID      // guarded by mu: the same
}

// givenName is the last time that the kernel was given a directory's name. It never changes.
type givenName struct {
	place
	at     time.Time // by the kernel's clock, which stands still while the machine is suspended
	atBoot boottime.Instant
	first  bool // with the kernel's only reference: its thread holds the lock until it has taken it
}

func newNames(notify func(place) error, boot *boottime.Clock) *names {
	return &names{notify: notify, boot: boot, dirs: map[dfs.InodeID]*givenName{}, at: map[place]dfs.InodeID{}}
}

// give notes that the kernel is about to be given a name, if may allows it. A recall that comes
// after may has looked finds the note.
func (n *names) give(p place, dir dfs.InodeID, first bool, may func() bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.unable.Load() || !may() {
		return false
	}
	given := &givenName{p, time.Now(), n.boot.Now(), first}
	n.setLocked(dir, given)
	n.last.Store(given)
	return true
}

// setLocked notes a directory's name; nil: the kernel has none.
func (n *names) setLocked(dir dfs.InodeID, given *givenName) {
	if old := n.dirs[dir]; old != nil && n.at[old.place] == dir {
		delete(n.at, old.place)
	}
	if delete(n.dirs, dir); given != nil {
		n.dirs[dir], n.at[given.place] = given, dir
	}
}

// moved notes a rename through this mount, or an exchange, before it is answered: the kernel takes
// the validity along.
func (n *names) moved(from, to place, exchange bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	move := func(dir dfs.InodeID, to place) {
		if dir != 0 {
			given := *n.dirs[dir]
			given.place = to
			n.setLocked(dir, &given)
		}
	}
	other := n.at[to]
	move(n.at[from], to)
	if exchange {
		move(other, from)
	}
}

// gone notes that the kernel does not refer to an inode any more, unless it does again.
func (n *names) gone(inode dfs.InodeID, unless func() bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.dirs[inode] != nil && !unless() {
		n.setLocked(inode, nil)
	}
}

// Named implements client.NameHolder.
func (n *names) Named(dirs ...dfs.InodeID) (named []dfs.InodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	add := func(dir dfs.InodeID) {
		if given := n.dirs[dir]; given != nil && time.Since(given.at) < dfs.NameKept {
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
func (n *names) ForgetName(dir dfs.InodeID) {
	var notified *givenName
	for {
		n.mu.Lock()
		given := n.dirs[dir]
		if given == notified {
			n.setLocked(dir, nil)
		}
		n.mu.Unlock()
		if given == nil || notified != nil && given.place == notified.place {
			return // else a rename here had the lock first
		}
		if !given.first {
			// The thread that has asked may not have taken the answer yet. Should another look the
			// name up in between, the kernel uses the same dentry again, and that gets the
			// validity.
			<-time.After(settling - time.Since(given.at))
		}
		if n.notify(given.place) != nil {
			n.unable.Store(true)
			return
		}
		notified = given
	}
}

// doubt has a name forgotten that may be about to change, or have changed, without a question.
func (n *names) doubt(p place) {
	n.mu.Lock()
	dir, ok := n.at[p]
	n.mu.Unlock()
	if ok {
		n.ForgetName(dir)
	}
}

// suspendMatters is a suspension that is half as long as the master waits beyond a client's trust.
const suspendMatters = (dfs.CacheWait - dfs.CacheTrust) / 2

// outlast returns when the names are over that were given before the machine was suspended. The
// master has taken them for over while their time stood still. The kernel uses none without the
// attributes of its directory, and those are not told meanwhile.
func (n *names) outlast() {
	last := n.last.Load()
	if last == nil {
		return
	}
	age := time.Since(last.at)
	if left := dfs.NameValid + shortValidity - age; left > 0 && n.boot.Since(last.atBoot)-age > suspendMatters {
		<-time.After(left)
	}
}

// nameValidity returns for how long the kernel may use a name that is about to be sent with these
// attributes.
func (s *Server) nameValidity(p place, a *Attr, first bool) time.Duration {
	parent := s.inodeOf(p.parent)
	if s.attrValid == 0 && a.Mode&syscall.S_IFMT != syscall.S_IFDIR || s.unseenACL(parent) {
		return 0
	}
	if s.attrValid > 0 {
		return s.attrValid
	}
	if s.holding.leasedFor(parent, s.backend.Lease(parent), calm) && s.names.give(p, a.Inode, first, func() bool { return s.backend.MayKeepName(parent, p.name, a.Inode) }) {
		return dfs.NameValid
	}
	return 0
}

// givenUp is told of the names of a remove or rename that has failed. If that is because its
// program was killed, it may be made all the same, and the master asks only other mounts.
func (s *Server) givenUp(ctx context.Context, places ...place) {
	if ctx.Err() != nil {
		for _, p := range places {
			s.wg.Go(func() { s.names.doubt(p) })
		}
	}
}

// notifyName makes the kernel forget a name.
func (s *Server) notifyName(p place) error {
	err := s.notifier.forget(p)
	if err != nil && !errors.Is(err, dfserr.ErrClosed) {
		s.log.Warn("the kernel cannot be made to forget names, and is given none to keep from now on: paths take longer", "error", err)
	}
	return err
}
