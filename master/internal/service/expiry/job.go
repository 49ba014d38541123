package expiry

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	pollEvery    = 10 * time.Second // how often Run looks at the rules and at the clock
	maxPassEvery = time.Hour        // the longest pause between two passes of a rule
	// The job rests restFactor times as long as it has read, so that reading takes at most 1 % of a
	// core, whatever the rules are. It saves up rests that are shorter than minRest.
	restFactor = 99
	minRest    = 100 * time.Millisecond
	// batchFiles files fit into a batch even if all are inline and snapshots keep them.
	batchFiles = 64
)

// errInterrupted ends a pass that may not go on. The next poll decides whether another begins.
var errInterrupted = errors.New("the pass was interrupted")

// job is the state of Run.
type job struct {
	*Service
	rest time.Duration
}

// Run applies the rules until ctx ends. It makes a pass eight times per shortest age of a rule, and
// at least every maxPassEvery.
func (s *Service) Run(ctx context.Context) {
	j := &job{Service: s}
	if s.Clocks.MustPauseRules() { // this term may date files wrongly, and end before the first poll
		_ = j.poll(ctx) // the next one tries again
	}
	for async.Sleep(ctx, pollEvery) == nil {
		if err := j.poll(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot apply the expiry rules; trying again", "error", err)
		}
	}
}

// ready reports whether files may expire. A new leader first has to learn which are open.
func (j *job) ready() bool {
	return !j.Clocks.MustPauseRules() && !j.cfg.Leader.SafeMode() && j.cfg.Sessions.AllAnnounced() && j.OldLeasesEnded()
}

// poll makes the passes that are due, or pauses all rules if files may have wrong dates.
func (j *job) poll(ctx context.Context) error {
	began := time.Now()
	rules, err := j.readRules()
	if err != nil {
		return err
	}
	j.rest += async.Rest(restFactor, time.Since(began), async.MaxPass(int64(len(rules))))
	if err := j.pace(ctx); err != nil {
		return err
	}
	dirs := slices.Sorted(maps.Keys(rules))
	if j.Clocks.MustPauseRules() {
		return j.pauseAll(ctx, slices.DeleteFunc(dirs, func(dir dfs.InodeID) bool { return rules[dir].GetPause() != dfsv1.ExpiryPause_EXPIRY_PAUSE_NONE }))
	}
	defer j.cfg.Leader.EndSession(ctx)
	for _, dir := range dirs {
		rule := rules[dir]
		last := j.lastPass(dir, rule)
		if !last.endedAt.IsZero() && time.Since(last.endedAt) < passEvery(rule) {
			continue
		}
		p := pass{job: j, dir: dir, rule: rule}
		err := p.run(ctx)
		if errors.Is(err, errInterrupted) || ctx.Err() != nil {
			continue
		}
		this := outcome{index: rule.GetIndex(), endedAt: time.Now(), denied: p.describeDenied()}
		if err != nil {
			this.failure = err.Error()
		}
		if this.failure != "" && this.failure != last.failure {
			j.Log.Warn("cannot expire files", "directory", uint64(dir), "error", err)
		}
		j.mu.Lock()
		j.passes[dir] = this
		j.mu.Unlock()
	}
	return nil
}

// readRules returns all rules, and forgets the passes of those that are gone.
func (j *job) readRules() (map[dfs.InodeID]*dfsv1.ExpiryRecord, error) {
	v, err := j.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	rules := map[dfs.InodeID]*dfsv1.ExpiryRecord{}
	err = v.ExpiryRules(0, func(dir dfs.InodeID, rule *dfsv1.ExpiryRecord) bool {
		rules[dir] = rule
		return true
	})
	j.mu.Lock()
	defer j.mu.Unlock()
	maps.DeleteFunc(j.passes, func(dir dfs.InodeID, _ outcome) bool { return rules[dir] == nil })
	return rules, err
}

func passEvery(rule *dfsv1.ExpiryRecord) time.Duration {
	every := maxPassEvery
	for _, c := range rule.GetClauses() {
		if age := time.Duration(c.GetAgeNs()); age > 0 {
			every = min(every, age/8)
		}
	}
	return every
}

// pauseAll records the pause in the state, so that it outlasts this leader.
func (j *job) pauseAll(ctx context.Context, dirs []dfs.InodeID) error {
	if len(dirs) > 0 {
		j.Log.Warn("the clock has jumped, or the machines disagree on the time; pausing all expiry rules")
	}
	for _, dir := range dirs {
		cmd := &dfsv1.ExpiryCommand{Ref: inodeRef(dir), Change: &dfsv1.ExpiryCommand_Pause{Pause: dfsv1.ExpiryPause_EXPIRY_PAUSE_CLOCK}}
		if _, err := j.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Expiry{Expiry: cmd}}); err != nil && !hasChanged(err) {
			return err
		}
	}
	j.Clocks.RulesPaused()
	return nil
}

// restFor returns the rest that is owed for a page whose reading has just ended.
func restFor(began time.Time) time.Duration {
	return async.Rest(restFactor, time.Since(began), async.MaxSlice)
}

// pace takes the rest that the job owes for its reading.
func (j *job) pace(ctx context.Context) (err error) {
	if j.rest >= minRest {
		err, j.rest = async.Sleep(ctx, j.rest), 0
	}
	return err
}

// readPage returns the next page of a rule's tree, and the path of the rule's directory.
func (j *job) readPage(dir dfs.InodeID, rule *dfsv1.ExpiryRecord, after string) (p page, top string, _ error) {
	v, err := j.View()
	if err != nil {
		return p, "", err
	}
	defer v.Close()
	now, doubt := j.Clocks.Judge(0) // after a jump, the rules stay paused until their users resume them
	p = page{v: v, who: fsm.CallerOf(rule.GetCaller()), clauses: rule.GetClauses(), nowNs: now.UnixNano(), downtime: j.Clocks.Downtime()}
	current, err := v.ExpiryRule(dir)
	if err != nil {
		return p, "", err
	}
	if current.GetIndex() != rule.GetIndex() || doubt != "" || !j.ready() {
		return p, "", errInterrupted
	}
	info, err := j.describe(v, dir, rule)
	if hasChanged(err) || info.GetPaused() != "" {
		return p, "", errInterrupted
	}
	if err == nil {
		err = p.read(dir, after)
	}
	return p, string(info.GetPath()), err
}

// headerOf returns the header of a request for a rule. It leaves out the caller's confinement,
// which may exclude the trash. The guard confines the files that expire.
func headerOf(rule *dfsv1.ExpiryRecord) *dfsv1.MutationHeader {
	c := rule.GetCaller()
	return &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Uid: c.GetUid(), Gid: c.GetGid(), Groups: c.GetGroups(), Key: c.GetKey()}}
}

func inodeRef(id dfs.InodeID) *dfsv1.Ref { return &dfsv1.Ref{Inode: uint64(id)} }

// hasChanged reports whether an error only means that a user was faster. The next pass tries again.
func hasChanged(err error) bool {
	switch dfserr.Sentinel(err) {
	case dfserr.ErrConflict, dfserr.ErrNotExist, dfserr.ErrExist, dfserr.ErrStaleInode:
		return true
	}
	return false
}
