package repairplan

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// Limits bounds the planner's concurrency and memory. Zero fields take the default in brackets.
type Limits struct {
	Copies          int           // [32] concurrent copies in the cluster
	CopiesPerServer int           // [2] concurrent copies with one server as source or target
	PerDisk         bool          // CopiesPerServer grows to a server's number of budgets
	CopyUnit        int64         // [none] bytes of a full copy in the two limits above; a smaller copy counts proportionally, at least 1/16
	BytesPerSecond  int64         // [no limit] rate at which copies start, averaged over a few seconds
	CopyTimeout     time.Duration // [15 min] until an unfinished copy counts as failed; added once more for each full dfs.DefaultChunkSize
	RetryAfter      time.Duration // [30 s] delay before a failed copy is retried
	RetryLast       time.Duration // [1 s] the same if one good replica is left, because writers may be waiting for a second
	RetryMax        time.Duration // [10 min] cap on RetryAfter, which doubles per consecutive failure until the servers change; RetryAfter caps RetryLast
	Queue           int           // [4096] tasks kept per class, and failed copies remembered
	Commands        int           // [256] commands per call of Next
}

// withDefaults fills in the zero fields.
func (l Limits) withDefaults() Limits {
	l.Copies = cmp.Or(l.Copies, 32)
	l.CopiesPerServer = cmp.Or(l.CopiesPerServer, minSlots)
	l.CopyTimeout = cmp.Or(l.CopyTimeout, 15*time.Minute)
	l.RetryAfter = cmp.Or(l.RetryAfter, 30*time.Second)
	l.RetryLast = cmp.Or(l.RetryLast, time.Second)
	l.RetryMax = cmp.Or(l.RetryMax, 10*time.Minute)
	l.Queue = cmp.Or(l.Queue, 4096)
	l.Commands = cmp.Or(l.Commands, 256)
	return l
}

// burst is the capacity of the token bucket, in seconds of BytesPerSecond.
const burst = 4

// Planner holds the most urgent tasks and the copies in progress.
type Planner struct {
	limits Limits
	placer *placement.Placer

	// queues holds at most limits.Queue tasks per class, most urgent first. The classes have
	// separate queues so that blocked tasks cannot crowd out those of another class.
	queues  [classes][]*task
	byChunk map[dfs.ChunkID]*task // the tasks in queues
	dropped int64                 // tasks dropped from full queues since TakeDropped

	running  map[dfs.ChunkID]running // at most partsPerCopy*limits.Copies
	used     int                     // parts of all copies in progress
	perNode  map[dfs.ServerID]int    // the same per server, as source or target
	copies   map[dfs.ServerID]int    // the number of those copies
	coding   map[dfs.ServerID]int    // conversions in progress, by the servers that they read from
	incoming map[dfs.ServerID]int64  // bytes of copies in progress, by target
	failed   map[dfs.ChunkID]failure // at most limits.Queue
	fails    []dfs.ChunkID           // keys of failed, oldest first

	tokens   float64 // token bucket: bytes that may start now; may be negative
	tokensAt time.Time
	pace     Pace // of relocations, conversions, and moves out of crowded domains
	arrived  map[dfs.ServerID]arrival
}

// running is a copy in progress.
type running struct {
	source, target dfs.ServerID
	class          class
	deadline       time.Time // when it counts as failed
	parts          int
	size           int64
}

// partsPerCopy is the weight in the limits of a copy of CopyUnit or more. Small copies are
// dominated by latency, so they weigh less and more of them run at once.
const partsPerCopy = 16

// parts returns the weight of a copy of the given size.
func (l *Limits) parts(size int64) int {
	if l.CopyUnit <= 0 || size >= l.CopyUnit {
		return partsPerCopy
	}
	return max(1, int(size*partsPerCopy/l.CopyUnit))
}

// deadline returns when a copy of the given size that begins now counts as failed.
func (l *Limits) deadline(now time.Time, size int64) time.Time {
	return now.Add(l.CopyTimeout * time.Duration(1+size/dfs.DefaultChunkSize))
}

// failure is a failed copy. The chunk's tasks of that class back off, and queue behind the others
// of their class. For a while after the backoff the planner prefers both another source and another
// target, because it does not know which of the two was at fault.
type failure struct {
	class        class
	waits        bool // the RetryAfter backoff has not elapsed
	lastRetryDue bool // the RetryLast backoff has elapsed
	lackedSpace  bool // the copy did not fit on the target
	hurried      bool // Hurry has ended the backoff
	at           time.Time
	target       dfs.ServerID
	// sources holds the distinct sources of the chunk's failed copies, the most recent last.
	sources []dfs.ServerID
	// full holds the distinct targets on which the chunk's copies did not fit, the most recent
	// last.
	full []dfs.ServerID

	consecutive   int    // consecutive failures before this one
	memberChanges uint64 // Placer.MemberChanges at the time of the failure
}

