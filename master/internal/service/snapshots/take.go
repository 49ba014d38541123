package snapshots

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/callauth"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/service/snapdir"
	"dfs/master/internal/state/snapdiff"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// defaultName is the layout of the name that HDFS gives a snapshot.
const defaultName = "s20060102-150405.000"

// CreateSnapshot takes a snapshot of a directory.
func (s *Service) CreateSnapshot(ctx context.Context, r *dfsv1.CreateSnapshotRequest) (*dfsv1.CreateSnapshotReply, error) {
	h := r.GetHeader()
	if err := s.checkMutation(h); err != nil {
		return nil, err
	}
	cmd, err := s.newSnapshot(ctx, r)
	var res *dfsv1.Result
	switch {
	case err == nil:
		res, err = s.take(ctx, h, cmd)
	case errors.Is(err, dfserr.ErrExist), errors.Is(err, dfserr.ErrTooBig), errors.Is(err, dfserr.ErrSpaceQuota):
		res, err = s.orEarlierReply(ctx, h, err)
	}
	if err == nil && s.displacesName(dfs.Index(res.GetIndex())) {
		err = s.meta.RecallSnapshotNames(ctx)
	}
	if err != nil {
		return nil, err
	}
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	taken, err := v.Snapshot(dfs.Index(res.GetIndex()))
	if err != nil {
		return nil, err
	}
	info, err := describe(v, taken.Dir(), snapdir.Entry{Name: taken.GetName(), Snapshot: taken})
	if err == nil {
		info.Dir, err = v.DirPath(taken.Dir())
	}
	return &dfsv1.CreateSnapshotReply{Snapshot: info, Index: res.GetIndex()}, err
}

// displacesName reports whether a new snapshot may have taken its name in .snapshot from one of
// another directory.
func (s *Service) displacesName(index dfs.Index) bool {
	v, err := s.View()
	if err != nil {
		return true
	}
	defer v.Close()
	taken, err := v.Snapshot(index)
	if err != nil {
		return true
	}
	same, err := v.SnapshotsAround(taken.Dir(), func(other fsm.Snapshot) bool { return bytes.Equal(other.GetName(), taken.GetName()) })
	return len(same) > 1 || err != nil
}

// newSnapshot returns the command for a request that may be granted.
func (s *Service) newSnapshot(ctx context.Context, r *dfsv1.CreateSnapshotRequest) (*dfsv1.TakeSnapshotCommand, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	caller := r.GetHeader().GetCaller()
	dir, n, err := liveDir(ctx, v, caller, r.GetRef())
	if err != nil {
		return nil, err
	}
	login, err := callauth.MirrorLogin(ctx, v, caller, dir)
	if err != nil {
		return nil, err
	}
	d, err := v.DirSnapshots(dir)
	manages := login != "" || pki.IsAdmin(ctx, caller) || callauth.Provisions(ctx, v, caller, dir)
	switch {
	case err != nil:
		return nil, err
	case manages:
	case !d.GetAllowed():
		return nil, dfserr.Errorf(dfserr.ErrNotPermitted, "only an administrator can take a snapshot of this directory, or allow its owner to")
	case !owns(caller, &n):
		return nil, dfserr.Errorf(dfserr.ErrNotPermitted, "only the directory's owner or an administrator can take a snapshot of it")
	}
	name := r.GetName()
	if len(name) == 0 {
		name = unusedName(v, dir, s.Now().UTC().Format(defaultName))
	}
	if err := v.CheckNewSnapshot(dir, name); err != nil {
		return nil, err
	}
	if !manages {
		if err := v.CheckRetained(fsm.CallerOf(caller), dir); err != nil {
			return nil, err
		}
	}
	cmd := &dfsv1.TakeSnapshotCommand{Directory: uint64(dir), Name: name, Creator: fsm.CallerOf(caller).UID, Protected: manages, Mirror: login}
	return cmd, checkRoomForSchedules(v, dir, d.GetSchedules())
}

// unusedName returns name, with a number appended if a snapshot of the directory has it already.
// That happens after the clock was set back.
func unusedName(v *fsm.View, dir dfs.InodeID, name string) []byte {
	unused := []byte(name)
	for i := 2; ; i++ {
		if _, err := v.SnapshotNamed(dir, unused); err != nil {
			return unused
		}
		unused = fmt.Appendf(nil, "%s.%d", name, i)
	}
}

