package snapdiff

import (
	"cmp"
	"iter"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// diffSide is one of the two trees that a diff compares. It finds the paths of inodes in that tree.
type diffSide struct {
	schema.Records
	index  dfs.Index // the snapshot's; above all of them for the live tree
	caller permission.Caller
	top    dfs.InodeID
	// places caches the results of place, which are nil for a directory that is not in the tree.
	places      map[dfs.InodeID]*dirPlace
	subdirs     map[dfs.InodeID]map[dfs.InodeID]string // the names of the subdirectories of some directories
	subdirBytes int                                    // about how much memory those take
}

// maxPlaces is how many directories a side remembers, plus the ancestors of the last one.
const maxPlaces = 1024

// link is a name of an inode.
type link struct {
	dir  dfs.InodeID // 0 for the top of the tree
	name string
	namespace.Dentry
	implied bool // the other side lacks dir as well
}

// dirPlace is where a directory is in the tree.
type dirPlace struct {
	link
	parent     *dirPlace // nil for the top
	searchable bool      // the caller may search the directory and all above it
	listable   bool      // it may also read the directory
}

// newSide returns the tree below a directory in a snapshot, or in the live tree if index is 0.
func newSide(v schema.Records, c permission.Caller, dir dfs.InodeID, index dfs.Index) (*diffSide, error) {
	side := &diffSide{
		Records: v, index: v.Index() + 1, caller: c, top: dir,
		places: map[dfs.InodeID]*dirPlace{}, subdirs: map[dfs.InodeID]map[dfs.InodeID]string{},
	}
	root := dfs.RootInode
	if index != 0 {
		s, err := v.Snapshot(index)
		if err != nil {
			return nil, err
		}
		side.Records, side.index, root = v.Past(index), index, s.Dir()
	}
	if !side.IsWithin(dir, root) {
		return nil, cmp.Or(side.Err(), dfserr.Errorf(dfserr.ErrNotExist, "directory %d is not in both snapshots", dir))
	}
	return side, nil
}

// peek returns an inode that has a name, or nil. It need not be in the tree.
func (s *diffSide) peek(id dfs.InodeID) *namespace.Inode {
	if n, _ := s.SharedInode(id); n != nil && n.Nlink > 0 {
		return n
	}
	return nil
}

// links yields the entries of a directory, in byte order of their names.
func (s *diffSide) links(dir dfs.InodeID) iter.Seq[link] {
	return func(yield func(link) bool) {
		_ = s.Dentries(dir, nil, func(name []byte, e namespace.Dentry) bool { // the reader keeps the error
			return yield(link{dir: dir, name: string(name), Dentry: e})
		})
	}
}

// place returns where a directory is, or nil if it is not in the tree.
func (s *diffSide) place(dir dfs.InodeID) *dirPlace {
	if _, known := s.places[dir]; !known && len(s.places) >= maxPlaces {
		clear(s.places)
	}
	return s.climb(dir)
}

// climb is place without the bound on the cache.
func (s *diffSide) climb(dir dfs.InodeID) *dirPlace {
	if p, ok := s.places[dir]; ok {
		return p
	}
	s.places[dir] = nil // this also ends the climb at the root, which is its own parent
	n := s.peek(dir)
	if n == nil {
		return nil
	}
	p := &dirPlace{link: link{Dentry: namespace.Dentry{Inode: dir, Type: namespace.TypeDir}}, searchable: true}
	if dir != s.top {
		parent := s.climb(n.Parent)
		if parent == nil {
			return nil
		}
		p.dir, p.parent, p.searchable = n.Parent, parent, parent.searchable
	}
	p.searchable = p.searchable && namespace.Check(s.caller, dir, n, permission.Exec) == nil
	p.listable = p.searchable && namespace.Check(s.caller, dir, n, permission.Read) == nil
	s.places[dir] = p
	return p
}

// path returns the path of a name in a directory of the tree.
func (s *diffSide) path(dir *dirPlace, l *link) string {
	if l.name == "" {
		l.name = s.nameOfDir(l.dir, l.Inode)
	}
	if l.dir == s.top {
		return l.name
	}
	return s.path(dir.parent, &dir.link) + "/" + l.name
}

// nameOfDir returns a directory's name in its parent. It lists the parent only if the directory has
// another name now.
func (s *diffSide) nameOfDir(parent, dir dfs.InodeID) string {
	now := schema.Record[*dfsv1.DirectoryName](s.Load, schema.AppendDirNameKey(nil, dir)).GetName()
	if d, _, _ := s.Dentry(parent, now); d.Inode == dir {
		return string(now)
	}
	if s.subdirs[parent] == nil {
		s.subdirs[parent] = map[dfs.InodeID]string{}
		_ = s.Dentries(parent, nil, func(name []byte, d namespace.Dentry) bool {
			if d.Type == namespace.TypeDir {
				s.subdirs[parent][d.Inode] = string(name)
				s.subdirBytes += 48 + len(name)
			}
			return true
		})
	}
	return s.subdirs[parent][dir]
}

// nameSearch finds the names that files have on a side. Snapshots do not keep the p/ keys, so it
// first lists each file's home and the directories in which the file has names now. It lists the
// whole tree only if some names are elsewhere.
type nameSearch struct {
	side          *diffSide
	live          schema.Records
	files, likely idSet
	missing       int64 // how many names have not been found yet
}

// add adds a file, as it is on the side. It must be called only once for each.
func (s *nameSearch) add(id dfs.InodeID, n *namespace.Inode) {
	if n.Nlink == 1 && n.Home != 0 && s.side.place(n.Home) == nil {
		return
	}
	s.files.add(id)
	s.likely.add(n.Home)
	s.missing += int64(n.Nlink)
	if n.Nlink == 1 {
		return
	}
	if now := schema.Record[*namespace.Inode](s.live.Load, schema.AppendInodeKey(nil, id)); now != nil {
		dirs, _ := s.live.DirsWithNames(id, now, dfs.LinkMax)
		for _, dir := range dirs {
			s.likely.add(dir)
		}
	}
}

// run calls found once for each name in the tree, as long as goesOn returns true.
func (s *nameSearch) run(goesOn func() bool, found func(link)) {
	s.files.sort()
	s.likely.sort()
	for _, dir := range s.likely {
		for l := range s.side.links(dir) {
			if !goesOn() {
				return
			}
			if !s.files.has(l.Inode) {
				continue
			}
			if s.missing--; s.side.place(dir) != nil {
				found(l)
			}
		}
	}
	for todo := []dfs.InodeID{s.side.top}; s.missing != 0 && len(todo) > 0; {
		dir := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		for l := range s.side.links(dir) {
			switch {
			case !goesOn():
				return
			case l.Type == namespace.TypeDir:
				todo = append(todo, l.Inode)
			case s.files.has(l.Inode) && !s.likely.has(dir):
				found(l)
			}
		}
	}
}

// countChunks returns how many chunks a file has, which a write into a hole raises.
func (s *diffSide) countChunks(id dfs.InodeID) (n int) {
	_ = s.FileChunks(id, 0, func(int64, dfs.ChunkID) bool { n++; return true })
	return n
}
