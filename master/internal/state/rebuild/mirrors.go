package rebuild

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// The state machine protects the files of mirrors by their homes, which a restore drops. This file
// finds those files, so that Inode.RestoredIn protects them until they have homes again.

// protectedFiles has the sorted files below each copy and each demoted directory.
type protectedFiles map[dfs.InodeID][]dfs.InodeID

// topOf returns the directory that protects a file, or 0.
func (p protectedFiles) topOf(file dfs.InodeID) (top dfs.InodeID) {
	for dir, files := range p {
		if _, found := slices.BinarySearch(files, file); found {
			top = max(top, dir)
		}
	}
	return top
}

// findProtected reads the backup only if snapshots, the excerpt from survey, has a protected tree.
func findProtected(backup Pairs, snapshots excerpt) (protectedFiles, error) {
	var queue []dfs.InodeID
	tops := map[dfs.InodeID]dfs.InodeID{} // by directory
	for _, p := range snapshots {
		v, err := schema.Decode(p.key, p.value)
		if err != nil {
			return nil, err
		}
		d, _ := v.(*dfsv1.DirectorySnapshots)
		if state := d.GetMirror().GetState(); state == dfsv1.MirrorRecord_COPY || state == dfsv1.MirrorRecord_DEMOTED {
			top := schema.InodeOfKey(p.key)
			tops[top], queue = top, append(queue, top)
		}
	}
	files, subdirs := protectedFiles{}, map[dfs.InodeID][]dfs.InodeID{}
	if len(queue) == 0 {
		return files, nil
	}
	err := eachDentry(backup, func(dir dfs.InodeID, d namespace.Dentry) {
		if d.Type == namespace.TypeDir {
			subdirs[dir] = append(subdirs[dir], d.Inode)
		}
	})
	if err != nil {
		return nil, err
	}
	for ; len(queue) > 0; queue = queue[1:] {
		for _, sub := range subdirs[queue[0]] {
			tops[sub], queue = tops[queue[0]], append(queue, sub)
		}
	}
	err = eachDentry(backup, func(dir dfs.InodeID, d namespace.Dentry) {
		if top := tops[dir]; top != 0 && d.Type != namespace.TypeDir {
			files[top] = append(files[top], d.Inode)
		}
	})
	for _, list := range files {
		slices.Sort(list)
	}
	return files, err
}

func eachDentry(backup Pairs, fn func(dir dfs.InodeID, d namespace.Dentry)) error {
	return backup(func(key, value []byte) error {
		if key[0] != schema.KindDentry {
			return nil
		}
		v, err := schema.Decode(key, value)
		if err == nil {
			fn(schema.InodeOfKey(key), v.(namespace.Dentry))
		}
		return err
	})
}
