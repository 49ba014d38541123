package snapshots

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// History is a schedule that must not be in anybody's way (docs/design/history.md). This file
// limits its pauses, and ends it. giveway.go deletes it early if space is short.

const (
	// historyPause is how long history may pause writers.
	historyPause = time.Second
	// historyOverdue is how long history may fail before health reports it. It is also how long
	// health reports that history has given way.
	historyOverdue = time.Hour
)

// limitPause returns the context for the pause of a command. That of history is cancelled instead
// of having a deadline, which would make the leader replace the primaries that are merely slow.
func limitPause(ctx context.Context, cmd *dfsv1.Command) (_ context.Context, stop func()) {
	if !cmd.GetTakeSnapshot().GetHistory() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(historyPause, func() {
		cancel(dfserr.Errorf(dfserr.ErrBusy, "the chunkservers have not synced the recent writes within %v", historyPause))
	})
	return ctx, func() {
		timer.Stop()
		cancel(nil)
	}
}

// allHistory returns all history, oldest first.
func (s *Service) allHistory() ([]fsm.Snapshot, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	return v.History()
}

// deleteHistory deletes all history on request.
func (s *Service) deleteHistory(ctx context.Context, h *dfsv1.MutationHeader) (*dfsv1.DeleteSnapshotReply, error) {
	if err := s.checkMutation(h); err != nil {
		return nil, err
	}
	if !pki.IsAdmin(ctx, h.GetCaller()) {
		return nil, dfserr.Errorf(dfserr.ErrNotPermitted, "only an administrator can delete history")
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	all, err := v.History()
	if v.Close(); err != nil {
		return nil, err
	}
	if err := s.deleteScheduled(ctx, all); err != nil {
		return nil, err
	}
	return &dfsv1.DeleteSnapshotReply{Deleted: int64(len(all))}, s.meta.RecallSnapshotNames(ctx)
}

// readHistory returns all history, oldest first, and the part of it that has ended. History ends
// with its rule. It also ends with a restore of the metadata, which may have brought it back after
// its data was freed.
func (s *Service) readHistory() (all, ended []fsm.Snapshot, err error) {
	v, err := s.View()
	if err != nil {
		return nil, nil, err
	}
	defer v.Close()
	if all, err = v.History(); err != nil {
		return nil, nil, err
	}
	for _, one := range all {
		d, err := v.DirSnapshots(one.Dir())
		if err != nil {
			return nil, nil, err
		}
		hasRule := slices.ContainsFunc(d.GetSchedules(), func(rule *dfsv1.Schedule) bool { return takes(rule, one) })
		if !hasRule || dfs.RestoredBetween(one.Index, time.Unix(0, one.GetTimeNs()), v.Index()) {
			ended = append(ended, one)
		}
	}
	return all, ended, nil
}

// trimHistory deletes the history that has ended or must give way. It sleeps while there is none.
func (s *Service) trimHistory(ctx context.Context) {
	// Without the servers that have yet to register, one full server could pass for the cluster.
	_ = s.replicas.Fleet.AwaitRegistrations(ctx) // It fails only with ctx.
	for ctx.Err() == nil {
		all, ended, err := s.readHistory()
		switch {
		case err != nil:
		case len(all) == 0:
			select {
			case <-s.history.wake:
			case <-ctx.Done():
			}
		case s.replicas.Settings().ManualSafeMode():
			_ = async.Sleep(ctx, historyPoll)
		case len(ended) > 0:
			err = s.deleteScheduled(ctx, ended)
		default:
			err = s.giveWayIfNeeded(ctx, all)
		}
		if err != nil && ctx.Err() == nil {
			if errors.Is(err, dfserr.ErrNoSpace) { // A master's disk is too full even for deletions.
				s.history.turnWritersAway()
			}
			s.Log.Warn("cannot delete history; trying again", "error", err)
			_ = async.Sleep(ctx, historyPoll)
		}
	}
}

// historyReport returns nil if the cluster has neither history nor a rule of history.
func (s *Service) historyReport(v *fsm.View, overdue int64) (*dfsv1.HistoryReport, error) {
	all, err := v.History()
	if err != nil || len(all) == 0 && !s.scheduler.hasHistory() {
		return nil, err
	}
	r := &dfsv1.HistoryReport{Snapshots: int64(len(all)), OverdueRules: overdue}
	for _, one := range all {
		r.RetainedBytes += one.GetRetainedBytes()
	}
	if len(all) > 0 {
		r.OldestNs = all[0].GetTimeNs()
	}
	r.GaveWay = cmp.Or(s.shortage(), s.history.recentReason())
	return r, nil
}
