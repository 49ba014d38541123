package fusefs

import (
	"sync"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/internal/dfs"
)

// A directory has one dentry in the kernel, which outlives the validity of its name. When a LOOKUP
// finds the directory under another parent, because another mount has moved it, the kernel has to
// move that dentry. It fails with ESTALE if any rename between two directories is under way
// (__d_unalias in fs/dcache.c). The mount avoids that in two ways
// (docs/adr/0052-names-in-the-kernel.md):
//
//   - A thread that is itself in rename(2) gets a stand-in: a new node id for the same inode, of
//     which the kernel has no dentry. The next LOOKUP by another call replaces it.
//   - For any other thread the mount invalidates the old dentry before it replies.

// dentries records the location at which the kernel last saw each directory. The record is only a
// hint: a wrong one costs an invalidation, or leaves the move to the kernel.
type dentries struct {
	mu        sync.Mutex
	locations map[dfs.InodeID]location // guarded by mu: of the directories that the kernel references
	hashed    map[location]dfs.InodeID // guarded by mu: those that the kernel can still find by name
	dropping  map[dfs.InodeID]int      // guarded by mu: invalidations in progress, during which the old location stays recorded
	standIns  map[fuse.NodeID]*standIn // guarded by mu: until the kernel forgets them
	standInAt map[location]*standIn    // guarded by mu: those that the next LOOKUP of a rename may get again
	made      fuse.NodeID              // guarded by mu: number of stand-ins created
}

// standIn is a second node of a directory.
type standIn struct {
	node    fuse.NodeID
	dir     dfs.InodeID
	at      location // where the kernel got it
	lookups uint64
}

// firstStandIn is above the cluster's inode numbers and below those of the virtual directory.
const firstStandIn fuse.NodeID = 1 << 63

func newDentries() *dentries {
	return &dentries{
		locations: map[dfs.InodeID]location{}, hashed: map[location]dfs.InodeID{}, dropping: map[dfs.InodeID]int{},
		standIns: map[fuse.NodeID]*standIn{}, standInAt: map[location]*standIn{},
	}
}

// found records an entry that the mount is about to send to the kernel.
func (d *dentries) found(p location, a *Attr) {
	if a.Mode&syscall.S_IFMT == syscall.S_IFDIR {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.dropping[a.Inode] == 0 {
			d.setLocked(a.Inode, p)
		}
	}
}

func (d *dentries) setLocked(dir dfs.InodeID, p location) {
	d.unhashLocked(dir, d.locations[dir])
	d.locations[dir], d.hashed[p] = p, dir
}

func (d *dentries) unhashLocked(dir dfs.InodeID, p location) {
	if d.hashed[p] == dir {
		delete(d.hashed, p)
	}
}

// beginDrop returns the name by which the kernel finds a directory, and a function to call once
// that name is invalidated. The function is nil if there is no such name. The kernel keeps an
// unhashed dentry while a program uses it.
func (d *dentries) beginDrop(dir dfs.InodeID) (old location, end func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if old = d.locations[dir]; d.hashed[old] != dir {
		return old, nil
	}
	d.dropping[dir]++
	return old, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.unhashLocked(dir, old)
		if d.dropping[dir]--; d.dropping[dir] == 0 {
			delete(d.dropping, dir)
		}
	}
}

// renamed records a rename or exchange through this mount.
func (d *dentries) renamed(from, to location, exchange bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	moved, other := d.hashed[from], d.hashed[to]
	delete(d.hashed, to)
	delete(d.standInAt, from)
	delete(d.standInAt, to)
	if moved != 0 {
		d.setLocked(moved, to)
	}
	if exchange && other != 0 {
		d.setLocked(other, from)
	}
}

// gone records that the kernel has dropped an inode, unless it has a new reference by now.
func (d *dentries) gone(inode dfs.InodeID, unless func() bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p, ok := d.locations[inode]; ok && !unless() {
		d.unhashLocked(inode, p)
		delete(d.locations, inode)
	}
}

