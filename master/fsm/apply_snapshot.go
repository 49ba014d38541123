package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/trash"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file applies the commands that change the records of snapshots and of their directories.

// dispatchSnapshot runs a command that levelSnapshots added.
func (o op) dispatchSnapshot() (*dfsv1.Result, error) {
	if !o.t.rules.snapshots {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "some masters do not support snapshots: upgrade them, and then run 'dfs admin masters lead'")
	}
	var err error
	switch c := o.cmd.GetOp().(type) {
	case *dfsv1.Command_TakeSnapshot:
		err = o.takeSnapshot(c.TakeSnapshot)
	case *dfsv1.Command_DeleteSnapshot:
		err = o.deleteSnapshot(c.DeleteSnapshot)
	case *dfsv1.Command_RenameSnapshot:
		err = o.renameSnapshot(c.RenameSnapshot)
	case *dfsv1.Command_AllowSnapshots:
		err = o.allowSnapshots(c.AllowSnapshots)
	case *dfsv1.Command_Schedule:
		err = o.schedule(c.Schedule)
	case *dfsv1.Command_Purge:
		return o.purge(c.Purge)
	case *dfsv1.Command_Keep:
		return o.keep(c.Keep)
	case *dfsv1.Command_Adopt:
		return o.adopt(c.Adopt)
	}
	return &dfsv1.Result{}, err
}

// liveDir returns a directory that is connected to the root. It ignores delegations.
func (t *txn) liveDir(id dfs.InodeID) (*namespace.Inode, error) {
	n := schema.Record[*namespace.Inode](t.load, schema.AppendInodeKey(nil, id))
	switch {
	case n != nil && !n.IsDir():
		return nil, dfserr.Errorf(dfserr.ErrNotDir, "inode %d", id)
	case !t.isWithin(id, dfs.RootInode):
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "directory %d has been removed", id)
	}
	return n, nil
}

// CheckNewSnapshot returns the error with which a TakeSnapshotCommand would be refused for its name
// or for the directory's limit, so that the leader need not pause writers in vain.
func (r *reader) CheckNewSnapshot(dir dfs.InodeID, name []byte) error {
	if err := r.checkSnapshotName(dir, name); err != nil {
		return err
	}
	if len(r.dirSnapshots(dir).GetSnapshots()) >= MaxSnapshots {
		return dfserr.Errorf(dfserr.ErrTooBig, "the directory has %d snapshots, which is the limit: delete some first", MaxSnapshots)
	}
	return r.checkCounted()
}

// checkCounted returns ErrUnavailable until the directories of every file are known.
func (r *reader) checkCounted() error {
	if !r.count().GetComplete() {
		return dfserr.Errorf(dfserr.ErrUnavailable, "the master is still counting the names after an upgrade or a restore: try again later")
	}
	return r.err
}

func (r *reader) checkSnapshotName(dir dfs.InodeID, name []byte) error {
	if err := dfs.CheckName(name); err != nil {
		return dfserr.Errorf(err, "cannot name a snapshot")
	}
	if _, err := r.SnapshotNamed(dir, name); err == nil {
		return dfserr.Errorf(dfserr.ErrExist, "the directory already has a snapshot named %q", name)
	}
	return r.err
}

func (o op) takeSnapshot(r *dfsv1.TakeSnapshotCommand) error {
	t, dir := o.t, dfs.InodeID(r.GetDirectory())
	n, err := t.liveDir(dir)
	if err == nil {
		err = cmp.Or(t.CheckNewSnapshot(dir, r.GetName()), t.checkMirrorSnapshot(r))
	}
	if err != nil {
		return err
	}
	if n.DelegatedTo != 0 { // its holder could acknowledge the directory's removal; execute refuses the command
		t.recordHeld(dir, n)
	}
	t.dirty.set(schema.AppendSnapshotKey(nil, t.index), &dfsv1.SnapshotRecord{
		Directory: r.GetDirectory(), Name: r.GetName(), TimeNs: o.env.Now, Creator: r.GetCreator(), EveryNs: r.GetEveryNs(), Protected: r.GetProtected(),
		Mirror: r.GetMirror(), History: r.GetHistory(),
	})
	t.changeSnapshotDir(dir, func(d *dfsv1.DirectorySnapshots) { d.Snapshots = append(d.Snapshots, uint64(t.index)) })
	t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) { totals.Newest = uint64(t.index) })
	return nil
}

