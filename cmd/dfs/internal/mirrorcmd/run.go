package mirrorcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/reconcile"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
)

const (
	// cleanStart is the record's note if the copy equalled its pair, or was empty, when the round
	// got its target.
	cleanStart = "clean"
	// noTarget is the target of a round that has given one up, and has not taken the next yet.
	noTarget = client.Index(math.MaxInt64)
)

// run is the work of `dfs mirror run` on one mirror.
type run struct {
	sh          *shell.Shell
	limit       *cli.Limiter
	own, source *site

	verification         *reconcile.Verification // nil unless files remain to be compared
	repaired, unverified int64                   // files, in all rounds
}

func runRounds(ctx context.Context, sh *shell.Shell, args []string) error {
	rate, err := cli.ParseLimit(sh.Opts)
	if err != nil {
		return err
	}
	limit, found := cli.NewLimiter(rate), false
	err = eachMirror(ctx, sh, args, func(own *site) error {
		m, insists := own.record, len(args) > 0 && !sh.Opts.On("scheduled")
		switch found = found || len(args) > 0 || m.State == client.MirrorCopy; {
		case m.State != client.MirrorCopy && len(args) == 0:
			return nil
		case m.State != client.MirrorCopy && insists:
			return cli.Failuref(own.Shown, "is %s, so no round may change it; run 'dfs mirror add --adopt' in the cluster whose files are to be replaced", m.State)
		case m.State != client.MirrorCopy:
			return skip(sh, "Skipping %s, which is %s.", own.Shown, m.State)
		case m.Running && !insists:
			return skip(sh, "Skipping %s, where another run is at work.", own.Shown)
		}
		r := run{sh: sh, limit: limit, own: own}
		if err := r.recordFailure(ctx, r.rounds(ctx)); err != nil {
			return err
		}
		return r.conclude(ctx)
	})
	if err == nil && !found && !sh.Failed {
		return skip(sh, "The cluster %s has no copies.", sh.FS.URI())
	}
	return err
}

// skip says why the command does nothing. That is a failure with --checksum or --strict.
func skip(sh *shell.Shell, format string, args ...any) error {
	if sh.Opts.On("checksum") || sh.Opts.On("strict") {
		return &cli.Refusal{Text: fmt.Sprintf(format, args...)}
	}
	sh.Notify(format, args...)
	return nil
}

// rounds completes an unfinished round, and then runs a new one, so that the copy always ends up
// with what the source had when the command began.
func (r *run) rounds(ctx context.Context) (err error) {
	if r.own.record.Stopped != "" {
		return r.own.stoppedError()
	}
	if r.source, err = dialSource(ctx, r.sh, r.own.record.Source.Address, r.limit); err != nil {
		return err
	}
	defer r.source.close()
	if err := r.checkSource(ctx); err != nil {
		return err
	}
	if target, ok := r.source.trusted(r.own.record.Target); ok {
		if err := r.round(ctx, target, time.Now()); err != nil && !blamesTarget(err) {
			return err
		}
		if err := r.source.listSnapshots(ctx); err != nil {
			return err
		}
	}
	if r.sh.Opts.On("checksum") {
		return r.verify(ctx)
	}
	return r.newRound(ctx)
}