// elsewhere reports whether a LOOKUP finds a directory whose dentry has another parent.
func (d *dentries) elsewhere(r *fuse.LookupRequest, a *Attr) bool {
	if a.Mode&syscall.S_IFMT != syscall.S_IFDIR {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	old, ok := d.locations[a.Inode]
	return ok && old.parent != r.Node
}

// refStandIn returns a stand-in that is about to replace what the kernel has at p. Both paths of
// a rename must get the same one, or the kernel would take them for different directories.
func (d *dentries) refStandIn(p location, dir dfs.InodeID) fuse.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	in := d.standInAt[p]
	if in == nil || in.dir != dir {
		in = &standIn{node: firstStandIn + d.made, dir: dir, at: p}
		d.made++
		d.standIns[in.node], d.standInAt[p] = in, in
	}
	in.lookups++
	delete(d.hashed, p)
	return in.node
}

// unrefStandIn drops n references, and reports whether the node is a stand-in.
func (d *dentries) unrefStandIn(node fuse.NodeID, n uint64) bool {
	if node < firstStandIn {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	in := d.standIns[node]
	if in == nil {
		return false
	}
	if in.lookups -= min(n, in.lookups); in.lookups == 0 {
		if delete(d.standIns, node); d.standInAt[in.at] == in {
			delete(d.standInAt, in.at)
		}
	}
	return true
}

// standsFor returns the directory of a stand-in; ok is false for every other node.
func (d *dentries) standsFor(node fuse.NodeID) (dir dfs.InodeID, ok bool) {
	if node < firstStandIn {
		return 0, false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if in := d.standIns[node]; in != nil {
		return in.dir, true
	}
	return 0, false
}

// forgetNode drops n of the kernel's references to a node.
func (s *Server) forgetNode(node fuse.NodeID, n uint64) {
	if !s.dentries.unrefStandIn(node, n) {
		s.attrs.unref(s.inodeOf(node), n)
	}
}

// invalidationTimeout bounds the wait for the old parent's lock. The thread of the LOOKUP holds the
// new parent's lock, and a rename between the two directories may hold the old one and wait for the
// new. After the timeout the kernel retries the call if it cannot move the dentry.
const invalidationTimeout = 250 * time.Millisecond

// sendMovedDir replies to a LOOKUP that finds a directory whose dentry has another parent.
func (s *Server) sendMovedDir(r *fuse.LookupRequest, a *Attr) {
	if renames, known := s.processes.renames(r.Pid); renames && known {
		s.sendStandIn(r, a)
		return
	}
	if old, end := s.dentries.beginDrop(a.Inode); end != nil {
		done := make(chan struct{})
		s.wg.Go(func() {
			defer close(done)
			defer end()
			_ = s.notifyName(old) // it logs a failure, and the kernel then tries to move the dentry
		})
		select {
		case <-done:
		case <-time.After(invalidationTimeout):
		}
	}
	s.sendFound(r, a)
}

// sendStandIn replies without validity, so the kernel keeps nothing that would need invalidating.
func (s *Server) sendStandIn(r *fuse.LookupRequest, a *Attr) {
	s.moved.absent(r)
	s.show.apply(a)
	node, out := s.dentries.refStandIn(location{r.Node, r.Name}, a.Inode), newReply(entrySize)
	out.entryAs(node, a, 0, 0, blksize)
	if !s.send(&r.Header, out) {
		s.forgetNode(node, 1)
	}
}

// renamedBelowStandIn handles the names of a completed rename. If a parent was a stand-in, the
// kernel has not updated the name that it may cache below the real node.
func (s *Server) renamedBelowStandIn(locations ...location) {
	for _, p := range locations {
		if dir, ok := s.dentries.standsFor(p.parent); ok {
			s.wg.Go(func() { s.names.invalidateAt(location{fuse.NodeID(dir), p.name}) })
		}
	}
}
