package synccmd

import (
	"context"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/exclude"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

// A rollback deletes with sync's walk, and then restores. What it deletes may be the renamed form
// of what it must restore, so a plan first looks for anything that would not come back.

// DeleteNewer is the first step of a rollback. It deletes what the live directory dst has and its
// snapshot src lacks, and what has another type there. It returns how many entries that were. With
// --plan, it instead prints what the whole rollback would do.
func DeleteNewer(ctx context.Context, sh *shell.Shell, src, dst string) (deleted int64, err error) {
	plan := sh.Opts.On("plan")
	o := syncOptions{src: src, dst: dst, plan: plan, deletes: true, preserves: true, excluded: &exclude.List{}, rollback: true, onlyDeletes: !plan}
	if o.maxDelete, err = parseMaxDelete(sh.Opts); err != nil {
		return 0, err
	}
	s, err := o.run(ctx, clusters{sh, sh})
	if err != nil {
		return 0, err
	}
	if plan {
		s.printTotals()
	}
	return s.totals.deleted.Load(), nil
}

// checkRestorable fails in the plan of a rollback if the user cannot read a file that is missing
// or has changed.
func (s *syncJob) checkRestorable(ctx context.Context, src transfer.Source, dst transfer.DestEntry) error {
	if !s.rollback || !s.plan || !src.Info().Mode.IsRegular() || s.sh.FS.IDs.UID == 0 {
		return nil
	}
	if dst.Exists() && dst.Info().Size == src.Info().Size && dst.Info().Mtime.Equal(src.Info().Mtime) {
		return nil
	}
	f, err := src.Open(ctx)
	if err != nil {
		return cli.WithPath(src.Shown(), err)
	}
	return f.Close()
}
