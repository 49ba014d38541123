package snapdiff

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
)

// FilePath returns one path of a file relative to a directory, in a snapshot or, with index 0, in
// the live tree. ok is false if the file is not below the directory there. It considers only the
// names that the caller could find by listing directories.
func FilePath(v schema.Records, c permission.Caller, dir, file dfs.InodeID, index dfs.Index) (path []byte, ok bool, err error) {
	paths, err := FilePaths(v, c, dir, []dfs.InodeID{file}, index)
	path, ok = paths[file]
	return path, ok, err
}

// FilePaths is FilePath for several files, for which it lists each directory only once.
func FilePaths(v schema.Records, c permission.Caller, dir dfs.InodeID, files []dfs.InodeID, index dfs.Index) (map[dfs.InodeID][]byte, error) {
	side, err := newSide(v, c, dir, index)
	if err != nil {
		return nil, err
	}
	paths := map[dfs.InodeID][]byte{}
	side.findNames(v, slices.Compact(slices.Sorted(slices.Values(files))), func() bool { return true }, func(in *dirPlace, l link) {
		paths[l.Inode] = []byte(side.path(in, &l))
	})
	return paths, side.Err()
}

// findNames calls found with one name of each file that the caller could find by listing
// directories, as long as goesOn returns true.
func (s *diffSide) findNames(live schema.Records, files idSet, goesOn func() bool, found func(in *dirPlace, l link)) {
	search := nameSearch{side: s, live: live}
	for _, id := range files {
		if !goesOn() {
			return
		}
		if n := s.peek(id); n != nil {
			search.add(id, n)
		}
	}
	named := map[dfs.InodeID]bool{}
	search.run(func() bool { return len(named) < len(search.files) && goesOn() }, func(l link) {
		if in := s.place(l.dir); in != nil && in.listable && !named[l.Inode] {
			named[l.Inode] = true
			found(in, l)
		}
	})
}
