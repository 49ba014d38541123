package fsm

import (
	"cmp"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// diffSide is one of the two trees that a diff compares. It finds the paths of inodes in that tree.
type diffSide struct {
	*reader
	index   dfs.Index // the snapshot's; above all of them for the live tree
	caller  namespace.Caller
	top     dfs.InodeID
	places  map[dfs.InodeID]*dirPlace              // nil for a directory that is not in the tree
	subdirs map[dfs.InodeID]map[dfs.InodeID]string // the names of the subdirectories of some directories
	only    map[dfs.InodeID][]link                 // the names of each inode that the other side lacks
}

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
	searchable bool // the caller may search the directory and all above it
	listable   bool // it may also read the directory
}

// diffSide returns the tree below a directory in a snapshot, or in the live tree if index is 0.
func (v *View) diffSide(c namespace.Caller, dir dfs.InodeID, index dfs.Index) (*diffSide, error) {
	side := &diffSide{
		reader: &v.reader, index: v.at + 1, caller: c, top: dir,
		places: map[dfs.InodeID]*dirPlace{}, subdirs: map[dfs.InodeID]map[dfs.InodeID]string{}, only: map[dfs.InodeID][]link{},
	}
	root := dfs.RootInode
	if index != 0 {
		s, err := v.Snapshot(index)
		if err != nil {
			return nil, err
		}
		side.reader, side.index, root = new(v.pastReader(s)), index, s.Dir()
	}
	if !side.isWithin(dir, root) {
		return nil, cmp.Or(side.err, dfserr.Errorf(dfserr.ErrNotExist, "directory %d is not in both snapshots", dir))
	}
	return side, nil
}

// peek returns an inode that has a name, or nil. It need not be in the tree.
func (s *diffSide) peek(id dfs.InodeID) *namespace.Inode {
	if n, _ := s.inode(id); n != nil && n.Nlink > 0 {
		return n
	}
	return nil
}

// place returns where a directory is, or nil if it is not in the tree.
func (s *diffSide) place(dir dfs.InodeID) *dirPlace {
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
		parent := s.place(n.Parent)
		if parent == nil {
			return nil
		}
		p.dir, p.searchable = n.Parent, parent.searchable
	}
	p.searchable = p.searchable && namespace.Check(s.caller, dir, n, namespace.Exec) == nil
	p.listable = p.searchable && namespace.Check(s.caller, dir, n, namespace.Read) == nil
	s.places[dir] = p
	return p
}

// path returns the path of a name in the tree, which is not the top's.
func (s *diffSide) path(l *link) string {
	if l.name == "" {
		l.name = s.nameOfDir(l.dir, l.Inode)
	}
	if l.dir == s.top {
		return l.name
	}
	return s.path(&s.place(l.dir).link) + "/" + l.name
}

// nameOfDir returns a directory's name in its parent. It lists the parent only if the directory has
// another name now.
func (s *diffSide) nameOfDir(parent, dir dfs.InodeID) string {
	now := record[*dfsv1.DirectoryName](s.load, appendDirNameKey(nil, dir)).GetName()
	if d, _, _ := s.Dentry(parent, now); d.Inode == dir {
		return string(now)
	}
	if s.subdirs[parent] == nil {
		s.subdirs[parent] = map[dfs.InodeID]string{}
		_ = s.Dentries(parent, nil, func(name []byte, d namespace.Dentry) bool {
			if d.Type == namespace.TypeDir {
				s.subdirs[parent][d.Inode] = string(name)
			}
			return true
		})
	}
	return s.subdirs[parent][dir]
}

// namesOf returns the names that files have in the tree. Snapshots do not keep the p/ keys, so it
// first lists each file's home and the directories in which the file has names now. It lists the
// whole tree only if some names are elsewhere. It may remove files from the map.
func (s *diffSide) namesOf(files map[dfs.InodeID]*namespace.Inode, live *reader) map[dfs.InodeID][]link {
	likely, missing := map[dfs.InodeID]struct{}{}, int64(0)
	maps.DeleteFunc(files, func(_ dfs.InodeID, n *namespace.Inode) bool {
		return n.Nlink == 1 && n.Home != 0 && s.place(n.Home) == nil
	})
	for id, n := range files {
		likely[n.Home], missing = struct{}{}, missing+int64(n.Nlink)
		if now := record[*namespace.Inode](live.load, appendInodeKey(nil, id)); now != nil && n.Nlink > 1 {
			dirs, _ := live.dirsWithNames(id, now, dfs.LinkMax)
			for _, dir := range dirs {
				likely[dir] = struct{}{}
			}
		}
	}
	names := map[dfs.InodeID][]link{}
	todo := slices.Collect(maps.Keys(likely))
	list := func(dir dfs.InodeID, descend bool) {
		_ = s.Dentries(dir, nil, func(name []byte, d namespace.Dentry) bool {
			if files[d.Inode] != nil {
				if missing--; s.place(dir) != nil {
					names[d.Inode] = append(names[d.Inode], link{dir: dir, name: string(name), Dentry: d})
				}
			} else if descend && d.Type == namespace.TypeDir {
				todo = append(todo, d.Inode)
			}
			return true
		})
	}
	for _, dir := range todo {
		list(dir, false)
	}
	if missing == 0 {
		return names
	}
	clear(names)
	for todo = []dfs.InodeID{s.top}; len(todo) > 0; todo = todo[1:] {
		list(todo[0], true)
	}
	return names
}

// countChunks returns how many chunks a file has, which a write into a hole raises.
func (s *diffSide) countChunks(id dfs.InodeID) (n int) {
	_ = s.FileChunks(id, 0, func(int64, dfs.ChunkID) bool { n++; return true })
	return n
}