// backoff returns first, doubled for each consecutive failure and capped at most.
func (f *failure) backoff(first, most time.Duration) time.Duration {
	for range f.consecutive {
		if first *= 2; first >= most {
			return most
		}
	}
	return first
}

// targets returns the servers that the next copy should avoid, the most recent last.
func (f failure) targets() []dfs.ServerID {
	if f.target == 0 || f.lackedSpace {
		return f.full
	}
	return append(slices.Clip(f.full), f.target)
}

// avoidFactor is how long a failed copy's target is avoided, as a multiple of the backoff.
const avoidFactor = 10

// New returns a planner that chooses targets with placer. The placer must reflect exactly which
// servers can take replicas now. Observe and Next read it and never modify it.
func New(placer *placement.Placer, limits Limits) *Planner {
	return &Planner{
		limits:   limits.withDefaults(),
		placer:   placer,
		byChunk:  make(map[dfs.ChunkID]*task),
		running:  make(map[dfs.ChunkID]running),
		perNode:  make(map[dfs.ServerID]int),
		copies:   make(map[dfs.ServerID]int),
		coding:   make(map[dfs.ServerID]int),
		incoming: make(map[dfs.ServerID]int64),
		failed:   make(map[dfs.ChunkID]failure),
		pace:     Pace{},
		arrived:  make(map[dfs.ServerID]arrival),
	}
}

// SetLimits replaces the limits. Copies in progress continue.
func (p *Planner) SetLimits(limits Limits) {
	if limits.BytesPerSecond != p.limits.BytesPerSecond {
		p.tokensAt = time.Time{} // copies made under the old rate do not count against the new one
	}
	p.limits = limits.withDefaults()
}

// Running returns the number of copies in progress.
func (p *Planner) Running() int { return len(p.running) }

// IsRunning reports whether a copy of the chunk is in progress, and has not timed out.
func (p *Planner) IsRunning(id dfs.ChunkID) bool {
	_, ok := p.running[id]
	return ok
}

// Queued returns the number of queued tasks.
func (p *Planner) Queued() int { return len(p.byChunk) }

// WantsRepairs reports whether less than half of the queue is taken by chunks that lack replicas
// and have at most good ones. Tasks that back off after a failure do not count.
func (p *Planner) WantsRepairs(good int) bool { return p.wants(classCopy, good) }

// WantsDrains is WantsRepairs for the chunks on draining servers.
func (p *Planner) WantsDrains() bool { return p.wants(classDrain, math.MaxInt) }

func (p *Planner) wants(c class, good int) bool {
	q, half := p.queues[c], p.limits.Queue/2
	return len(q) <= half || q[half].failed || q[half].good > good
}

// Urgent reports whether any queued or running task is more urgent than rebalancing.
func (p *Planner) Urgent() bool {
	for _, q := range p.queues[:classMove] {
		if slices.ContainsFunc(q, func(t *task) bool { return !t.salvages }) { // a salvage may fail for good
			return true
		}
	}
	for _, r := range p.running {
		if r.class < classMove {
			return true
		}
	}
	return false
}

// TakeDropped returns the number of tasks dropped from full queues since the last call. They were
// the least urgent, and the next scan finds them again.
func (p *Planner) TakeDropped() int64 {
	n := p.dropped
	p.dropped = 0
	return n
}

// Observe assesses a chunk and queues its next task, replacing any earlier one.
func (p *Planner) Observe(c Chunk) Assessment {
	p.Forget(c.ID)
	t, a := p.assess(c)
	if t != nil && t.copies() && !p.hasTarget(t) {
		t = p.withoutTarget(t, &a)
	}
	if t == nil {
		return a
	}
	t.failed = p.hasFailed(t)
	q := p.queues[t.class]
	at, _ := slices.BinarySearchFunc(q, t, compareTasks)
	if at >= p.limits.Queue {
		p.dropped++
		return a
	}
	if len(q) >= p.limits.Queue {
		last := q[len(q)-1]
		delete(p.byChunk, last.chunk.ID)
		q[len(q)-1] = nil
		q = q[:len(q)-1]
		p.dropped++
	}
	p.queues[t.class] = slices.Insert(q, at, t)
	p.byChunk[c.ID] = t
	return a
}

