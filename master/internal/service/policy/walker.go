package policy

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/fsm"
)

const (
	// The walker rests restFactor times as long as it has worked. With the garbage collector's
	// share, that keeps it below a twentieth of a core. It may work for burst without a rest, so
	// that a small tree is counted at once. A step is charged at most maxCharge, because a longer
	// one has waited.
	restFactor = 29
	burst      = 100 * time.Millisecond
	maxCharge  = 50 * time.Millisecond

	// After a change, the next pass over a tree begins after an eighth of its idle time, within
	// these limits. It follows after at least retryPause if only the chunkservers may have changed.
	minPause   = 200 * time.Millisecond
	maxPause   = 10 * time.Minute
	retryPause = 2 * time.Second

	// keepAsked is how long the counts of a path without a policy of its own are kept after a
	// question.
	keepAsked = time.Hour
)

// tree is a directory with a policy, or a path below one whose status was requested.
type tree struct {
	ruled   bool      // it has a policy of its own, so it is counted without being asked for
	askedAt time.Time // zero if it was not
	wanted  bool      // a pass must begin, although nothing may have changed
	running *counts   // a copy of those of the pass in progress, or nil
	last    *counts   // of the last complete pass, or nil; not modified
	endedAt time.Time // of that pass

	pass *pass // owned by walker.run
}

// walker makes passes over the trees, which take turns by pages. Without changes of the namespace
// it reads only the trees that have something left to do.
type walker struct {
	work *workers
	// finalizeSoon is meta.Service.FinalizeSoon.
	finalizeSoon func(dfs.InodeID) bool

	changedAt atomic.Uint64 // the index of the last command that changed an inode
	changed   chan struct{} // capacity 1; signals such a command
	wake      chan struct{} // capacity 1; signals a new policy or a question
	reload    atomic.Bool   // the policies may have changed

	mu      sync.Mutex
	trees   map[dfs.InodeID]*tree // guarded by mu, with their fields
	counted async.Broadcast       // notified under mu when a pass ends

	turns      []dfs.InodeID // owned by run; the trees that get a page in this round
	restUntil  time.Time     // owned by run
	widestCode int           // owned by run; the most fragments that any policy asks for
}

func newWalker(work *workers, finalizeSoon func(dfs.InodeID) bool) *walker {
	w := &walker{
		work: work, finalizeSoon: finalizeSoon, changed: make(chan struct{}, 1), wake: make(chan struct{}, 1), trees: map[dfs.InodeID]*tree{},
	}
	w.reload.Store(true)
	return w
}

// noteChange records a command that has changed inodes, and that no view may show yet.
func (w *walker) noteChange(index dfs.Index) {
	w.changedAt.Store(uint64(index))
	async.Wake(w.changed)
}

// notePolicy records that a directory's policy has been set or removed at an index.
func (w *walker) notePolicy(index dfs.Index) {
	w.changedAt.Store(max(w.changedAt.Load(), uint64(index))) // the tree above it has lost or gained files
	w.reload.Store(true)
	async.Wake(w.wake)
}

// run walks until ctx ends.
func (w *walker) run(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		next, watch, err := w.step()
		if err != nil {
			w.work.log.Warn("cannot read the files of a storage policy; trying again", "error", err)
			next = time.Now().Add(retryPause)
		}
		if async.Sleep(ctx, w.rest(began, time.Now())) == nil {
			w.await(ctx, next, watch)
		}
	}
}

// rest returns how long the walker must rest after a step.
func (w *walker) rest(began, now time.Time) time.Duration {
	const stretch = restFactor + 1
	if earliest := began.Add(-stretch * burst); w.restUntil.Before(earliest) {
		w.restUntil = earliest
	}
	w.restUntil = w.restUntil.Add(async.Rest(stretch, now.Sub(began), maxCharge))
	return w.restUntil.Sub(now)
}

// await waits for a time, unless that is zero, or for a reason to look at the trees earlier. With
// watch, any change of the namespace is one.
func (w *walker) await(ctx context.Context, until time.Time, watch bool) {
	var due <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		due = timer.C
	}
	var changed <-chan struct{}
	if watch {
		changed = w.changed
	}
	select {
	case <-due:
	case <-changed:
	case <-w.wake:
	case <-ctx.Done():
	}
}

// step reads one page, if any tree is due. It returns the arguments for await.
func (w *walker) step() (next time.Time, watch bool, err error) {
	if w.reload.Swap(false) {
		if err := w.readPolicies(); err != nil {
			w.reload.Store(true)
			return next, false, err
		}
	}
	if len(w.turns) == 0 {
		if w.turns, next, watch = w.schedule(time.Now()); len(w.turns) == 0 {
			return next, watch, nil
		}
	}
	v, err := w.work.meta.View()
	if err != nil {
		return next, false, err
	}
	defer v.Close()
	v.BypassCache()
	if counted, err := v.Counted(); !counted { // the homes of files are unknown
		return time.Now().Add(retryPause), false, err
	}
	top := w.turns[0]
	w.turns = w.turns[1:]
	return time.Now(), false, w.advance(v, top)
}

