package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/client"
)

// This file has the default schedules of history, for the commands that set them up.

// NoHistoryHelp describes the flag that declines history for a new cluster.
const NoHistoryHelp = "do not give a new cluster history, so that removing a file is final"

// HistoryNotice is the line that says that a new cluster has got history.
const HistoryNotice = "'dfs undelete' can bring removed files back for a day; 'dfs snapshot history off' ends that."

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

// StartHistoryIfNew gives a cluster history unless it has files. A command that has failed after
// creating the cluster thus still does that when it is repeated.
func StartHistoryIfNew(ctx context.Context, fsys *client.Client) (started bool, err error) {
	stats, err := fsys.StatFS(ctx)
	if err != nil || stats.Inodes > 1 {
		return false, err
	}
	if err := StartHistory(ctx, fsys, "/"); err != nil {
		return false, fmt.Errorf("cannot turn history on (--no-history skips that): %w", err)
	}
	return true, nil
}
