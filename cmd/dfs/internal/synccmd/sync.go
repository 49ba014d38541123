package synccmd

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"sync/atomic"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/async"
)

// This file has the steps of a sync from its options to its totals.

// syncJob is one run of sync.
type syncJob struct {
	*transfer.Job
	syncOptions
	clusters

	// These describe a source that is a snapshot. They do not change during the walk.
	targetRecord record  // of a complete copy; zero for any other source
	recorded     record  // what the destination has
	mirrors      bool    // an incremental run has found that the destination is a copy of the same directory
	otherSource  bool    // the destination is a copy of another directory, so its newer files must stay
	skipEqual    bool    // by the record, files with equal size and time are the same
	recheck      bool    // the last run could not keep some attributes, so this one compares all
	expiry       string  // the directory of a rule that deletes files in the destination of an incremental run
	changes      *change // of the root; nil unless the run follows a diff
	renames      []*move
	root         transfer.DestEntry
	stagingDir   transfer.DestDir // holds the parked entries; nil if there are none
	hidden       map[entryID]bool // the names that listings of the destination omit

	from, to  deletecheck.Place // the roots. A mount can lead the walk of one side into the other's lineage.
	rootMount deletecheck.MountID
	trash     *shell.Trash // nil without --trash
	deletions atomic.Int64 // those that have begun

	lacksAttributes atomic.Bool // the destination has refused some

	retrying bool    // the first walk is over
	retries  pathSet // what the present walk visits; nil for the first

	mu      sync.Mutex
	refused []refusal // guarded by mu

	walkers   async.Slots             // for the goroutines that walk subdirectories; nil in a plan
	abort     context.CancelCauseFunc // ends the run after a fatal error
	firstCopy func()                  // starts the survey for the progress bar
	totals    syncTotals
}

func runSync(ctx context.Context, sh *shell.Shell, args []string) error {
	o, err := parseSync(ctx, sh, args)
	if err != nil {
		return err
	}
	in, err := o.connect(ctx, sh)
	if err != nil {
		return err
	}
	s, err := o.run(ctx, in)
	if err == nil {
		s.printTotals()
	}
	return err
}

// run runs a sync, unless it would delete more than its limit. It reports the failures of entries
// by itself.
func (o syncOptions) run(ctx context.Context, in clusters) (*syncJob, error) {
	if (o.maxDelete != noDeleteLimit || o.rollback) && !o.plan {
		counted, err := o.rehearse(ctx, in)
		if err != nil {
			return nil, err
		}
		if o.rollback && counted.totals.failed.Load() > 0 {
			return nil, cli.Failuref(o.dst, "nothing was changed, because the rollback could not restore everything")
		}
	}
	s := &syncJob{syncOptions: o, clusters: in, hidden: map[entryID]bool{}}
	if err := s.execute(ctx); err != nil {
		return nil, err
	}
	if o.plan {
		return s, deletecheck.CheckCount(s.to.Shown, s.totals.deleted.Load(), o.maxDelete)
	}
	return s, nil
}

// rehearse walks both trees without a change or a message, to find reasons to refuse the whole run.
func (o syncOptions) rehearse(ctx context.Context, in clusters) (*syncJob, error) {
	defer func(stored func() string) { in.sh.Stored = stored }(in.sh.Stored)
	o.plan, o.onlyDeletes, o.silent = true, true, true
	return o.run(ctx, in)
}

func (s *syncJob) execute(ctx context.Context) error {
	sh, all := s.sh, s.preserves
	keep := transfer.Preserved{Times: true, Mode: true, Owner: all, Xattrs: all, ACL: all, Basic: !all}
	c, work, err := transfer.Start(ctx, sh, keep, !strings.HasPrefix(s.dst, localScheme))
	if err != nil {
		return err
	}
	defer c.Close()
	c.SetSource(s.source)
	c.Force, c.Durable = true, true // -f means something else here
	if s.Job = c; !s.plan {
		s.walkers = make(async.Slots, 2*c.Threads())
	}
	work, s.abort = context.WithCancelCause(work)
	defer s.abort(nil)
	src, dst, closeDst, err := s.operands(work, s.src, s.dst)
	if err != nil {
		return cmp.Or(c.Wait(ctx), err)
	}
	defer closeDst()
	if err = s.openTrash(work); err == nil {
		err = s.prepare(work, src, dst)
	}
	if err != nil {
		return cmp.Or(c.Wait(ctx), err)
	}

	stop := s.showSyncProgress(work, src)
	if src.Info().Mode.IsDir() {
		s.syncTree(work, src, dst)
	} else {
		s.fail(work, s.syncFile(work, nil, src, dst))
	}
	aborted := context.Cause(work)
	stop()
	if err := cmp.Or(c.Wait(ctx), ctx.Err()); err != nil || s.onlyDeletes {
		return cmp.Or(err, aborted)
	}
	if sh.Fail(aborted); !s.plan {
		sh.Fail(s.flush(dst)) // even without a change, because the last run may have been killed
	}
	if !sh.Failed {
		sh.Fail(s.closeRecord(ctx, dst))
	}
	sh.Failed = sh.Failed || s.lacksAttributes.Load()
	return nil
}

// showSyncProgress is showProgress for a sync. The survey of the source begins with the first copy,
// so a run that finds no difference lists the source only once.
func (s *syncJob) showSyncProgress(ctx context.Context, src transfer.Source) (stop func()) {
	copying := make(chan struct{})
	s.firstCopy = sync.OnceFunc(func() { close(copying) })
	if s.plan || s.onlyDeletes || s.verbose && s.sh.Env.OutIsTerminal { // the bar would overwrite the actions
		return func() {}
	}
	return s.Progress.Show(ctx, s.sh, func(ctx context.Context) int64 {
		if s.changes != nil { // a survey would list the whole source
			return 0
		}
		select {
		case <-copying:
			return transfer.SizeOf(ctx, src, nil, s.excluded)
		case <-ctx.Done():
			return 0
		}
	})
}
