package mirrorcmd

import (
	"context"
	"fmt"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/reconcile"
)

// verify runs rounds until they have compared the whole tree. Each is short enough to keep the lag
// within its limit.
func (r *run) verify(ctx context.Context) error {
	for r.verification = reconcile.NewVerification(r.own.record.MaxLag / 4); ; {
		if err := r.newRound(ctx); err != nil || r.verification == nil {
			return err
		}
		if err := r.source.listSnapshots(ctx); err != nil {
			return err
		}
	}
}

// holdForVerification follows the end of a round. If files remain to be compared, it opens the next
// round at once, so that the timer's run does not take over.
func (r *run) holdForVerification(ctx context.Context) error {
	if r.verification == nil || r.verification.EndRound() {
		r.verification = nil
		return nil
	}
	return r.own.advance(r.own.Client.Admin().OpenMirrorRound(ctx, r.own.record, noTarget, time.Now()))
}

// apply runs the job of a round. With --checksum, it first applies what the diffs name. Any
// difference that remains is damage, which may be the source's, so a snapshot keeps the copy's
// bytes.
func (r *run) apply(ctx context.Context, job reconcile.Job) (reconcile.Totals, error) {
	own, ordinary := r.own, job
	if job.Verify = r.verification; job.Verify == nil || job.Pair == nil {
		return job.Run(ctx)
	}
	totals, err := ordinary.Run(ctx)
	if err != nil {
		return totals, err
	}
	kept, err := own.Client.CreateSnapshot(own.Pin(ctx), own.Path, fmt.Sprint("before-checksum-", own.record.Version))
	if err != nil {
		return totals, cli.Explain(own.Shown, err)
	}
	job.TrustNew = own.record.Note == cleanStart
	repairs, err := job.Run(ctx)
	if err == nil && repairs.Written == 0 {
		err = cli.Explain(own.Shown, own.Client.DeleteSnapshot(own.Pin(ctx), own.Path, kept.Name))
	} else {
		r.sh.Notify("The snapshot %s keeps %s as it was before any repair. Delete it once you know that the source's files are intact.", kept.Name, own.Shown)
	}
	totals.Add(repairs)
	return totals, err
}
