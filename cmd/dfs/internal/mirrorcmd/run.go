package mirrorcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/reconcile"
	"dfs/cmd/dfs/internal/shell"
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
}

func runRounds(ctx context.Context, sh *shell.Shell, args []string) error {
	rate, err := cli.ParseLimit(sh.Opts)
	if err != nil {
		return err
	}
	limit, found := cli.NewLimiter(rate), false
	err = eachMirror(ctx, sh, args, func(own *site) error {
		switch m := own.record; {
		case m.State != client.MirrorCopy && len(args) == 0:
			return nil
		case m.State != client.MirrorCopy:
			return cli.Failuref(own.Shown, "is %s, so no round may change it; run 'dfs mirror add --adopt' in the cluster whose files are to be replaced", m.State)
		}
		if found = true; own.record.Running && len(args) == 0 {
			sh.Notify("Skipping %s, where another run is at work.", own.Shown)
			return nil
		}
		r := run{sh: sh, limit: limit, own: own}
		return r.recordFailure(ctx, r.rounds(ctx))
	})
	if err == nil && !found && !sh.Failed {
		sh.Notify("The cluster %s has no copies.", sh.FS.URI())
	}
	return err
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
		err := r.round(ctx, target, time.Now())
		// The source may since have repaired or deleted the file that has failed.
		if err != nil && !errors.Is(err, client.ErrSourceUnreadable) && !errors.Is(err, client.ErrNoSpace) && !errors.Is(err, client.ErrNameTooLong) {
			return err
		}
		if err := r.source.listSnapshots(ctx); err != nil {
			return err
		}
	}
	if err := r.newRound(ctx); err != nil {
		return err
	}
	if r.source.record.State == client.MirrorDemoted && !r.sh.JSON {
		r.sh.Printf("The source is demoted, so the copy has all its data. Next, run: dfs mirror promote %s\n", wording.QuoteOperand(r.own.Shown))
	}
	return nil
}

// checkSource stops the mirror if the source may not be what the last round has copied.
func (r *run) checkSource(ctx context.Context) error {
	m, why := r.own.record, ""
	_, exists := r.source.snapshot(m.Pair.Source)
	switch _, trusted := r.source.trusted(m.Pair.Source); {
	case m.Source.Cluster != r.source.Client.ClusterID():
		why = "another cluster answers at the source's address"
	case !r.own.follows(r.source):
		why = "another directory has taken the source's path"
	case m.Pair.Source == 0 || trusted:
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
	if stale := own.targetsAt(source, own.record.Pair.Source); len(stale) > 0 {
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
	totals, err := r.apply(ctx, reconcile.Job{
		Source: r.source.Dir, Copy: own.Dir, Target: target, Pair: own.pairWith(r.source, own.record.Pair),
		Verify: r.sh.Opts.On("checksum"), TrustNew: own.record.Note == cleanStart, Limit: r.limit, Notify: r.sh.Notify,
	})
	if err != nil {
		return err
	}
	if err := own.advance(admin.FinishMirrorRound(ctx, own.record)); err != nil {
		return err
	}
	r.source.release(ctx, r.sh, own.targetsAt(r.source, target.ID))
	return own.reportRound(ctx, r.sh, totals)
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
