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
	dfsv1 "dfs/proto/dfs/v1"
)

// A schedule divides time into periods of its interval, counted in UTC, and takes a snapshot in
// each period other than that of its newest snapshot. It compares periods for equality and orders
// its snapshots by index, so a jump of the clock in either direction costs only one snapshot.

const (
	// scheduleParallel is how many directories get their snapshots at a time.
	scheduleParallel = 8
	// scheduleTimeout bounds one attempt.
	scheduleTimeout = time.Minute
	// scheduleRetry is the longest pause after a failure, and between two looks at the clock.
	scheduleRetry = 30 * time.Second
	// failuresToReport is how often a rule must fail in a row before health reports it.
	failuresToReport = 3
)

// ruleID identifies a schedule.
type ruleID struct {
	dir     dfs.InodeID
	every   time.Duration
	history bool
}

func idOf(dir dfs.InodeID, rule *dfsv1.Schedule) ruleID {
	return ruleID{dir, time.Duration(rule.GetEveryNs()), rule.GetHistory()}
}

// ruleState is what the leader remembers of a schedule.
type ruleState struct {
	period   time.Time // the start of the period that needs nothing more
	keep     uint32    // the setting with which that was established
	failures int       // in a row
	failure  string
	since    time.Time // of the first of those failures
	retryAt  time.Time
}

// scheduler is the soft state of the schedules.
type scheduler struct {
	wake  chan struct{} // signals that a schedule has changed, or that runDue has ended
	slots chan struct{} // has a token for each directory that is getting its snapshots

	mu    sync.Mutex
	rules map[ruleID]ruleState // guarded by mu
	busy  map[dfs.InodeID]bool // guarded by mu; directories whose rules are running or wait for a slot
}

func newScheduler() *scheduler {
	return &scheduler{wake: make(chan struct{}, 1), slots: make(chan struct{}, scheduleParallel), busy: map[dfs.InodeID]bool{}}
}

func (sc *scheduler) setBusy(dir dfs.InodeID, busy bool) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if busy {
		sc.busy[dir] = true
	} else {
		delete(sc.busy, dir)
	}
}

// runSchedules takes and deletes the scheduled snapshots. It sleeps while there are no schedules.
func (s *Service) runSchedules(ctx context.Context) {
	for ctx.Err() == nil {
		rules, err := s.readSchedules()
		if err != nil {
			s.Log.Warn("cannot read the snapshot schedules", "error", err)
			_ = async.Sleep(ctx, scheduleRetry)
			continue
		}
		due, wait := s.scheduler.plan(rules, s.Now())
		switch {
		case len(rules) == 0:
			select {
			case <-s.scheduler.wake:
			case <-ctx.Done():
			}
		case len(due) == 0 || s.replicas.Settings().ManualSafeMode():
			_, _ = async.WaitFor(ctx, s.scheduler.wake, wait)
		default:
			// In the background, because a snapshot can wait for a chunkserver for several periods.
			for dir := range due {
				s.scheduler.setBusy(dir, true)
			}
			s.Go(func(ctx context.Context) { s.runDue(ctx, due) })
		}
	}
}

func (s *Service) readSchedules() (map[dfs.InodeID][]*dfsv1.Schedule, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	if totals, err := v.SnapshotTotals(); err != nil || totals.GetSchedules() == 0 {
		return nil, err
	}
	rules := map[dfs.InodeID][]*dfsv1.Schedule{}
	err = v.SnapshotDirs(0, func(dir dfs.InodeID, d *dfsv1.DirectorySnapshots) bool {
		if m, _ := v.MirrorAbove(dir); len(d.GetSchedules()) > 0 && !m.GetUnfinished() { // the end of the round wakes the scheduler
			rules[dir] = d.GetSchedules()
		}
		return true
	})
	return rules, err
}

// plan returns the rules that are due, and how long it is until the next of the others. It forgets
// the rules that no longer exist.
func (sc *scheduler) plan(all map[dfs.InodeID][]*dfsv1.Schedule, now time.Time) (due map[dfs.InodeID][]*dfsv1.Schedule, wait time.Duration) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	known := sc.rules
	sc.rules, due, wait = map[ruleID]ruleState{}, map[dfs.InodeID][]*dfsv1.Schedule{}, scheduleRetry
	for dir, rules := range all {
		for _, rule := range rules {
			id := idOf(dir, rule)
			state, period := known[id], now.Truncate(id.every)
			sc.rules[id] = state
			switch left := time.Until(state.retryAt); {
			case left > 0:
				wait = min(wait, left)
			case sc.busy[dir], state.period.Equal(period) && state.keep == rule.GetKeep():
				wait = min(wait, period.Add(id.every).Sub(now))
			default:
				due[dir] = append(due[dir], rule)
			}
		}
	}
	return due, wait
}

