package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// History is a schedule that must not be in anybody's way (docs/design/history.md). This file
// limits its pauses, and deletes it early if space is short.

const (
	// historyPause is how long history may pause writers.
	historyPause = time.Second
	// historyFullPercent is how full a class of chunkservers may be before history gives way.
	historyFullPercent = 80
	// historyPoll is how often the leader looks at the free space while there is history.
	historyPoll = 2 * time.Second
	// freeingTime is how long the used space must not have fallen before a deletion counts as
	// complete. urgentFreeingTime applies while writers wait, and more history could go.
	freeingTime       = 15 * time.Second
	urgentFreeingTime = 4 * time.Second
	// writerRetry is longer than a client pauses between two attempts.
	writerRetry = 2 * time.Second
	// historyOverdue is how long history may fail before health reports it. It is also how long
	// health reports that history has given way.
	historyOverdue = time.Hour
)

// history is what the leader remembers of giving way.
type history struct {
	wake chan struct{} // signals that history or its rules have changed, or that a writer waits

	mu        sync.Mutex
	wantedAt  time.Time // guarded by mu: when a writer last lacked space
	freeing   bool      // guarded by mu: the space of deleted history may still return
	gaveWay   string    // guarded by mu: why it last gave way
	gaveWayAt time.Time // guarded by mu
}

// isWanted reports whether a writer waits for space.
func (h *history) isWanted() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.wantedAt) < writerRetry
}

func (h *history) beginFreeing(why string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.freeing, h.gaveWay, h.gaveWayAt = true, why, time.Now()
}

func (h *history) endFreeing() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.freeing = false
}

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

// MakeRoom is for a writer that lacks space. It reports whether the writer should wait, because
// history is giving way.
func (s *Service) MakeRoom() bool {
	all, err := s.allHistory()
	h := &s.history
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(all) == 0 && err == nil && !h.freeing {
		return false
	}
	h.wantedAt = time.Now()
	async.Wake(h.wake)
	return true
}

// UnlessHistoryGivesWay returns the error of a call that needs disk space. If that is a lack of
// space which history may cause, it returns one after which the client tries again. Failed disks
// give the same error, and must not end history.
func (s *Service) UnlessHistoryGivesWay(err error) error {
	if errors.Is(err, dfserr.ErrNoSpace) && !errors.Is(err, dfserr.ErrQuota) && s.someNodeIsFull() && s.MakeRoom() {
		return dfserr.Errorf(dfserr.ErrBusy, "history is being deleted to make room (%v)", err)
	}
	return err
}

// someNodeIsFull reports whether a master or a chunkserver is nearly full.
func (s *Service) someNodeIsFull() bool {
	for id, server := range s.replicas.Fleet.States() {
		if !s.replicas.Fleet.Dead(id) && tooFull(server.Used, server.Free) {
			return true
		}
	}
	return errors.Is(s.CheckSpace(), dfserr.ErrNoSpace)
}

func tooFull(used, free int64) bool { return used > (used+free)/100*historyFullPercent }

// shortage returns why there is no room for history, or "" if there is.
func (s *Service) shortage() string {
	if errors.Is(s.CheckSpace(), dfserr.ErrNoSpace) {
		return "a master's disk is nearly full"
	}
	used, free := map[string]int64{}, map[string]int64{}
	for id, server := range s.replicas.Fleet.States() {
		if !s.replicas.Fleet.Dead(id) {
			used[server.Class] += server.Used
			free[server.Class] += server.Free
		}
	}
	for _, class := range slices.Sorted(maps.Keys(used)) {
		switch {
		case !tooFull(used[class], free[class]):
		case class == "":
			return fmt.Sprintf("the chunkservers are over %d%% full", historyFullPercent)
		default:
			return fmt.Sprintf("the chunkservers of class %s are over %d%% full", class, historyFullPercent)
		}
	}
	return ""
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
			s.Log.Warn("cannot delete history; trying again", "error", err)
			_ = async.Sleep(ctx, historyPoll)
		}
	}
}

// giveWayIfNeeded watches the free space until history changes. If space becomes short first, it
// deletes the oldest history, and waits for its space.
func (s *Service) giveWayIfNeeded(ctx context.Context, all []fsm.Snapshot) error {
	why := s.shortage()
	for ; why == "" && !s.history.isWanted(); why = s.shortage() {
		if woken, _ := async.WaitFor(ctx, s.history.wake, historyPoll); woken || ctx.Err() != nil {
			return nil
		}
	}
	if s.replicas.Settings().ManualSafeMode() {
		return nil
	}
	count := 1
	if s.history.isWanted() { // A client gives up after a minute, so there is time for few steps.
		why, count = cmp.Or(why, "a writer has lacked space"), max(len(all)/2, min(len(all), 2))
	}
	s.Log.Warn("deleting the oldest history", "reason", why, "snapshots", count)
	s.history.beginFreeing(why)
	defer s.history.endFreeing()
	if err := s.deleteScheduled(ctx, all[:count]); err != nil {
		return err
	}
	return s.awaitFreed(ctx, count == len(all))
}

// awaitFreed waits until the space of deleted snapshots has returned. Nothing reports that, because
// each chunkserver counts it in the background. So it waits until the used space stops falling.
func (s *Service) awaitFreed(ctx context.Context, last bool) error {
	used, fellAt := s.replicas.Fleet.Totals().Used, time.Now()
	for {
		if err := async.Sleep(ctx, time.Second); err != nil {
			return err
		}
		purging, err := s.purging()
		if err != nil {
			return err
		}
		before := used
		if used = s.replicas.Fleet.Totals().Used; purging || used < before {
			fellAt = time.Now()
		}
		if quiet := time.Since(fellAt); quiet >= freeingTime || quiet >= urgentFreeingTime && !last && s.history.isWanted() {
			return nil
		}
	}
}

func (s *Service) purging() (bool, error) {
	v, err := s.View()
	if err != nil {
		return false, err
	}
	defer v.Close()
	totals, err := v.SnapshotTotals()
	return totals.GetDeleting() > 0, err
}

// historyReport returns nil if the cluster has neither history nor a rule of history.
func (s *Service) historyReport(v *fsm.View, overdue int64) (*dfsv1.HistoryReport, error) {
	all, err := v.History()
	if err != nil || len(all) == 0 && !s.scheduler.hasHistory() {
		return nil, err
	}
	r := &dfsv1.HistoryReport{Snapshots: int64(len(all)), GaveWay: s.shortage(), OverdueRules: overdue}
	for _, one := range all {
		r.RetainedBytes += one.GetRetainedBytes()
	}
	if len(all) > 0 {
		r.OldestNs = all[0].GetTimeNs()
	}
	h := &s.history
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.gaveWayAt) < historyOverdue {
		r.GaveWay = cmp.Or(r.GetGaveWay(), h.gaveWay)
	}
	return r, nil
}
