package cli

import (
	"context"
	"slices"
	"time"

	"dfs/client"
)

// StartHistory gives a directory a day of history. It leaves the schedules that the directory has,
// because a lower number would delete snapshots.
func StartHistory(ctx context.Context, fsys *client.Client, dir string) error {
	_, about, err := fsys.AllSnapshots(ctx, dir)
	if err != nil {
		return err
	}
	for _, rule := range []client.SnapshotRule{{Every: 10 * time.Minute, Keep: 6}, {Every: time.Hour, Keep: 24}} {
		if slices.ContainsFunc(about.Rules, func(r client.SnapshotRule) bool { return r.History && r.Every == rule.Every }) {
			continue
		}
		if err := fsys.Admin().ScheduleHistory(ctx, dir, rule.Every, rule.Keep); err != nil {
			return err
		}
	}
	return nil
}
