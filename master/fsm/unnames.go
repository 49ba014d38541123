package fsm

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Kernels keep the names of directories, and have to forget one before it changes
// (docs/adr/0052-names-in-the-kernel.md). The leader finds out which those are by a trial. A path
// may lead elsewhere by the time the command is applied: then it is refused.

// unnaming runs a rule that takes names away. ErrBusy: a directory would lose its name that the
// command does not tell of.
func (o op) unnaming(rule func(namespace.Txn) error) error {
	if o.cmd.GetUnnamed() == nil {
		return rule(o.t)
	}
	tx := &unnamer{Txn: o.t}
	if err := rule(tx); err != nil {
		return err
	}
	for _, dir := range tx.dirs {
		if !slices.Contains(o.cmd.GetUnnamed().GetInodes(), dir) {
			o.t.unnames = tx.dirs
			return dfserr.Errorf(dfserr.ErrBusy, "the name of directory %d may be in use", dir)
		}
	}
	return nil
}

// unnamer notes which directories lose their names.
type unnamer struct {
	namespace.Txn
	dirs []uint64
}

func (u *unnamer) DeleteDentry(dir dfs.InodeID, name []byte) {
	// An error is kept by the reader, and stops the replica.
	if d, ok, _ := u.Dentry(dir, name); ok && d.Type == namespace.TypeDir {
		u.dirs = append(u.dirs, uint64(d.Inode))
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
	return t.unnames, err
}