// runDue runs the rules of directories that are marked as busy, and removes the marks.
func (s *Service) runDue(ctx context.Context, due map[dfs.InodeID][]*dfsv1.Schedule) {
	var running sync.WaitGroup
	for _, dir := range slices.Sorted(maps.Keys(due)) {
		s.scheduler.slots <- struct{}{} // its holders end with ctx
		running.Go(func() {
			s.runRules(ctx, dir, due[dir])
			s.scheduler.setBusy(dir, false)
			<-s.scheduler.slots
		})
	}
	running.Wait()
	async.Wake(s.scheduler.wake)
}

// runRules runs rules of one directory, one after the other.
func (s *Service) runRules(ctx context.Context, dir dfs.InodeID, rules []*dfsv1.Schedule) {
	for _, rule := range rules {
		id, now := idOf(dir, rule), s.Now()
		err := s.runRule(ctx, id, now)
		if ctx.Err() != nil {
			return
		}
		failures := s.scheduler.record(id, rule.GetKeep(), now, err)
		if failures == failuresToReport || failures == 1 && !id.history { // History often has to try again.
			s.Log.Warn("cannot take a scheduled snapshot; trying again", "directory", uint64(dir), "every", id.every, "error", err)
		}
	}
}

// runRule takes a rule's snapshot for the period of now, if it needs one, and then deletes those
// that the rule no longer keeps.
func (s *Service) runRule(ctx context.Context, id ruleID, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, scheduleTimeout)
	defer cancel()
	unlock, err := s.scheduling.Lock(ctx, id.dir)
	if err != nil {
		return err
	}
	defer unlock()
	if id.history {
		defer async.Wake(s.history.wake)
	}
	dir := &dfsv1.Ref{Inode: uint64(id.dir)}
	cmd, err := s.nextSnapshot(id, now)
	if cmd != nil && err == nil {
		if _, err = s.take(ctx, nil, cmd); err == nil {
			s.audit(ctx, &dfsv1.CreateSnapshotRequest{Header: asRoot(), Ref: dir, Name: cmd.GetName()}, &dfsv1.CreateSnapshotReply{})
		}
	}
	// After a failure too, because the surplus may be what has filled the disk or the directory's
	// limit.
	surplus, readErr := s.surplus(id)
	return cmp.Or(s.deleteScheduled(ctx, surplus), err, readErr)
}

// deleteScheduled deletes snapshots of schedules, unless they have been renamed meanwhile.
func (s *Service) deleteScheduled(ctx context.Context, snapshots []fsm.Snapshot) error {
	defer s.purger.Wake()
	for _, old := range snapshots {
		dir := &dfsv1.Ref{Inode: uint64(old.Dir())}
		cmd := deletion(old.Index)
		cmd.GetDeleteSnapshot().Scheduled = true
		if _, err := s.Propose(ctx, cmd); err == nil {
			s.audit(ctx, &dfsv1.DeleteSnapshotRequest{Header: asRoot(), Ref: dir, Name: old.GetName()}, &dfsv1.DeleteSnapshotReply{})
		} else if !errors.Is(err, dfserr.ErrNotExist) {
			return err
		}
	}
	return nil
}

func asRoot() *dfsv1.MutationHeader { return &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}} }

// nextSnapshot returns the command for a rule's next snapshot. It returns nil if the rule has one
// for this period, or if nothing has changed since its last. History goes on until nothing has
// changed since its oldest, so that it keeps no removed data for good.
func (s *Service) nextSnapshot(id ruleID, now time.Time) (*dfsv1.TakeSnapshotCommand, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	rule, taken, err := ruleIn(v, id)
	if rule == nil || err != nil {
		return nil, err
	}
	if len(taken) > 0 {
		last := taken[len(taken)-1]
		if time.Unix(0, last.GetTimeNs()).Truncate(id.every).Equal(now.Truncate(id.every)) {
			return nil, nil
		}
		compared := last
		if id.history {
			compared = taken[0]
		}
		if changed, err := v.ChangedSince(compared.Index); !changed || err != nil {
			return nil, err
		}
	}
	if err := s.CheckSpace(); err != nil {
		return nil, dfserr.Errorf(err, "a master's disk is nearly full")
	}
	name := scheduledName(now, id.every)
	if id.history {
		if why := s.need(); why != "" {
			return nil, dfserr.Errorf(dfserr.ErrNoSpace, "%s", why)
		}
		name += "-history"
	}
	cmd := &dfsv1.TakeSnapshotCommand{
		Directory: uint64(id.dir), Name: unusedName(v, id.dir, name), EveryNs: rule.GetEveryNs(), Protected: true, History: id.history,
	}
	return cmd, v.CheckNewSnapshot(id.dir, cmd.GetName())
}