// readPolicies makes a tree for each policy, and has those counted whose policy is new.
func (w *walker) readPolicies() error {
	v, err := w.work.meta.View()
	if err != nil {
		return err
	}
	defer v.Close()
	policies := map[dfs.InodeID]fsm.Policy{}
	if err := v.Policies(dfs.RootInode, 0, func(p fsm.Policy) bool {
		policies[p.Dir] = p
		return true
	}); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for top, t := range w.trees {
		_, t.ruled = policies[top]
	}
	w.widestCode = 0
	for top, p := range policies {
		w.widestCode = max(w.widestCode, p.Code().Fragments())
		t := w.treeLocked(top)
		t.ruled, t.wanted = true, t.wanted || !t.last.follow(p) && !t.running.follow(p)
	}
	return nil
}

// follow reports whether there are counts, and they were made under a policy.
func (c *counts) follow(p fsm.Policy) bool {
	return c != nil && c.policy.Dir == p.Dir && proto.Equal(c.policy.StoragePolicy, p.StoragePolicy)
}

func (w *walker) treeLocked(top dfs.InodeID) *tree {
	if w.trees[top] == nil {
		w.trees[top] = &tree{}
	}
	return w.trees[top]
}

// schedule returns the trees that are due. If there are none, it returns the arguments for await.
func (w *walker) schedule(now time.Time) (due []dfs.InodeID, next time.Time, watch bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.trees, func(_ dfs.InodeID, t *tree) bool { return !t.ruled && now.Sub(t.askedAt) > keepAsked })
	for top, t := range w.trees {
		switch {
		case t.wanted || t.running != nil:
			due = append(due, top)
		case t.ruled && t.last != nil:
			changed := dfs.Index(w.changedAt.Load()) > t.last.index
			watch = watch || !changed
			if at := t.dueAt(changed); at.IsZero() {
				continue
			} else if !at.After(now) {
				due = append(due, top)
			} else if next.IsZero() || at.Before(next) {
				next = at
			}
		}
	}
	slices.Sort(due)
	return due, next, watch
}

// dueAt returns when the next pass over a tree should begin, or zero if none is needed. changed
// says whether the namespace has changed since the last one began.
func (t *tree) dueAt(changed bool) (at time.Time) {
	pause := min(max(time.Duration(t.last.policy.GetAfterNs())/8, minPause), maxPause)
	soonest := t.endedAt.Add(pause)
	if changed {
		return soonest
	}
	for why, a := range t.last.byReason {
		switch why := reason(why); {
		case a.files == 0:
		case why == moving || why == encoding || why == decoding || why == closing: // the queue may have been full
			return t.endedAt.Add(min(pause, retryPause))
		case why.mayPass():
			at = t.endedAt.Add(max(pause, retryPause))
		}
	}
	if idleAt := t.last.nextIdleAt; !idleAt.IsZero() && (at.IsZero() || idleAt.Before(at)) {
		if at = idleAt; at.Before(soonest) {
			at = soonest
		}
	}
	return at
}

// advance reads the next page of a tree. It begins a new pass if the tree's policy has changed.
func (w *walker) advance(v *fsm.View, top dfs.InodeID) error {
	n, exists, err := v.Inode(top)
	var policy fsm.Policy
	if exists {
		policy, err = v.PolicyOf(top, &n)
	}
	if err != nil {
		return err
	}
	w.mu.Lock()
	t := w.trees[top]
	switch {
	case t == nil:
	case policy.Dir == 0:
		delete(w.trees, top)
		w.counted.Notify()
		t = nil
	case !t.running.follow(policy):
		t.wanted, t.pass = false, &pass{top: top, counts: counts{policy: policy, beganAt: time.Now(), index: v.Index()}}
		if n.IsDir() {
			t.pass.enter(v)
		} else if n.IsRegular() {
			t.pass.file = &position{id: top}
		}
	}
	w.mu.Unlock()
	if t == nil {
		return nil
	}
	p := page{pass: t.pass, walker: w, v: v, paused: w.work.paused(), left: pageItems}
	p.judge = judge{Policy: policy, now: w.work.meta.Now(), storage: w.work.storage, setbacks: &w.work.setbacks}
	ended, err := p.read()

	w.mu.Lock()
	defer w.mu.Unlock()
	switch t.running = new(p.counts); {
	case err != nil:
		t.running, t.pass, t.wanted = nil, nil, true
	case ended:
		t.last, t.running, t.pass, t.endedAt = t.running, nil, nil, time.Now()
		w.counted.Notify()
	}
	return err
}

// count has trees counted, and waits until that is done or ctx ends.
func (w *walker) count(ctx context.Context, tops []dfs.InodeID) {
	askedAt := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, top := range tops {
		t := w.treeLocked(top)
		t.wanted, t.askedAt = true, askedAt
	}
	async.Wake(w.wake)
	pending := func(top dfs.InodeID) bool {
		t := w.trees[top]
		return t != nil && (t.last == nil || t.last.beganAt.Before(askedAt) || t.wanted && t.askedAt.Equal(askedAt))
	}
	for ctx.Err() == nil && slices.ContainsFunc(tops, pending) {
		ended := w.counted.Next()
		w.mu.Unlock()
		select {
		case <-ended:
		case <-ctx.Done():
		}
		w.mu.Lock()
	}
}

// latest returns the best counts of a tree under a policy, and whether they are complete.
func (w *walker) latest(top dfs.InodeID, p fsm.Policy) (c *counts, complete bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch t := w.trees[top]; {
	case t != nil && t.last.follow(p):
		return t.last, true
	case t != nil && t.running.follow(p):
		return t.running, false
	}
	return &counts{policy: p, beganAt: time.Now()}, false
}
