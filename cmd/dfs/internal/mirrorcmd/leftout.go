package mirrorcmd

import (
	"context"
	"path"
	"slices"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// This file keeps a failback from deleting the files that a promotion has left out.

// checkLeftOut refuses to follow a source that may still lack such files.
func checkLeftOut(ctx context.Context, sh *shell.Shell, own, source *site) error {
	lost := source.leftOut()
	if lost == "" || sh.Opts.On("accept-loss") || own.record.State == client.MirrorCopy && own.follows(source) {
		return nil
	}
	const advice = "Copy the left-out files there first, or the next round deletes them here. To go on all the same, add --accept-loss"
	promoted, ok := source.promotedSnapshot()
	if !ok {
		return cli.Failuref(source.Shown, "%s. %s", lost, advice)
	}
	missing, err := source.missingSince(ctx, promoted)
	if err != nil || len(missing) == 0 {
		return err
	}
	for _, name := range missing {
		sh.Notify("Missing: %s", path.Join(source.Path, name))
	}
	return cli.Failuref(source.Shown, "%s, and the tree lacks %s of that snapshot. %s", lost, wording.Count(len(missing), "name"), advice)
}

// promotedSnapshot returns the snapshot that a promotion has returned to, if it can be trusted.
func (s *site) promotedSnapshot() (client.Snapshot, bool) {
	if s.tookPartial() {
		return s.trusted(s.record.Partial.Pair.Own)
	}
	return s.trusted(s.record.Pair.Own)
}

// missingSince returns the names that were deleted since a snapshot, and not made again. The
// masters record no list of the left-out files, so these also include what users have deleted.
func (s *site) missingSince(ctx context.Context, from client.Snapshot) (missing []string, _ error) {
	changes, err := s.Diff(ctx, from, client.Snapshot{})
	if err != nil {
		return nil, err
	}
	files := map[string]bool{} // a new directory need not have the files of the old one
	for _, c := range changes {
		if c.Kind != client.DiffDeleted && !c.Type.IsDir() {
			files[c.NewPath] = true
		}
	}
	for _, c := range changes {
		if c.Kind == client.DiffDeleted && !files[c.OldPath] {
			missing = append(missing, c.OldPath)
		}
	}
	slices.Sort(missing)
	return missing, nil
}
