package invariant

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// dirName is where a directory has its name.
type dirName struct {
	parent dfs.InodeID
	name   string
}

// recount is the sums as they follow from the names and inodes.
type recount struct {
	v     schema.Records
	sums  map[dfs.InodeID]schema.Sums
	names map[dfs.InodeID]dirName       // of directories
	links map[[2]dfs.InodeID]int64      // the number of names of a file in a directory
	files map[dfs.InodeID]struct{}      // those with a name
	kept  map[dfs.InodeID]struct{}      // directories whose records have been compared
	found func(format string, a ...any) // reports a difference
}

// Sums counts all names that the first count has reached again, and returns ErrCorrupt for the
// first difference from the stored sums. It needs memory for every name, so it is meant for tests.
func Sums(v schema.Records) (difference error) {
	c := recount{
		v: v, sums: map[dfs.InodeID]schema.Sums{}, names: map[dfs.InodeID]dirName{}, links: map[[2]dfs.InodeID]int64{},
		files: map[dfs.InodeID]struct{}{}, kept: map[dfs.InodeID]struct{}{},
		found: func(format string, a ...any) {
			difference = cmp.Or(difference, dfserr.Errorf(dfserr.ErrCorrupt, "the sums differ from a recount: "+format, a...))
		},
	}
	c.readNames()
	c.checkFiles()
	c.checkDirectories()
	return cmp.Or(v.Err(), difference)
}

func (c *recount) readNames() {
	progress := schema.Record[*dfsv1.CountRecord](c.v.Load, schema.KeyCount)
	_ = c.v.Scan([]byte{schema.KindDentry, '/'}, nil, func(suffix []byte, value any) bool {
		if !progress.GetComplete() && "d/"+string(suffix) > string(progress.GetAfter()) {
			return false
		}
		d, parent := value.(namespace.Dentry), dfs.InodeID(binary.BigEndian.Uint64(suffix))
		if d.Type == namespace.TypeDir {
			c.names[d.Inode] = dirName{parent, string(suffix[8:])}
		} else {
			c.links[[2]dfs.InodeID{d.Inode, parent}]++
			c.files[d.Inode] = struct{}{}
			c.sums[parent] = c.sums[parent].Plus(schema.Sums{Names: 1})
		}
		return true
	})
}

// checkFiles compares each file's home and further names with its names, and charges it.
func (c *recount) checkFiles() {
	_ = c.v.Inodes(0, func(id dfs.InodeID, n *namespace.Inode) bool {
		if _, named := c.files[id]; named || n.Home != 0 && n.Nlink > 0 {
			c.links[[2]dfs.InodeID{id, n.Home}]--
			c.sums[n.Home] = c.sums[n.Home].Plus(schema.ChargeOf(n))
		}
		return true
	})
	_ = c.v.Scan([]byte{schema.KindFurther, '/'}, nil, func(suffix []byte, value any) bool {
		file, dir := binary.BigEndian.Uint64(suffix), binary.BigEndian.Uint64(suffix[8:])
		c.links[[2]dfs.InodeID{dfs.InodeID(file), dfs.InodeID(dir)}] -= value.(*dfsv1.FurtherNames).GetCount()
		return true
	})
	for place, n := range c.links {
		if n != 0 {
			c.found("file %d has %d more names in directory %d than its home and further names say", place[0], n, place[1])
		}
	}
}

func (c *recount) checkDirectories() {
	below := map[dfs.InodeID][]dfs.InodeID{}
	for _, dir := range slices.Sorted(maps.Keys(c.names)) {
		below[c.names[dir].parent] = append(below[c.names[dir].parent], dir)
	}
	_ = c.v.Inodes(0, func(id dfs.InodeID, n *namespace.Inode) bool {
		if _, named := c.names[id]; n.IsDir() && !named {
			c.checkTree(id, below)
		}
		return true
	})
	for _, prefix := range [][]byte{{schema.KindSums, '/'}, {schema.KindDirName, '/'}, schema.KeyQuotas, schema.KeyPolicies} {
		_ = c.v.ScanIDs(prefix, 0, func(id uint64, _ any) bool {
			if _, ok := c.kept[dfs.InodeID(id)]; !ok {
				c.found("%s has a record for inode %d, which is not a directory", prefix, id)
			}
			return true
		})
	}
}

// checkTree checks a directory and all below it, and returns its record.
func (c *recount) checkTree(dir dfs.InodeID, below map[dfs.InodeID][]dfs.InodeID) schema.DirSums {
	c.kept[dir] = struct{}{}
	want, height := c.sums[dir], uint32(0)
	for _, sub := range below[dir] {
		s := c.checkTree(sub, below)
		if want = want.Plus(s.Charge()); s.AddedTo() != 0 {
			height = max(height, s.Height+1)
		}
	}
	s := schema.Record[schema.DirSums](c.v.Load, schema.AppendSumsKey(nil, dir))
	if s.Sums != want || s.Height < height {
		c.found("directory %d has %+v and height %d, want %+v and %d", dir, s.Sums, s.Height, want, height)
	}
	stored, _ := c.v.Load(schema.AppendDirNameKey(nil, dir))
	name, _ := stored.(*dfsv1.DirectoryName)
	got := dirName{s.Parent, string(name.GetName())}
	if s.Link == dfsv1.DirectorySums_REMOVED {
		got.parent = 0
	}
	if want := c.names[dir]; got.parent != want.parent || got.name != want.name {
		c.found("directory %d is %q in %d, want %q in %d", dir, got.name, got.parent, want.name, want.parent)
	}
	if mark, _ := c.v.Load(schema.AppendQuotaKey(nil, dir)); (mark != nil) != (s.Limits != nil) {
		c.found("directory %d has the limits {%v} and the mark {%v}", dir, s.Limits, mark)
	}
	if mark, _ := c.v.Load(schema.AppendPolicyKey(nil, dir)); (mark != nil) != (s.Policy != nil) {
		c.found("directory %d has the policy {%v} and the mark {%v}", dir, s.Policy, mark)
	}
	return s
}
