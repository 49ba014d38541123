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
)

// This file deletes history early if space is short, and lets writers wait for that.

const (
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
	// sparedPoll is how often the leader looks again at history whose deletion would not help.
	sparedPoll = 30 * time.Second
	// sparedLife is how long each snapshot of such history stays the oldest. No new ones replace
	// it.
	sparedLife = time.Hour
)

// history is what the leader remembers of giving way.
type history struct {
	wake chan struct{} // signals that history or its rules have changed, or that a writer waits
	// sparedSince is when the oldest snapshot was first spared in this shortage, or zero. Only
	// trimHistory uses it.
	sparedSince time.Time

	mu        sync.Mutex
	wantedAt  time.Time    // guarded by mu: when a writer last lacked space
	refuser   dfs.ServerID // guarded by mu: the last server that has refused a write; its heartbeats may lag
	sparedAt  time.Time    // guarded by mu: when the leader last found that a deletion would not help
	freeing   bool         // guarded by mu: the space of deleted history may still return
	gaveWay   string       // guarded by mu: why it last gave way
	gaveWayAt time.Time    // guarded by mu
}

// isWanted reports whether a writer waits for space.
func (h *history) isWanted() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.wantedAt) < writerRetry
}

// hasRefused reports whether a writer waits for space on a server.
func (h *history) hasRefused(server dfs.ServerID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.refuser == server && time.Since(h.wantedAt) < writerRetry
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

// turnWritersAway records that waiting would not help them.
func (h *history) turnWritersAway() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sparedAt, h.wantedAt = time.Now(), time.Time{}
}

// recentReason returns why history has given way during the last hour, or "".
func (h *history) recentReason() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.gaveWayAt) >= historyOverdue {
		return ""
	}
	return h.gaveWay
}

// MakeRoom is for a writer that lacks space. It reports whether the writer should wait, because
// history is giving way. full is the chunkserver that has refused the write, or 0.
func (s *Service) MakeRoom(full dfs.ServerID) bool {
	if s.replicas.Settings().ManualSafeMode() { // The leader deletes nothing then.
		return false
	}
	all, err := s.allHistory()
	h := &s.history
	h.mu.Lock()
	defer h.mu.Unlock()
	mayHelp := (len(all) > 0 || err != nil) && time.Since(h.sparedAt) >= writerRetry
	if !mayHelp && !h.freeing {
		return false
	}
	h.wantedAt, h.refuser = time.Now(), cmp.Or(full, h.refuser)
	async.Wake(h.wake)
	return true
}

// UnlessHistoryGivesWay returns the error of a call that needs disk space. If that is a lack of
// space which history may cause, it returns one after which the client tries again.
func (s *Service) UnlessHistoryGivesWay(err error) error {
	if errors.Is(err, dfserr.ErrNoSpace) && !errors.Is(err, dfserr.ErrQuota) && s.MakeRoom(0) {
		return dfserr.Errorf(dfserr.ErrBusy, "history is being deleted to make room (%v)", err)
	}
	return err
}

func tooFull(used, free int64) bool { return used > (used+free)/100*historyFullPercent }

func (s *Service) masterIsFull() bool { return errors.Is(s.CheckSpace(), dfserr.ErrNoSpace) }

// shortage returns why there is no room for history, or "" if there is. The words stay true after
// the shortage has ended.
func (s *Service) shortage() string {
	if s.masterIsFull() {
		return "a master's disk became nearly full"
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
			return fmt.Sprintf("the chunkservers became over %d%% full", historyFullPercent)
		default:
			return fmt.Sprintf("the chunkservers of class %s became over %d%% full", class, historyFullPercent)
		}
	}
	return ""
}

// need returns why history should give way now, or "".
func (s *Service) need() string {
	if why := s.shortage(); why != "" || !s.history.isWanted() {
		return why
	}
	return "a writer lacked space"
}

// giveWayIfNeeded watches the free space until history changes. If space becomes short first, it
// deletes the oldest history, and waits for its space.
func (s *Service) giveWayIfNeeded(ctx context.Context, all []fsm.Snapshot) error {
	why := s.need()
	for ; why == ""; why = s.need() {
		s.history.sparedSince = time.Time{}
		if woken, _ := async.WaitFor(ctx, s.history.wake, historyPoll); woken || ctx.Err() != nil {
			return nil
		}
	}
	if s.replicas.Settings().ManualSafeMode() {
		return nil
	}
	if !s.deletionHelps(ctx) {
		return s.spare(ctx, all)
	}
	count := 1
	if s.history.isWanted() { // A client gives up after a minute, so there is time for few steps.
		count = max(len(all)/2, min(len(all), 2))
	}
	s.Log.Warn("deleting the oldest history", "reason", why, "snapshots", count)
	s.history.beginFreeing(why)
	defer s.history.endFreeing()
	if err := s.deleteScheduled(ctx, all[:count]); err != nil {
		return err
	}
	return s.awaitFreed(ctx, count == len(all) || !s.deletionHelps(ctx))
}

// spare keeps history that holds none of the space that is short. It still ends, but slowly.
func (s *Service) spare(ctx context.Context, all []fsm.Snapshot) error {
	h := &s.history
	h.turnWritersAway()
	h.sparedSince = cmp.Or(h.sparedSince, time.Now())
	if time.Since(h.sparedSince) >= sparedLife {
		h.sparedSince = time.Time{}
		return s.deleteScheduled(ctx, all[:1])
	}
	_, _ = async.WaitFor(ctx, h.wake, sparedPoll)
	return nil
}

// awaitFreed waits until the space of deleted snapshots has returned. Nothing reports that, because
// each chunkserver counts it in the background. So it waits until the used space stops falling.
// Only a new low counts, because other files come and go all the time.
func (s *Service) awaitFreed(ctx context.Context, last bool) error {
	lowest, fellAt := s.replicas.Fleet.Totals().Used, time.Now()
	for {
		if err := async.Sleep(ctx, time.Second); err != nil {
			return err
		}
		purging, err := s.purging()
		if err != nil {
			return err
		}
		if used := s.replicas.Fleet.Totals().Used; purging || used < lowest {
			lowest, fellAt = min(lowest, used), time.Now()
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
