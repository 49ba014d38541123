package snapshots

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file prepares and commits the steps of mirrors (docs/adr/0101-mirrors.md). The state machine
// decides whether a step is allowed, so a retry gets the reply of its first attempt.

const (
	// These bound the partial round in a step and the rest of it, and with them a mirror's record.
	maxPartialBytes = 48 * dfs.KiB
	maxStepBytes    = 12 * dfs.KiB
	// These bound the two parts of protect.
	recallTimeout = 30 * time.Minute
	pauseTimeout  = 8 * time.Second
)

// ChangeMirror takes one step of a mirror.
func (s *Service) ChangeMirror(ctx context.Context, r *dfsv1.ChangeMirrorRequest) (*dfsv1.ChangeMirrorReply, error) {
	h := r.GetHeader()
	if err := cmp.Or(s.checkMutation(h), s.checkStep(ctx, h.GetCaller(), r.GetStep())); err != nil {
		return nil, err
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	dir, _, err := liveDir(ctx, v, h.GetCaller(), r.GetRef())
	before, readErr := v.DirSnapshots(dir)
	if v.Close(); err != nil || readErr != nil {
		return nil, cmp.Or(err, readErr)
	}
	res, err := s.commitStep(ctx, dir, before, stepCommand(h, dir, r.GetStep()))
	s.purger.Wake()
	async.Wake(s.scheduler.wake)
	was, now := before.GetMirror(), res.GetMirror()
	if err == nil && (was.GetPair().GetOwn() != now.GetPair().GetOwn() || !proto.Equal(was.GetPartial().GetPair(), now.GetPartial().GetPair())) {
		err = s.meta.RecallSnapshotNames(ctx)
	}
	if err == nil {
		v, err = s.View()
	}
	if err != nil {
		return nil, err
	}
	defer v.Close()
	info, err := s.describeMirror(v, fsm.Mirror{Dir: dir, MirrorRecord: now})
	return &dfsv1.ChangeMirrorReply{Mirror: info, Kept: res.GetKept(), Index: res.GetIndex()}, err
}

func (s *Service) checkStep(ctx context.Context, c *dfsv1.Caller, step *dfsv1.MirrorStep) error {
	switch kind := step.GetKind(); {
	case !pki.IsAdmin(ctx, c):
		return dfserr.Errorf(dfserr.ErrNotPermitted, "only an administrator can change a mirror")
	case kind < dfsv1.MirrorStep_ADD || kind > dfsv1.MirrorStep_REMOVE:
		return dfserr.Errorf(dfserr.ErrUnsupported, "step %d of a mirror", kind)
	case proto.Size(step.GetPartial()) > maxPartialBytes:
		return dfserr.Errorf(dfserr.ErrTooBig, "too many entries are outdated: their list exceeds %d bytes", maxPartialBytes)
	case proto.Size(step)-proto.Size(step.GetPartial()) > maxStepBytes:
		return dfserr.Errorf(dfserr.ErrTooBig, "a mirror's step of %d bytes, the limit is %d", proto.Size(step), maxStepBytes)
	case kind <= dfsv1.MirrorStep_ADOPT && (step.GetSource() == nil || step.GetMaxLagNs() <= 0):
		return dfserr.Errorf(dfserr.ErrInvalid, "a mirror needs a source, and a positive limit on its lag")
	case kind == dfsv1.MirrorStep_STOP && step.GetReason() == "":
		return dfserr.Errorf(dfserr.ErrInvalid, "a mirror cannot stop without a reason")
	}
	return nil
}

func stepCommand(h *dfsv1.MutationHeader, dir dfs.InodeID, step *dfsv1.MirrorStep) *dfsv1.Command {
	return &dfsv1.Command{Header: h, Op: &dfsv1.Command_Mirror{Mirror: &dfsv1.MirrorCommand{Directory: uint64(dir), Step: step}}}
}

// commitStep pauses the writers for the steps that need that. d is the directory's record. If it is
// outdated, the state machine refuses the steps that carry a version.
func (s *Service) commitStep(ctx context.Context, dir dfs.InodeID, d *dfsv1.DirectorySnapshots, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	m, step := fsm.Mirror{MirrorRecord: d.GetMirror()}, cmd.GetMirror().GetStep()
	switch kind := step.GetKind(); {
	case kind == dfsv1.MirrorStep_ADD, kind == dfsv1.MirrorStep_ADOPT, kind == dfsv1.MirrorStep_DEMOTE:
		return s.protect(ctx, dir, cmd)
	case kind == dfsv1.MirrorStep_FAIL, kind == dfsv1.MirrorStep_STOP, !m.IsCopy():
	case kind == dfsv1.MirrorStep_REMOVE, m.GetUnfinished():
		return s.proposePaused(ctx, dir, cmd)
	case kind == dfsv1.MirrorStep_OPEN: // otherwise frequent rounds could starve the schedules
		for _, rule := range d.GetSchedules() {
			err := s.runRule(ctx, idOf(dir, rule), s.Now())
			if err != nil && !errors.Is(err, dfserr.ErrConflict) && !rule.GetHistory() { // History must not stop a mirror.
				return nil, dfserr.Errorf(err, "cannot take the scheduled snapshot of the last round")
			}
		}
	}
	ctx, release := s.Detach(ctx) // the scheduler and the purger must see the command
	defer release()
	return s.Propose(ctx, cmd)
}

// protect commits a step that closes a tree to its clients. It first collects the changes that they
// have acknowledged to programs by themselves, because those would be refused afterwards.
// In a large tree that outlasts one attempt of the call, whose retries then wait for the lock.
func (s *Service) protect(ctx context.Context, dir dfs.InodeID, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	unlock, err := s.draining.Lock(ctx, dir)
	if err != nil {
		return nil, err
	}
	defer unlock()
	detached, release := s.Detach(ctx)
	defer release()
	res, err := s.Propose(detached, stepCommand(nil, dir, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_DRAIN}))
	if err != nil {
		return nil, err
	}
	if res.GetMirror().GetDraining() {
		// If this fails, the directory is listed as pending until the step is repeated.
		defer func() {
			_, _ = s.Propose(detached, stepCommand(nil, dir, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_UNDRAIN}))
		}()
		ctx, cancel := context.WithTimeout(detached, recallTimeout)
		defer cancel()
		if err := s.meta.RecallTree(ctx, dir); err != nil {
			return nil, err
		}
		if err := s.meta.RecallWritesBelow(ctx, dir); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(detached, pauseTimeout)
	defer cancel()
	return s.proposePaused(ctx, dir, cmd)
}
