package fsm

import (
	"math"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Clients' kernels cache directory names, and must invalidate a name before it changes
// (docs/design/caching.md). Command.unnamed lists the directories for which the
// leader has done that. A command that would unlink another directory is refused, and its result
// lists the directories. A dry run on a view saves the leader that commit.

// checkUnlinks runs a namespace operation that removes names. It returns ErrBusy if the operation
// unlinks a directory that the command does not list.
func (o op) checkUnlinks(rule func(namespace.Txn) error) error {
	return o.checkUnlinksBelow(math.MaxUint64, rule)
}

// checkUnlinksBelow is checkUnlinks for an operation that also creates inodes, numbered from made
// on. It exempts those, because no kernel can have cached their names.
func (o op) checkUnlinksBelow(made dfs.InodeID, rule func(namespace.Txn) error) error {
	if o.cmd.GetUnnamed() == nil {
		return rule(o.t)
	}
	tx := &unlinkTracker{Txn: o.t}
	if err := rule(tx); err != nil {
		return err
	}
	tx.dirs = slices.DeleteFunc(tx.dirs, func(dir uint64) bool { return dir >= uint64(made) })
	for _, dir := range tx.dirs {
		if !slices.Contains(o.cmd.GetUnnamed().GetInodes(), dir) {
			o.t.unlinkedDirs = tx.dirs
			return dfserr.Errorf(dfserr.ErrBusy, "a client may have cached the name of directory %d", dir)
		}
	}
	return nil
}

// unlinkTracker records which directories lose their names. It relies on namespace operations
// looking up a name before they delete it.
type unlinkTracker struct {
	namespace.Txn
	found map[dentryKey]dfs.InodeID // directories that were looked up; nil: none yet
	dirs  []uint64
}

type dentryKey struct {
	dir  dfs.InodeID
	name string
}

func (u *unlinkTracker) Dentry(dir dfs.InodeID, name []byte) (namespace.Dentry, bool, error) {
	d, ok, err := u.Txn.Dentry(dir, name)
	if ok && d.Type == namespace.TypeDir {
		if u.found == nil {
			u.found = map[dentryKey]dfs.InodeID{}
		}
		u.found[dentryKey{dir, string(name)}] = d.Inode
	}
	return d, ok, err
}

func (u *unlinkTracker) DeleteDentry(dir dfs.InodeID, name []byte) {
	if id, ok := u.found[dentryKey{dir, string(name)}]; ok {
		u.dirs = append(u.dirs, uint64(id))
	}
	u.Txn.DeleteDentry(dir, name)
}

// UnlinkedDirs makes a dry run of a remove or rename whose Unnamed list is empty, and returns the
// directories that it would unlink. It returns none if the command would fail.
func (v *View) UnlinkedDirs(cmd *dfsv1.Command) ([]uint64, error) {
	level, err := v.Level()
	if err != nil {
		return nil, err
	}
	t := &txn{reader: v.reader, rules: rulesOf(level), index: v.at + 1}
	t.dirty = &changes{pos: map[string]int{}}
	_, err = t.execute(cmd)
	return t.unlinkedDirs, err
}