// hasTarget reports whether any server, busy or not, can take the task's copy.
func (p *Planner) hasTarget(t *task) bool {
	if t.class == classMove || t.class == classSpread || t.class == classRelocate || t.chunk.Data > 0 {
		return p.target(t, nil) != 0
	}
	return p.placer.HasTarget(t.chunk.all(), t.chunk.spaceNeeded())
}

// withoutTarget returns the task, if any, that is still possible when no server can take another
// replica. A task that waited for a target would keep others out of the queue.
func (p *Planner) withoutTarget(t *task, a *Assessment) *task {
	if t.class == classMove {
		return nil
	}
	// A server with a failed disk can take the copy on another disk, once it has left the
	// configuration. If it cannot, its replica stays, because it may still be needed.
	failed := slices.DeleteFunc(t.chunk.servers(Failed), func(id dfs.ServerID) bool {
		n, ok := p.placer.Node(id)
		return !ok || !t.chunk.mayGoTo(&n)
	})
	if len(failed) > 0 && t.good > 0 && t.chunk.Data == 0 {
		t.class, t.replicas = classDropBad, t.chunk.without(failed)
		return t
	}
	a.Findings = append(a.Findings, Finding{t.chunk.ID, NoTarget, t.reason})
	return nil
}

// Forget drops the task of a chunk that was deleted or is healthy. A copy in progress continues.
func (p *Planner) Forget(id dfs.ChunkID) {
	t := p.byChunk[id]
	if t == nil {
		return
	}
	delete(p.byChunk, id)
	if at, ok := slices.BinarySearchFunc(p.queues[t.class], t, compareTasks); ok {
		p.queues[t.class] = slices.Delete(p.queues[t.class], at, at+1)
	}
}

// Next returns the commands that may start now, most urgent first. Copies count as in progress
// until Done or CopyTimeout. Each task is returned once, so the caller must observe the chunk again
// after the command succeeds or fails. Tasks that the limits hold back stay queued.
func (p *Planner) Next(now time.Time) []Command {
	p.expire(now)
	p.refill(now)
	var out []Command
	saturated := p.saturated()
	for c, q := range p.queues {
		tries := len(q)
		if class(c) == classRelocate && tries > 0 {
			tries = relocationsPerNext * btoi(!p.Repairing())
		}
		p.queues[c] = slices.DeleteFunc(q, func(t *task) bool {
			if tries == 0 || len(out) >= p.limits.Commands || saturated && t.copies() {
				return false
			}
			tries -= btoi(t.class == classRelocate && !p.hasFailed(t))
			commands, keep := p.step(t, now)
			out = append(out, commands...)
			if !keep {
				delete(p.byChunk, t.chunk.ID)
				saturated = p.saturated()
			}
			return !keep
		})
	}
	return out
}

// saturated reports whether the limits allow no further copy of any chunk. Next is called after
// every copy, and uses this to avoid trying every task.
func (p *Planner) saturated() bool {
	busy := 0
	for id := range p.perNode {
		if _, ok := p.placer.Node(id); ok && !p.fits(id, 1) {
			busy++
		}
	}
	return p.used >= partsPerCopy*p.limits.Copies || busy > 0 && busy == p.placer.Len()
}

// Done ends the copy of a chunk to a target. A failed copy is not planned again for RetryAfter or
// RetryLast.
func (p *Planner) Done(chunk dfs.ChunkID, target dfs.ServerID, failedCopy bool, now time.Time) {
	r, ok := p.running[chunk]
	if !ok || r.target != target {
		return
	}
	p.end(chunk, r)
	if r.class == classRelocate && !failedCopy {
		p.arrived[target] = arrival{p.arrived[target].bytes + r.size, now}
	}
	if failedCopy {
		p.fail(chunk, r, now)
	} else if _, ok := p.failed[chunk]; ok {
		p.fails = slices.DeleteFunc(p.fails, func(c dfs.ChunkID) bool { return c == chunk })
		delete(p.failed, chunk)
	}
}

// LacksSpace follows Done for a copy that did not fit. The planner prefers a chunk's class while
// that has any space left, so after a first such failure it tries another server at once.
func (p *Planner) LacksSpace(chunk dfs.ChunkID) {
	f, ok := p.failed[chunk]
	if !ok {
		return
	}
	f.lackedSpace = true
	f.full = append(slices.DeleteFunc(f.full, func(s dfs.ServerID) bool { return s == f.target }), f.target)
	if f.consecutive == 0 && f.class == classCopy && p.placer.Ring().Classes() > 1 {
		f.at, f.waits = f.at.Add(-p.limits.RetryAfter), false
	}
	p.failed[chunk] = f
}

