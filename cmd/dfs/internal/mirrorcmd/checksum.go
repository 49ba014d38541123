package mirrorcmd

import (
	"context"
	"fmt"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/reconcile"
)

// apply runs the job of a round. With --checksum, it first applies what the diffs name. Any
// difference that remains is damage, which may be the source's, so a snapshot keeps the copy's
// bytes.
func (r *run) apply(ctx context.Context, job reconcile.Job) (reconcile.Totals, error) {
	if !job.Verify || job.Pair == nil {
		return job.Run(ctx)
	}
	own, ordinary := r.own, job
	ordinary.Verify = false
	totals, err := ordinary.Run(ctx)
	if err != nil && !reconcile.IsCopyDamaged(err) {
		return totals, err
	}
	kept, err := own.Client.CreateSnapshot(own.Pin(ctx), own.Path, fmt.Sprint("before-checksum-", own.record.Version))
	if err != nil {
		return totals, cli.Explain(own.Shown, err)
	}
	repairs, err := job.Run(ctx)
	if err == nil && repairs.Written == 0 {
		err = cli.Explain(own.Shown, own.Client.DeleteSnapshot(own.Pin(ctx), own.Path, kept.Name))
	} else {
		r.sh.Notify("The snapshot %s keeps %s as it was before any repair. Delete it once you know that the source's files are intact.", kept.Name, own.Shown)
	}
	totals.Written += repairs.Written
	totals.Moved += repairs.Moved
	totals.Deleted += repairs.Deleted
	totals.Bytes += repairs.Bytes
	return totals, err
}