// blamesTarget reports whether a round may succeed with a new target, because the source may since
// have repaired or deleted what has failed.
func blamesTarget(err error) bool {
	causes := []error{client.ErrSourceUnreadable, client.ErrNoSpace, client.ErrNameTooLong, client.ErrTooBig}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// conclude judges a run whose rounds have finished.
func (r *run) conclude(ctx context.Context) error {
	own := r.own
	switch {
	case own.record.Partial != nil:
		for _, line := range own.outdatedLines() {
			r.sh.Notify("%s", line)
		}
		if r.source.record.State == client.MirrorDemoted {
			r.sh.Notify("To change the source, first run 'dfs mirror promote' there, and demote it again afterwards.")
		}
		return cli.Failuref(own.Shown, "the round has left %s, and has copied everything else; %s", outdatedCount(own.record.Partial), outdatedAdvice)
	case r.unverified > 0:
		return r.recordFailure(ctx, cli.Failuref(own.Shown, "%s could not be verified; restore them at the source from this copy", wording.Count(r.unverified, "file")))
	case r.repaired > 0 && r.sh.Opts.On("strict"):
		return cli.Failuref(own.Shown, "had %s, which the run has repaired", wording.Count(r.repaired, "damaged file"))
	}
	demoted := r.source.record.State == client.MirrorDemoted
	if damage, err := own.describeDamage(ctx, demoted); err != nil {
		return err
	} else if damage != "" {
		return r.recordFailure(ctx, cli.Failuref(own.Shown, "%s; unless their chunkservers return, 'dfs mirror run --checksum' repairs the copy", damage))
	}
	if demoted && !r.sh.JSON {
		r.sh.Printf("The source is demoted, so the copy has all its data. Next, run: dfs mirror promote %s\n", wording.QuoteOperand(own.Shown))
	}
	return nil
}

// checkSource stops the mirror if the source may not be what the last round has copied.
func (r *run) checkSource(ctx context.Context) error {
	m, last, why := r.own.record, r.own.base().Pair.Source, ""
	_, exists := r.source.snapshot(last)
	switch _, trusted := r.source.trusted(last); {
	case m.Source.Cluster != r.source.Client.ClusterID():
		why = "another cluster answers at the source's address"
	case !r.own.follows(r.source):
		why = "another directory has taken the source's path"
	case last == 0 || trusted:
		return checkNoCopy(r.source)
	case exists:
		why = "the source's metadata has been restored from a backup"
	default:
		why = "the source's snapshot of the last round was deleted, or its metadata has been restored from a backup"
	}
	if err := r.own.Client.Admin().StopMirror(ctx, m, why); err != nil {
		return cli.Explain(r.own.Shown, err)
	}
	r.own.record.Stopped = why
	return r.own.stoppedError()
}

// newRound takes a target, and runs its round.
func (r *run) newRound(ctx context.Context) error {
	own, source := r.own, r.source
	empty, err := own.isEmpty(ctx)
	if err != nil {
		return err
	}
	if own.record.Note = ""; empty || !own.record.Unfinished {
		own.record.Note = cleanStart
	}
	if stale := own.targetsAt(source, own.base().Pair.Source); len(stale) > 0 {
		// Another run may just have taken one of them. After this step, no round can use it.
		if err := own.advance(own.Client.Admin().OpenMirrorRound(ctx, own.record, noTarget, time.Now())); err != nil {
			return err
		}
		source.release(ctx, r.sh, stale)
	}
	asked := time.Now()
	target, err := source.Client.CreateSnapshot(source.Pin(ctx), source.Path, own.targetPrefix()+rand.Text()[:8])
	switch {
	case errors.Is(err, client.ErrPermission), errors.Is(err, client.ErrReadOnly):
		return cli.Failuref(source.Shown, "cannot take a snapshot (%s); %s", cli.Sentence(cli.Cause(err)), tokenAdvice(source.Path))
	case errors.Is(err, client.ErrTooBig):
		return cli.Failuref(source.Shown, "cannot take a snapshot (%s); delete those of former copies there with 'dfs snapshot rm', but keep %s*",
			cli.Sentence(cli.Cause(err)), own.targetPrefix())
	case errors.Is(err, dfserr.ErrBusy):
		return cli.Failuref(source.Shown, "%s; %s", cli.FirstLine(cli.Sentence(cli.Cause(err))), stoppedServerAdvice)
	case err != nil:
		return cli.Explain(source.Shown, err)
	}
	return r.round(ctx, target, asked)
}

// round makes the copy equal to a target, and records the two as the pair.
func (r *run) round(ctx context.Context, target client.Snapshot, asked time.Time) error {
	own, admin := r.own, r.own.Client.Admin()
	if err := own.advance(admin.OpenMirrorRound(ctx, own.record, target.ID, asked)); err != nil {
		return err
	}
	job, err := r.job(ctx, target)
	if err != nil {
		return err
	}
	totals, err := r.apply(ctx, job)
	if err != nil {
		return err
	}
	if len(totals.Outdated) > 0 {
		err = own.advance(admin.FinishPartialRound(ctx, own.record, totals.Outdated))
	} else {
		err = own.advance(admin.FinishMirrorRound(ctx, own.record))
	}
	if err != nil {
		return err
	}
	r.repaired, r.unverified = r.repaired+totals.Repaired, r.unverified+totals.Unverified
	if err := r.holdForVerification(ctx); err != nil {
		return err
	}
	r.source.release(ctx, r.sh, own.targetsAt(r.source, target.ID))
	return own.reportRound(ctx, r.sh, totals)
}

// job returns the work of the open round.
func (r *run) job(ctx context.Context, target client.Snapshot) (reconcile.Job, error) {
	own := r.own
	job := reconcile.Job{
		Source: r.source.Dir, Copy: own.Dir, Target: target, Pair: own.pairWith(r.source, own.base()),
		TrustNew: own.record.Note == cleanStart, Limit: r.limit, Env: r.sh.Env, Notify: r.sh.Notify,
	}
	// In safe mode, entries would fail only because their chunkservers have not registered yet.
	_, err := own.settledReport(ctx)
	if err != nil {
		return job, err
	}
	job.Isolate = &reconcile.Isolation{Distrust: func(ctx context.Context) error {
		own.record.Note = ""
		return own.Client.Admin().FailMirrorRound(ctx, own.record, "it has not finished a round in which entries have failed")
	}}
	if adopted, ok := own.adoptedFiles(); ok && !job.TrustNew {
		job.Isolate.Earlier = &adopted.Info.Attr
	}
	// An ordinary round must not send much of the tree again because chunkservers are away.
	if r.sh.Opts.On("checksum") || own.base().Synced.IsZero() || r.source.record.State == client.MirrorDemoted {
		job.Damaged, err = own.FindDamage(ctx)
	}
	return job, err
}

// recordFailure adds advice to the error of a run, and stores it for the status and the health.
func (r *run) recordFailure(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || r.own.record.Stopped != "" {
		return err
	}
	err = r.own.advise(err)
	if errors.Is(r.own.Client.Admin().FailMirrorRound(ctx, r.own.record, err.Error()), client.ErrConflict) {
		return cli.Failuref(r.own.Shown, "another command has taken over this mirror; see 'dfs mirror status'")
	}
	return err
}