// surplus returns a rule's oldest snapshots, beyond those that it keeps.
func (s *Service) surplus(id ruleID) ([]fsm.Snapshot, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	rule, taken, err := ruleIn(v, id)
	if rule == nil || err != nil {
		return nil, err
	}
	return taken[:max(0, len(taken)-int(rule.GetKeep()))], nil
}

// ruleIn returns a rule and its snapshots, oldest first. The rule is nil if it has been removed.
func ruleIn(v *fsm.View, id ruleID) (*dfsv1.Schedule, []fsm.Snapshot, error) {
	d, err := v.DirSnapshots(id.dir)
	i := slices.IndexFunc(d.GetSchedules(), func(r *dfsv1.Schedule) bool { return idOf(id.dir, r) == id })
	if i < 0 || err != nil {
		return nil, nil, err
	}
	all, err := v.SnapshotsOf(id.dir)
	return d.GetSchedules()[i], takenBy(all, d.GetSchedules()[i]), err
}

// takenBy returns those of a directory's snapshots that a rule has taken.
func takenBy(all []fsm.Snapshot, rule *dfsv1.Schedule) []fsm.Snapshot {
	return slices.DeleteFunc(slices.Clone(all), func(s fsm.Snapshot) bool { return !takes(rule, s) })
}

func takes(rule *dfsv1.Schedule, s fsm.Snapshot) bool {
	return s.GetEveryNs() == rule.GetEveryNs() && s.GetHistory() == rule.GetHistory()
}

// scheduledName returns a name such as 20260131T230000Z-1h. Such names sort by time.
func scheduledName(now time.Time, every time.Duration) string {
	unit, suffix := time.Second, "s"
	switch {
	case every%(24*time.Hour) == 0:
		unit, suffix = 24*time.Hour, "d"
	case every%time.Hour == 0:
		unit, suffix = time.Hour, "h"
	case every%time.Minute == 0:
		unit, suffix = time.Minute, "m"
	}
	return fmt.Sprintf("%s-%d%s", now.UTC().Format("20060102T150405Z"), every/unit, suffix)
}

// record stores the outcome of an attempt that began at now, and returns the number of failures in
// a row.
func (sc *scheduler) record(id ruleID, keep uint32, now time.Time, err error) (failures int) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	state := ruleState{period: now.Truncate(id.every), keep: keep}
	if err != nil {
		before := sc.rules[id]
		state = ruleState{failures: before.failures + 1, failure: dfserr.Words(err), since: cmp.Or(before.since, now)}
		state.retryAt = time.Now().Add(min(id.every, scheduleRetry))
	}
	sc.rules[id] = state
	return state.failures
}

func (sc *scheduler) describe(dir dfs.InodeID, rule *dfsv1.Schedule) *dfsv1.SnapshotRule {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	out := &dfsv1.SnapshotRule{EveryNs: rule.GetEveryNs(), Keep: rule.GetKeep(), History: rule.GetHistory()}
	if state := sc.rules[idOf(dir, rule)]; state.failures > 0 {
		out.Failure, out.FailingSinceNs = state.failure, state.since.UnixNano()
	}
	return out
}

// failing returns the ordinary rules that keep failing, by directory and interval, and the number
// of rules of history that are overdue.
func (sc *scheduler) failing(now time.Time) (ids []ruleID, overdue int64) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for id, state := range sc.rules {
		switch {
		case state.failures < failuresToReport:
		case !id.history:
			ids = append(ids, id)
		case now.Sub(state.since) >= historyOverdue:
			overdue++
		}
	}
	slices.SortFunc(ids, func(a, b ruleID) int { return cmp.Or(cmp.Compare(a.dir, b.dir), cmp.Compare(a.every, b.every)) })
	return ids, overdue
}

// hasHistory reports whether some rule is one of history.
func (sc *scheduler) hasHistory() bool {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for id := range sc.rules {
		if id.history {
			return true
		}
	}
	return false
}