func (o op) deleteSnapshot(r *dfsv1.DeleteSnapshotCommand) error {
	t := o.t
	s, err := t.existingSnapshot(r.GetSnapshot())
	if err != nil {
		return err
	}
	if r.GetScheduled() && s.GetEveryNs() == 0 {
		return dfserr.Errorf(dfserr.ErrNotExist, "snapshot %d has left its schedule", s.Index)
	}
	t.dirty.set(schema.AppendSnapshotKey(nil, s.Index), nil)
	t.dirty.set(schema.AppendDeletedKey(nil, s.Index), s.SnapshotRecord)
	t.unpair(s)
	t.changeSnapshotDir(s.Dir(), func(d *dfsv1.DirectorySnapshots) {
		d.Snapshots = slices.DeleteFunc(d.Snapshots, func(index uint64) bool { return index == r.GetSnapshot() })
	})
	t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) {
		totals.Deleting++
		totals.NewestDeleted = max(totals.GetNewestDeleted(), r.GetSnapshot())
	})
	return nil
}

func (o op) renameSnapshot(r *dfsv1.RenameSnapshotCommand) error {
	s, err := o.t.existingSnapshot(r.GetSnapshot())
	if err != nil || string(s.GetName()) == string(r.GetName()) {
		return err
	}
	if err := o.t.checkSnapshotName(s.Dir(), r.GetName()); err != nil {
		return err
	}
	if o.t.mirror(s.Dir()).uses(r.GetSnapshot()) {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "the snapshot belongs to a mirror, which would delete it under any name: take another one")
	}
	renamed := proto.CloneOf(s.SnapshotRecord)
	renamed.Name, renamed.Mirror, renamed.History = r.GetName(), "", false
	if o.t.rules.keeping {
		renamed.EveryNs = 0
	}
	o.t.dirty.set(schema.AppendSnapshotKey(nil, s.Index), renamed)
	return nil
}

func (t *txn) existingSnapshot(index uint64) (Snapshot, error) {
	s := t.snapshot(dfs.Index(index))
	if s.SnapshotRecord == nil {
		return s, dfserr.Errorf(dfserr.ErrNotExist, "snapshot %d", index)
	}
	return s, nil
}

func (o op) allowSnapshots(r *dfsv1.AllowSnapshotsCommand) error {
	dir := dfs.InodeID(r.GetDirectory())
	if _, err := o.t.liveDir(dir); err != nil {
		return err
	}
	o.t.changeSnapshotDir(dir, func(d *dfsv1.DirectorySnapshots) { d.Allowed = r.GetAllow() })
	return nil
}

func (o op) schedule(r *dfsv1.ScheduleCommand) error {
	dir, rule := dfs.InodeID(r.GetDirectory()), r.GetSchedule()
	if _, err := o.t.liveDir(dir); err != nil {
		return err
	}
	if rule.GetEveryNs() <= 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "the interval of a schedule must be positive")
	}
	rules := slices.DeleteFunc(slices.Clone(o.t.dirSnapshots(dir).GetSchedules()),
		func(s *dfsv1.Schedule) bool { return compareSchedules(s, rule) == 0 })
	if rule.GetKeep() > 0 {
		rules = append(rules, rule)
	}
	slices.SortFunc(rules, compareSchedules)
	kept := int64(0)
	for _, s := range rules {
		kept += int64(s.GetKeep())
	}
	switch {
	case len(rules) > MaxSchedules:
		return dfserr.Errorf(dfserr.ErrTooBig, "the directory has %d schedules, which is the limit: remove one first", MaxSchedules)
	case kept >= MaxSnapshots: // a schedule takes a new snapshot before it deletes its oldest
		return dfserr.Errorf(dfserr.ErrInvalid, "the directory's schedules would keep %d snapshots, but can keep at most %d together",
			kept, MaxSnapshots-1)
	}
	o.t.changeSnapshotDir(dir, func(d *dfsv1.DirectorySnapshots) { d.Schedules = rules })
	return nil
}