// Hurry is for a chunk whose writer waits for a replica. If the last copy did not fit, it ends the
// backoff after RetryLast, because space may return at any time and such an attempt costs little.
// It reports whether the chunk has a task or a copy in progress.
func (p *Planner) Hurry(chunk dfs.ChunkID, now time.Time) (planned bool) {
	if f := p.failed[chunk]; f.lackedSpace && now.Sub(f.at) >= p.limits.RetryLast {
		f.hurried, f.waits = true, false
		p.failed[chunk] = f
	}
	return p.byChunk[chunk] != nil || p.IsRunning(chunk)
}

// Resize corrects the size of a copy that is about to begin, and with it the copy's timeout and its
// share of the limits. It reports whether the target has room for all copies to it.
func (p *Planner) Resize(chunk dfs.ChunkID, size int64, now time.Time) (fits bool) {
	r, ok := p.running[chunk]
	if !ok {
		return false
	}
	p.end(chunk, r)
	p.tokens += float64(r.size)
	r.size, r.parts, r.deadline = size, p.limits.parts(size), p.limits.deadline(now, size)
	p.begin(chunk, r)
	n, _ := p.placer.Node(r.target)
	return n.Fits(p.incoming[r.target])
}

// Withdraw ends a copy that never began. It counts neither as a success nor as a failure.
func (p *Planner) Withdraw(chunk dfs.ChunkID) {
	if r, ok := p.running[chunk]; ok {
		p.end(chunk, r)
		p.tokens += float64(r.size)
	}
}

// begin adds a copy to the accounting.
func (p *Planner) begin(chunk dfs.ChunkID, r running) {
	p.running[chunk] = r
	p.used += r.parts
	p.perNode[r.source] += r.parts
	p.perNode[r.target] += r.parts
	p.copies[r.source]++
	p.copies[r.target]++
	p.incoming[r.target] += r.size
	p.tokens -= float64(r.size)
}

// end removes a copy from the accounting.
func (p *Planner) end(chunk dfs.ChunkID, r running) {
	delete(p.running, chunk)
	p.used -= r.parts
	for _, id := range []dfs.ServerID{r.source, r.target} {
		p.copies[id]--
		if p.perNode[id] -= r.parts; p.perNode[id] <= 0 {
			delete(p.perNode, id)
			delete(p.copies, id)
		}
	}
	if p.incoming[r.target] -= r.size; p.incoming[r.target] <= 0 {
		delete(p.incoming, r.target)
	}
}

// hasFailed reports whether the task is still backing off after a failure.
func (p *Planner) hasFailed(t *task) bool {
	f := p.failed[t.chunk.ID]
	alternates := t.chunk.Data > 0 && t.good == 0 && f.class == classDrain // see drainsFirst
	return f.waits && (f.class == t.class || alternates) && !(f.lastRetryDue && t.last())
}

// fail records a failure, and evicts the oldest if there are too many.
func (p *Planner) fail(chunk dfs.ChunkID, r running, now time.Time) {
	f := failure{class: r.class, waits: true, at: now, target: r.target, memberChanges: p.placer.MemberChanges(), full: p.failed[chunk].full}
	f.sources = append(slices.DeleteFunc(p.failed[chunk].sources, func(s dfs.ServerID) bool { return s == r.source }), r.source)
	if before, ok := p.failed[chunk]; ok {
		if before.memberChanges == f.memberChanges {
			f.consecutive = before.consecutive + 1
		}
		p.fails = slices.DeleteFunc(p.fails, func(c dfs.ChunkID) bool { return c == chunk })
	} else if len(p.failed) >= p.limits.Queue {
		delete(p.failed, p.fails[0])
		p.fails = slices.Delete(p.fails, 0, 1)
	}
	p.failed[chunk] = f
	p.fails = append(p.fails, chunk)
}

