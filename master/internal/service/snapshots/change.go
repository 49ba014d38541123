package snapshots

import (
	"context"
	"errors"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	"dfs/master/internal/access/callauth"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/service/snapdir"
	dfsv1 "dfs/proto/dfs/v1"
)

// The calls that delete or rename a snapshot, or change a directory's settings.

// DeleteSnapshot deletes a snapshot, or says what that would free.
func (s *Service) DeleteSnapshot(ctx context.Context, r *dfsv1.DeleteSnapshotRequest) (*dfsv1.DeleteSnapshotReply, error) {
	if r.GetPlan() {
		return s.planDeletion(ctx, r)
	}
	if r.GetHistory() {
		return s.deleteHistory(ctx, r.GetHeader())
	}
	res, err := s.changeSnapshot(ctx, r.GetHeader(), r.GetRef(), r.GetName(), deletion)
	s.purger.Wake() // even after an error, the command may be applied
	if err == nil {
		err = s.meta.RecallSnapshotNames(ctx)
	}
	return &dfsv1.DeleteSnapshotReply{Index: res.GetIndex()}, err
}

func deletion(id dfs.Index) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_DeleteSnapshot{DeleteSnapshot: &dfsv1.DeleteSnapshotCommand{Snapshot: uint64(id)}}}
}

func (s *Service) planDeletion(ctx context.Context, r *dfsv1.DeleteSnapshotRequest) (*dfsv1.DeleteSnapshotReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	id, err := toChange(ctx, v, r.GetHeader().GetCaller(), r.GetRef(), r.GetName())
	if err != nil {
		return nil, err
	}
	freed, err := v.Frees(id)
	return &dfsv1.DeleteSnapshotReply{FreedBytes: freed, Index: uint64(v.Index())}, err
}

// RenameSnapshot gives a snapshot another name.
func (s *Service) RenameSnapshot(ctx context.Context, r *dfsv1.RenameSnapshotRequest) (*dfsv1.RenameSnapshotReply, error) {
	if err := dfs.CheckName(r.GetNewName()); err != nil {
		return nil, dfserr.Errorf(err, "cannot name a snapshot")
	}
	res, err := s.changeSnapshot(ctx, r.GetHeader(), r.GetRef(), r.GetName(), func(id dfs.Index) *dfsv1.Command {
		return &dfsv1.Command{Op: &dfsv1.Command_RenameSnapshot{RenameSnapshot: &dfsv1.RenameSnapshotCommand{Snapshot: uint64(id), Name: r.GetNewName()}}}
	})
	if err == nil {
		err = s.meta.RecallSnapshotNames(ctx)
	}
	return &dfsv1.RenameSnapshotReply{Index: res.GetIndex()}, err
}

