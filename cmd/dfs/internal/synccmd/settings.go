package synccmd

import (
	"context"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/transfer"
)

// No source has the quotas and storage policies of the destination. A directory that the source has
// only renamed would therefore come back without them.

// checkKeepsSettings refuses to delete the directory e if it has such a setting. With -f, it only
// says so.
func (s *syncJob) checkKeepsSettings(ctx context.Context, parent *syncedDir, e transfer.DestEntry) error {
	switch setting, err := s.settingOf(ctx, parent, e); {
	case setting == "":
		return cli.WithPath(e.Shown(), err)
	case s.forced:
		s.notify(e.Shown(), "its "+setting+" is deleted with it")
		return nil
	case s.rollback:
		return cli.Failuref(e.Shown(), "would be deleted with its %s; move it back to where the snapshot has it, or remove that setting", setting)
	default:
		return cli.Failuref(e.Shown(), "would be deleted with its %s; if the source has renamed it, move the setting to the new name, and otherwise remove the setting", setting)
	}
}

// settingOf names the setting of a directory, or returns "". It cannot see those on a mount of
// another cluster.
func (s *syncJob) settingOf(ctx context.Context, parent *syncedDir, e transfer.DestEntry) (string, error) {
	o, ok := s.operandOf(ctx, parent, e)
	if !ok {
		return "", nil
	}
	return deletecheck.SettingOf(s.sh.PinnedContext(ctx, o), s.sh.FS.Client, o.Path)
}