// expire fails the copies that have timed out, updates the backoffs and forgets old failures.
func (p *Planner) expire(now time.Time) {
	for _, chunk := range slices.Sorted(maps.Keys(p.running)) {
		if r := p.running[chunk]; !now.Before(r.deadline) {
			p.end(chunk, r)
			p.fail(chunk, r, now)
		}
	}
	p.fails = slices.DeleteFunc(p.fails, func(c dfs.ChunkID) bool {
		f := p.failed[c]
		if f.memberChanges != p.placer.MemberChanges() {
			f.consecutive = 0
		}
		since, pause := now.Sub(f.at), f.backoff(p.limits.RetryAfter, p.limits.RetryMax)
		f.waits, f.lastRetryDue = since < pause && !f.hurried, since >= f.backoff(p.limits.RetryLast, p.limits.RetryAfter)
		if since >= avoidFactor*pause {
			delete(p.failed, c)
			return true
		}
		p.failed[c] = f
		return false
	})
}

// refill adds the tokens that have accrued since the last call.
func (p *Planner) refill(now time.Time) {
	rate := float64(p.limits.BytesPerSecond)
	if rate <= 0 {
		return
	}
	if p.tokensAt.IsZero() {
		p.tokens = burst * rate
	} else {
		p.tokens = min(burst*rate, p.tokens+rate*now.Sub(p.tokensAt).Seconds())
	}
	p.tokensAt = now
}

// step returns the commands for one task, and whether the task stays queued.
func (p *Planner) step(t *task, now time.Time) (commands []Command, keep bool) {
	if _, ok := p.running[t.chunk.ID]; ok {
		return nil, true
	}
	switch t.class {
	case classDropBad, classTrim:
		return []Command{{
			Kind: Reconfigure, Chunk: t.chunk.ID, Version: t.chunk.Version, Replicas: t.replicas, Reason: t.reason, Salvage: t.salvages,
		}}, false
	case classDelete:
		return t.deletions(), false
	}
	return p.stepCopy(t, now)
}

// stepCopy is step for a task that needs a copy.
func (p *Planner) stepCopy(t *task, now time.Time) (commands []Command, keep bool) {
	parts := p.limits.parts(t.traffic())
	if p.hasFailed(t) || p.used+parts > partsPerCopy*p.limits.Copies || (p.limits.BytesPerSecond > 0 && p.tokens <= 0 && !t.relists()) {
		return nil, true
	}
	source, ok := p.source(t, parts)
	paced := t.class == classRelocate || t.class == classSpread && !t.relists()
	moves := t.class > classDrain && !t.relists()
	if !ok || paced && !p.pace.Allows(now, source) || moves && !p.hasMoveSlot(source, parts) {
		return nil, true
	}
	var busy []dfs.ServerID
	if paced {
		busy = p.pace.spent(now)
	}
	if t.class == classRelocate {
		busy = append(busy, p.aboutToFill(&t.chunk, now)...)
	}
	for id := range p.perNode {
		n, _ := p.placer.Node(id)
		if !p.fits(id, parts) || moves && !p.hasMoveSlot(id, parts) || !n.Fits(t.chunk.spaceNeeded()+p.incoming[id]) {
			busy = append(busy, id)
		}
	}
	target := p.freeTarget(t, busy)
	if target == 0 {
		return nil, p.target(t, nil) != 0
	}
	p.begin(t.chunk.ID, running{source, target, t.class, p.limits.deadline(now, t.chunk.Size), parts, t.chunk.Size})
	p.tokens -= float64(t.traffic() - t.chunk.Size)
	if t.relists() {
		p.tokens += float64(t.chunk.Size)
	}
	if paced {
		p.pace.Record(now, t.chunk.Size, p.WithoutBudgets(source, target)...)
	}
	return []Command{{
		Kind: Copy, Chunk: t.chunk.ID, Version: t.chunk.Version, Source: source, Target: target, Size: t.chunk.Size, Fragment: t.fragment, Reason: t.reason,
		Salvage: t.salvages, Share: p.share(t, target),
	}}, false
}

// source returns the replica to copy from. The candidates are the good replicas that have not been
// the source of a failed copy; if there are none, the untried ones on failed disks; and finally the
// one that failed longest ago. It picks the candidate whose server has the fewest copies in
// progress, preferring secondaries. It returns false if all candidates are at their limit.
func (p *Planner) source(t *task, parts int) (dfs.ServerID, bool) {
	c := &t.chunk
	if c.Data > 0 {
		return p.fragmentSource(t, parts)
	}
	tried := p.failed[c.ID].sources
	untried := func(of ...Health) []dfs.ServerID {
		return slices.DeleteFunc(c.servers(of...), func(id dfs.ServerID) bool { return slices.Contains(tried, id) })
	}
	lastResort := Failed
	if t.salvages {
		lastResort = Corrupt
	}
	candidates := p.fastest(c, untried(Good, Draining))
	if len(candidates) == 0 {
		candidates = untried(lastResort)
	}
	if len(candidates) == 0 {
		usable := c.servers(Good, Draining, lastResort)
		if i := slices.IndexFunc(tried, func(id dfs.ServerID) bool { return slices.Contains(usable, id) }); i >= 0 {
			candidates = []dfs.ServerID{tried[i]}
		}
	}
	candidates = slices.DeleteFunc(candidates, func(id dfs.ServerID) bool { return !p.fits(id, parts) })
	if len(candidates) == 0 {
		return 0, false
	}
	primary := c.Members[0].Server
	return slices.MinFunc(candidates, func(a, b dfs.ServerID) int {
		return cmp.Or(cmp.Compare(p.perNode[a], p.perNode[b]), cmp.Compare(btoi(a == primary), btoi(b == primary)), cmp.Compare(a, b))
	}), true
}

