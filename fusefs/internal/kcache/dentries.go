package kcache

import (
	"sync"
	"syscall"

	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// Dentries records the location at which the kernel last saw each directory. The record is only a
// hint: a wrong one costs an invalidation, or leaves the move to the kernel. fusefs/dentries.go
// explains how the mount uses it.
type Dentries struct {
	mu        sync.Mutex
	locations map[dfs.InodeID]placed   // guarded by mu: of the directories that the kernel references
	hashed    map[Location]dfs.InodeID // guarded by mu: those that the kernel can still find by name
	dropping  map[dfs.InodeID]int      // guarded by mu: invalidations in progress, during which the old location stays recorded
	standIns  map[fuse.NodeID]*standIn // guarded by mu: until the kernel forgets them
	standInAt map[Location]*standIn    // guarded by mu: those that the next LOOKUP of a rename may get again
	made      fuse.NodeID              // guarded by mu: number of stand-ins created

	savedStandIns, savedParents *statefile.Table // nil without a state file (saved.go)
}

// placed is the location of a directory. Of an inherited one, only the parent is known.
type placed struct {
	Location
	saved statefile.Record
}

// standIn is a second node of a directory.
type standIn struct {
	node    fuse.NodeID
	dir     dfs.InodeID
	at      Location // where the kernel got it
	lookups uint64
	saved   statefile.Record
}

// firstStandIn is above the cluster's inode numbers and below those of the virtual directory.
const firstStandIn fuse.NodeID = 1 << 63

// NewDentries returns an empty record.
func NewDentries() *Dentries {
	return &Dentries{
		locations: map[dfs.InodeID]placed{}, hashed: map[Location]dfs.InodeID{}, dropping: map[dfs.InodeID]int{},
		standIns: map[fuse.NodeID]*standIn{}, standInAt: map[Location]*standIn{},
	}
}

// Found records an entry that the mount is about to send to the kernel.
func (d *Dentries) Found(p Location, a *wire.Attr) {
	if a.Mode&syscall.S_IFMT == syscall.S_IFDIR {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.dropping[a.Inode] == 0 {
			d.setLocked(a.Inode, p)
		}
	}
}

func (d *Dentries) setLocked(dir dfs.InodeID, p Location) {
	old, known := d.locations[dir]
	d.unhashLocked(dir, old.Location)
	if !known {
		old.saved = d.savedParents.Add(uint64(dir), uint64(p.Parent))
	} else if old.Parent != p.Parent {
		old.saved.Set(0, uint64(p.Parent))
	}
	d.locations[dir], d.hashed[p] = placed{p, old.saved}, dir
}

func (d *Dentries) unhashLocked(dir dfs.InodeID, p Location) {
	if d.hashed[p] == dir {
		delete(d.hashed, p)
	}
}

// BeginDrop returns the name by which the kernel finds a directory, and a function to call once
// that name is invalidated. The function is nil if there is no such name. The kernel keeps an
// unhashed dentry while a program uses it.
func (d *Dentries) BeginDrop(dir dfs.InodeID) (old Location, end func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if old = d.locations[dir].Location; d.hashed[old] != dir {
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

// Renamed records a rename or exchange through this mount.
func (d *Dentries) Renamed(from, to Location, exchange bool) {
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

// Gone records that the kernel has dropped an inode, unless it has a new reference by now.
func (d *Dentries) Gone(inode dfs.InodeID, unless func() bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p, ok := d.locations[inode]; ok && !unless() {
		d.unhashLocked(inode, p.Location)
		d.savedParents.Remove(p.saved)
		delete(d.locations, inode)
	}
}

// Elsewhere reports whether a LOOKUP finds a directory whose dentry has another parent.
func (d *Dentries) Elsewhere(r *fuse.LookupRequest, a *wire.Attr) bool {
	if a.Mode&syscall.S_IFMT != syscall.S_IFDIR {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	old, ok := d.locations[a.Inode]
	return ok && old.Parent != r.Node
}

// RefStandIn returns a stand-in that is about to replace what the kernel has at p. Both paths of
// a rename must get the same one, or the kernel would take them for different directories.
func (d *Dentries) RefStandIn(p Location, dir dfs.InodeID) fuse.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	in := d.standInAt[p]
	if in == nil || in.dir != dir {
		in = &standIn{node: firstStandIn + d.made, dir: dir, at: p}
		in.saved = d.savedStandIns.Add(uint64(in.node), 0, uint64(dir))
		d.made++
		d.standIns[in.node], d.standInAt[p] = in, in
	}
	in.lookups++
	in.saved.Set(0, in.lookups)
	delete(d.hashed, p)
	return in.node
}

// UnrefStandIn drops n references, and reports whether the node is a stand-in.
func (d *Dentries) UnrefStandIn(node fuse.NodeID, n uint64) bool {
	if node < firstStandIn {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	in := d.standIns[node]
	if in == nil {
		return false
	}
	in.lookups -= min(n, in.lookups)
	if in.saved.Set(0, in.lookups); in.lookups == 0 {
		d.savedStandIns.Remove(in.saved)
		if delete(d.standIns, node); d.standInAt[in.at] == in {
			delete(d.standInAt, in.at)
		}
	}
	return true
}

// StandsFor returns the directory of a stand-in; ok is false for every other node.
func (d *Dentries) StandsFor(node fuse.NodeID) (dir dfs.InodeID, ok bool) {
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