// compareSchedules orders a directory's schedules. It returns 0 if one would replace the other.
func compareSchedules(a, b *dfsv1.Schedule) int {
	switch {
	case a.GetEveryNs() != b.GetEveryNs() || a.GetHistory() == b.GetHistory():
		return cmp.Compare(a.GetEveryNs(), b.GetEveryNs())
	case a.GetHistory():
		return 1
	}
	return -1
}

// changeSnapshotDir changes a directory's record, and updates its ancestors' records and the
// totals.
func (t *txn) changeSnapshotDir(dir dfs.InodeID, fn func(d *dfsv1.DirectorySnapshots)) {
	was, d := t.rewriteSnapshotDir(dir, fn)
	dirs := snapshotDirsIn(d) - snapshotDirsIn(was)
	if dirs != 0 && dir != dfs.RootInode {
		t.addSnapshotDirs(schema.Record[*namespace.Inode](t.load, schema.AppendInodeKey(nil, dir)).Parent, dirs)
	}
	t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) {
		totals.Directories += dirs
		totals.Snapshots += int64(len(d.GetSnapshots()) - len(was.GetSnapshots()))
		totals.Schedules += int64(len(d.GetSchedules()) - len(was.GetSchedules()))
	})
}

// rewriteSnapshotDir changes only the directory's own record, and returns it before and after.
func (t *txn) rewriteSnapshotDir(dir dfs.InodeID, fn func(d *dfsv1.DirectorySnapshots)) (was, d *dfsv1.DirectorySnapshots) {
	was, d = t.dirSnapshots(dir), &dfsv1.DirectorySnapshots{}
	proto.Merge(d, was)
	if fn(d); proto.Size(d) == 0 {
		t.dirty.set(schema.AppendDirSnapsKey(nil, dir), nil)
	} else {
		t.dirty.set(schema.AppendDirSnapsKey(nil, dir), d)
	}
	return was, d
}

// addSnapshotDirs counts directories with snapshots as being below parent.
func (t *txn) addSnapshotDirs(parent dfs.InodeID, dirs int64) {
	if dirs == 0 {
		return
	}
	for at := range t.ancestors(parent) {
		t.rewriteSnapshotDir(at, func(d *dfsv1.DirectorySnapshots) { d.Below += dirs })
	}
}

// forgetSnapshotDir deletes the schedules and the permission of a directory that is being deleted.
func (t *txn) forgetSnapshotDir(dir dfs.InodeID) {
	if t.dirSnapshots(dir) != nil {
		t.changeSnapshotDir(dir, (*dfsv1.DirectorySnapshots).Reset)
	}
}

func (t *txn) changeSnapshotTotals(fn func(totals *dfsv1.SnapshotTotals)) {
	totals := &dfsv1.SnapshotTotals{}
	proto.Merge(totals, t.snapshotTotals())
	fn(totals)
	t.dirty.set(schema.KeySnapshots, totals)
}

// checkDirLeaves is namespace.Env.CheckDir. A tree with snapshots cannot be removed, or be moved
// into a trash, which could then not be emptied.
func (t *txn) checkDirLeaves(dir, parent dfs.InodeID) error {
	if t.hasMirrors() {
		if err := t.checkMirrorDir(dir, parent); err != nil {
			return err
		}
	}
	d := t.dirSnapshots(dir)
	switch {
	case snapshotDirsIn(d) == 0 || parent != 0 && !t.isInTrash(parent):
		return nil
	case len(d.GetSnapshots()) > 0 && slices.ContainsFunc(d.GetSchedules(), (*dfsv1.Schedule).GetHistory):
		return dfserr.Errorf(dfserr.ErrNotEmpty, "the directory has history of its own; 'dfs snapshot history off' with its path ends that")
	case len(d.GetSnapshots()) > 0:
		return dfserr.Errorf(dfserr.ErrNotEmpty, "the directory has snapshots, which must be deleted first")
	}
	return dfserr.Errorf(dfserr.ErrNotEmpty, "a directory below this one has snapshots, which must be deleted first")
}

// isInTrash reports whether a directory is a user's trash or below it.
func (t *txn) isInTrash(dir dfs.InodeID) bool {
	path, _ := t.pathOf(dir)
	return trash.Contains(string(path))
}
