package fsm

import (
	"math"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Kernels keep the names of directories, and have to forget one before it changes
// (docs/adr/0052-names-in-the-kernel.md). A command that would take a name of which it does not
// tell is refused, and says which. A trial on a view saves that commit.

// checkUnlinks runs a rule that takes names away. ErrBusy: a directory would lose its name that the
// command does not tell of.
func (o op) checkUnlinks(rule func(namespace.Txn) error) error {
	return o.checkUnlinksBelow(math.MaxUint64, rule)
}

// checkUnlinksBelow is unnaming for a rule that makes inodes, too, from a number on: nobody knows their
// names.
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
			return dfserr.Errorf(dfserr.ErrBusy, "the name of directory %d may be in use", dir)
		}
	}
	return nil
}

// unlinkTracker notes which directories lose their names. Rules look a name up before they take it away.
type unlinkTracker struct {
	namespace.Txn
	found map[dentryKey]dfs.InodeID // directories; nil: none yet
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

// Unnames tries a remove or a rename whose Unnamed is empty, and returns the directories that it
// would take the names from: none if it would fail. Nothing changes.
func (v *View) Unnames(cmd *dfsv1.Command) ([]uint64, error) {
	level, err := v.Level()
	if err != nil {
		return nil, err
	}
	t := &txn{reader: v.reader, rules: rulesOf(level), index: v.at + 1}
	t.dirty = &changes{pos: map[string]int{}}
	_, err = t.execute(cmd)
	return t.unlinkedDirs, err
}