// changeSnapshot commits the command from change, if the caller may change the named snapshot.
func (s *Service) changeSnapshot(
	ctx context.Context, h *dfsv1.MutationHeader, dir *dfsv1.Ref, name []byte, change func(dfs.Index) *dfsv1.Command,
) (*dfsv1.Result, error) {
	if err := s.checkMutation(h); err != nil {
		return nil, err
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	id, err := toChange(ctx, v, h.GetCaller(), dir, name)
	v.Close()
	switch {
	case errors.Is(err, dfserr.ErrNotExist), errors.Is(err, dfserr.ErrInvalid), errors.Is(err, dfserr.ErrNotPermitted):
		return s.orEarlierReply(ctx, h, err)
	case err != nil:
		return nil, err
	}
	cmd := change(id)
	cmd.Header = h
	return s.Propose(ctx, cmd)
}

// toChange returns a directory's snapshot of that name, if the caller may delete and rename it.
func toChange(ctx context.Context, v *fsm.View, c *dfsv1.Caller, ref *dfsv1.Ref, name []byte) (dfs.Index, error) {
	if err := dfs.CheckName(name); err != nil {
		return 0, dfserr.Errorf(err, "no snapshot can have this name")
	}
	dir, n, err := searchableDir(ctx, v, c, ref)
	if err != nil {
		return 0, err
	}
	login, err := callauth.MirrorLogin(ctx, v, c, dir)
	if err != nil {
		return 0, err
	}
	found, err := snapdir.Lookup(v, privileged(ctx, c), dir, name)
	switch {
	case err != nil:
		return 0, err
	case found.Dir() != dir:
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "snapshot %q was taken of another directory, which contained this one: name that directory", name)
	case login != "" && found.GetMirror() != login:
		return 0, dfserr.Errorf(dfserr.ErrNotPermitted, "a mirror login can delete only its own snapshots, and %q is not one", name)
	case login != "", pki.IsAdmin(ctx, c):
	case found.GetEveryNs() == 0 && callauth.Provisions(ctx, v, c, dir):
	case found.GetProtected():
		return 0, dfserr.Errorf(dfserr.ErrNotPermitted, "only an administrator can delete or rename snapshot %q, because an administrator, a provisioner or a schedule took it", name)
	case !owns(c, &n):
		return 0, dfserr.Errorf(dfserr.ErrNotPermitted, "only the directory's owner or an administrator can delete or rename snapshot %q", name)
	}
	return found.Index, nil
}

// searchableDir is liveDir for a call that looks into the directory's .snapshot.
func searchableDir(ctx context.Context, v *fsm.View, c *dfsv1.Caller, ref *dfsv1.Ref) (dfs.InodeID, namespace.Inode, error) {
	dir, n, err := liveDir(ctx, v, c, ref)
	if err == nil && !pki.IsAdmin(ctx, c) {
		err = namespace.Check(fsm.CallerOf(c), dir, &n, permission.Exec)
	}
	return dir, n, err
}

// AllowSnapshots says whether a directory's owner may take snapshots of it.
func (s *Service) AllowSnapshots(ctx context.Context, r *dfsv1.AllowSnapshotsRequest) (*dfsv1.AllowSnapshotsReply, error) {
	dir, err := s.dirToSetUp(ctx, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	cmd := &dfsv1.AllowSnapshotsCommand{Directory: uint64(dir), Allow: r.GetAllow()}
	_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_AllowSnapshots{AllowSnapshots: cmd}})
	return &dfsv1.AllowSnapshotsReply{}, err
}

// ScheduleSnapshots adds, replaces or removes one of a directory's schedules.
func (s *Service) ScheduleSnapshots(ctx context.Context, r *dfsv1.ScheduleSnapshotsRequest) (*dfsv1.ScheduleSnapshotsReply, error) {
	if every := time.Duration(r.GetEveryNs()); every < time.Second || every%time.Second != 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "the interval of a schedule must be a positive number of whole seconds, not %v", every)
	}
	dir, err := s.dirToSetUp(ctx, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	ctx, release := s.Detach(ctx) // the scheduler must see the command
	defer release()
	defer async.Wake(s.scheduler.wake)
	defer async.Wake(s.history.wake)
	rule := &dfsv1.Schedule{EveryNs: r.GetEveryNs(), Keep: r.GetKeep(), History: r.GetHistory()}
	cmd := &dfsv1.ScheduleCommand{Directory: uint64(dir), Schedule: rule}
	_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Schedule{Schedule: cmd}})
	return &dfsv1.ScheduleSnapshotsReply{}, err
}

// dirToSetUp resolves a directory whose settings an administrator changes.
func (s *Service) dirToSetUp(ctx context.Context, c *dfsv1.Caller, ref *dfsv1.Ref) (dfs.InodeID, error) {
	if !pki.IsAdmin(ctx, c) {
		return 0, dfserr.Errorf(dfserr.ErrNotPermitted, "only an administrator can allow or schedule snapshots")
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return 0, err
	}
	defer v.Close()
	dir, _, err := liveDir(ctx, v, c, ref)
	return dir, err
}