// checkRoomForSchedules keeps snapshots on request from using up a directory's limit, which would
// stop its schedules.
func checkRoomForSchedules(v *fsm.View, dir dfs.InodeID, rules []*dfsv1.Schedule) error {
	if len(rules) == 0 {
		return nil
	}
	all, err := v.SnapshotsOf(dir)
	free := fsm.MaxSnapshots - 1 - len(all) // a schedule takes a new one before it deletes its oldest
	for _, rule := range rules {
		free -= max(0, int(rule.GetKeep())-len(takenBy(all, rule)))
	}
	if err == nil && free <= 0 {
		return dfserr.Errorf(dfserr.ErrTooBig, "a directory can have %d snapshots, and its schedules need the rest: delete some first", fsm.MaxSnapshots)
	}
	return err
}

// take takes a snapshot (docs/design/snapshots.md#taking-a-snapshot). h is nil for a schedule. The
// command is the only commit point, so a failure leaves nothing behind.
func (s *Service) take(ctx context.Context, h *dfsv1.MutationHeader, cmd *dfsv1.TakeSnapshotCommand) (*dfsv1.Result, error) {
	return s.proposePaused(ctx, dfs.InodeID(cmd.GetDirectory()), &dfsv1.Command{Header: h, Op: &dfsv1.Command_TakeSnapshot{TakeSnapshot: cmd}})
}

// proposePaused commits a command while the chunks below a directory are synced and cannot be
// written.
func (s *Service) proposePaused(ctx context.Context, dir dfs.InodeID, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	for {
		// Without a session, so that a delegation of the caller's own is recalled too.
		deps := &term.Deps{}
		res, err := s.tryPaused(term.WithDeps(ctx, deps), dir, cmd)
		if !errors.Is(err, dfserr.ErrNamesHeld) || len(deps.Conflicts()) == 0 {
			return res, s.nameFile(ctx, cmd.GetHeader(), dir, err)
		}
		if err := s.meta.RecallDirDelegations(ctx, deps); err != nil {
			return nil, err
		}
	}
}

func (s *Service) tryPaused(ctx context.Context, dir dfs.InodeID, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	// A close that returned now would be followed by changes that the snapshot has, while the pause
	// keeps the file's bytes out of it.
	defer s.meta.RefuseContents()()
	if err := s.meta.FlushSessions(ctx); err != nil {
		return nil, err
	}
	if err := s.replicas.Unsynced.AwaitBelow(ctx, dir); err != nil {
		return nil, err
	}
	if err := s.replicas.Configs.SyncBelow(ctx, dir); err != nil {
		return nil, err
	}
	pause := s.replicas.Configs.Pause(dir)
	defer pause.End()
	paused, stop := limitPause(ctx, cmd)
	defer stop()
	release, err := s.drain(paused, pause)
	if err != nil {
		if ctx.Err() == nil {
			err = cmp.Or(context.Cause(paused), err)
		}
		return nil, err
	}
	defer release()
	if err := pause.DateFiles(s.meta.UnrecordedFiles()); err != nil {
		return nil, err
	}
	ctx, done := s.Detach(ctx) // the pause must last until the command is applied
	defer done()
	return s.Propose(ctx, cmd)
}

// patientRounds is how often drain lets moves continue while it waits for primaries.
const patientRounds = 2

// drain returns once no chunk below the paused directory can be written, and no file can be moved
// there before the caller calls release.
func (s *Service) drain(ctx context.Context, pause *chunkconfigs.Pause) (release func(), err error) {
	for round := 1; ; round++ {
		if err := pause.Drain(ctx); err != nil {
			return nil, err
		}
		if release, err = s.HoldMoves(ctx); err != nil {
			return nil, err
		}
		drained, err := pause.Drained()
		if !drained && err == nil && round >= patientRounds { // files keep arriving, so the moves must wait
			drained, err = true, pause.Drain(ctx)
		}
		if drained && err == nil {
			return release, nil
		}
		if release(); err != nil {
			return nil, err
		}
	}
}

// nameFile adds the path of the file to an error about one of its chunks.
func (s *Service) nameFile(ctx context.Context, h *dfsv1.MutationHeader, dir dfs.InodeID, err error) error {
	failed, ok := errors.AsType[*chunkconfigs.ChunkError](err)
	if !ok {
		return err
	}
	file, who := fmt.Sprintf("inode %d", failed.Inode), privileged(ctx, h.GetCaller()) // a schedule is an administrator
	if v, err := s.View(); err == nil {
		if path, ok, _ := snapdiff.FilePath(v.Records(), who, dir, failed.Inode, 0); ok {
			file = fmt.Sprintf("%q", path)
		}
		v.Close()
	}
	return dfserr.Errorf(failed.Err, "no snapshot was taken, because the recent writes to %s in the directory cannot be synced", file)
}