// freeTarget returns a target that can take the task's copy now, or 0. It reuses the target of the
// last failed copy, or one that has lacked space, only if no other target exists, busy or not. It
// then prefers the one that failed longest ago.
func (p *Planner) freeTarget(t *task, busy []dfs.ServerID) dfs.ServerID {
	for avoid := p.failed[t.chunk.ID].targets(); len(avoid) > 0; avoid = avoid[1:] {
		if target := p.targetInTurn(t, busy, avoid...); target != 0 {
			return target
		}
		if p.target(t, avoid) != 0 {
			return 0
		}
	}
	return p.targetInTurn(t, busy)
}

// targetInTurn is target, but returns 0 rather than leave the chunk's class or crowd a domain only
// because better servers are busy. A chunk with one good replica left does not wait for them.
func (p *Planner) targetInTurn(t *task, busy []dfs.ServerID, avoid ...dfs.ServerID) dfs.ServerID {
	target := p.target(t, slices.Concat(busy, avoid))
	if p.outside(&t.chunk, target) && !t.last() && !p.outside(&t.chunk, p.target(t, avoid)) {
		return 0
	}
	if c := &t.chunk; target != 0 && c.Data == 0 && t.class < classSpread && !t.last() {
		stay := c.servers(Good, Away)
		if e := p.added(c, stay, target); e != (placement.Excess{}) && p.added(c, stay, p.target(t, avoid)).Less(e) {
			return 0
		}
	}
	return target
}

// target returns the target for the task's copy, or 0. It prefers a server with a stray, which
// lacks only the end of the log.
func (p *Planner) target(t *task, busy []dfs.ServerID) dfs.ServerID {
	c := &t.chunk
	if t.class == classMove {
		if n, ok := p.placer.Node(c.Target); !ok || !c.mayGoTo(&n) || c.member(c.Target) || slices.Contains(busy, c.Target) {
			return 0
		}
		return c.Target
	}
	if t.class == classRelocate {
		return p.relocationTarget(c, t.fragment, slices.Concat(busy, t.badStrays()))
	}
	if t.class == classSpread {
		return p.spreadTarget(t, busy)
	}
	if c.Data > 0 {
		return p.fragmentTarget(t, busy)
	}
	stay := t.staying()
	exclude := slices.Concat(c.servers(Draining, Dead, Corrupt, Failed), busy)
	lacking := max(1, t.want()-len(stay))
	choice := p.placer.Choose(placement.Request{Chunk: c.ID, Class: c.Class, Replicas: lacking, Existing: stay, Exclude: exclude, NeedBytes: c.spaceNeeded()})
	for _, s := range t.strays {
		n, ok := p.placer.Node(s.Server)
		if !ok || !c.mayGoTo(&n) || n.Slow && len(choice.Replicas) > 0 || slices.Contains(exclude, s.Server) {
			continue
		}
		if t.class != classCopy && p.outside(c, s.Server) { // only a repair is urgent enough to be worth a later relocation
			continue
		}
		if len(choice.Replicas) == 0 || !p.added(c, stay, choice.Replicas[0]).Less(p.added(c, stay, s.Server)) {
			return s.Server
		}
	}
	if len(choice.Replicas) == 0 {
		return 0
	}
	return choice.Replicas[0]
}

// describe summarizes the health of a chunk's replicas, for reasons and findings.
func describe(c *Chunk) string {
	text := ""
	for h := Good; h <= Failed; h++ {
		if n := len(c.servers(h)); n > 0 {
			text += fmt.Sprintf("%d %s, ", n, h)
		}
	}
	return fmt.Sprintf("%s%d wanted", text, max(1, c.Want))
}
