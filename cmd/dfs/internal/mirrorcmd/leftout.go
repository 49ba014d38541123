package mirrorcmd

import (
	"context"
	"path"
	"slices"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/reconcile"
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

// missingSince returns the present names of what was deleted since a snapshot, and not made again.
// The masters record no list of the left-out files, so these also include what users have deleted.
func (s *site) missingSince(ctx context.Context, from client.Snapshot) (missing []string, _ error) {
	changes, err := s.Diff(ctx, from, client.Snapshot{})
	if err != nil {
		return nil, err
	}
	files, renamed := map[string]bool{}, map[string]string{}
	for _, c := range changes {
		switch {
		case c.Kind == client.DiffRenamed && c.Type.IsDir():
			renamed[c.OldPath] = c.NewPath
		case c.Kind != client.DiffDeleted && !c.Type.IsDir(): // a new directory need not have the files of the old one
			files[c.NewPath] = true
		}
	}
	for _, c := range changes {
		if c.Kind != client.DiffDeleted {
			continue
		}
		name := reconcile.Follow(renamed, c.OldPath)
		if !files[name] || s.isPlaceholder(ctx, name, path.Join(client.SnapshotDirName, from.Name, c.OldPath)) {
			missing = append(missing, name)
		}
	}
	slices.Sort(missing)
	return missing, nil
}

// isPlaceholder reports whether a file may be empty although the one that it stands for was not, as
// after touch or a failed copy. Both paths are relative to the site.
func (s *site) isPlaceholder(ctx context.Context, live, old string) bool {
	if now, err := s.Client.Peek(ctx, path.Join(s.Path, live), true); err == nil && now.Size() > 0 {
		return false
	}
	then, err := s.Client.Peek(ctx, path.Join(s.Path, old), true)
	return err != nil || then.Size() > 0
}
