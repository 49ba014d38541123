package client

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// HistoryReport is the status of a cluster's history.
type HistoryReport struct {
	Snapshots int64
	Retained  int64     // the sum of Snapshot.Retained
	Oldest    time.Time // zero without snapshots
	// GaveWay says why the leader takes no history now, or has deleted some early during the last
	// hour. It is empty if neither is true.
	GaveWay      string
	OverdueRules int64 // schedules of history that have failed for an hour
}

func historyReportOf(m *dfsv1.HistoryReport) *HistoryReport {
	if m == nil {
		return nil
	}
	r := &HistoryReport{Snapshots: m.GetSnapshots(), Retained: m.GetRetainedBytes(), GaveWay: m.GetGaveWay(), OverdueRules: m.GetOverdueRules()}
	if ns := m.GetOldestNs(); ns != 0 {
		r.Oldest = time.Unix(0, ns)
	}
	return r
}

// HistoryBytes estimates the file data that only history keeps, without replication.
func (r *ClusterReport) HistoryBytes() int64 {
	if r.Snapshots == nil || r.Snapshots.History == nil {
		return 0
	}
	return r.Snapshots.History.Retained
}

// AllSnapshots is Snapshots with history and its rules.
func (c *Client) AllSnapshots(ctx context.Context, dir string) (all []Snapshot, about SnapshotDir, err error) {
	return c.listSnapshots(ctx, dir, true)
}

// AllSnapshotDirs is SnapshotDirs with history and its rules.
func (a Admin) AllSnapshotDirs(ctx context.Context) ([]SnapshotDir, error) {
	return a.listSnapshotDirs(ctx, true)
}

// ScheduleHistory is ScheduleSnapshots for history, which exists beside a directory's other
// schedules. History keeps removed data for about keep intervals. It gives way when space is short,
// pauses writers only briefly, and lets only a file's owner and root read the file. If keep is 0,
// the leader removes the rule, and deletes its snapshots too.
func (a Admin) ScheduleHistory(ctx context.Context, dir string, every time.Duration, keep int) error {
	return a.c.callAbout(ctx, historyFeature, "schedule history", dir, func(r *dfsv1.Ref) error {
		switch ok, err := a.c.hasLevel(ctx, historyFeature.level); {
		case err != nil:
			return err
		case !ok: // An older leader would change the ordinary schedule.
			return dfserr.ErrUnsupported
		}
		return a.schedule(ctx, r, SnapshotRule{Every: every, Keep: keep, History: true})
	})
}

// DeleteHistory deletes the history of all directories, and returns the number of its snapshots.
// The schedules go on. Only an administrator may call it.
func (a Admin) DeleteHistory(ctx context.Context) (deleted int, err error) {
	before, err := a.oldestHistory(ctx)
	if err != nil || before.IsZero() {
		return 0, err
	}
	if deleted, err = a.deleteListedHistory(ctx); err != nil {
		return deleted, err
	}
	after, err := a.oldestHistory(ctx)
	if err == nil && after.Equal(before) { // Other users get only their own directories listed.
		err = dfserr.Errorf(dfserr.ErrNotPermitted, "only an administrator can delete history")
	}
	return deleted, err
}

// oldestHistory returns when the oldest history was taken, or the zero time if there is none.
func (a Admin) oldestHistory(ctx context.Context) (time.Time, error) {
	r, err := a.ClusterReport(ctx)
	if err != nil || r.Snapshots == nil || r.Snapshots.History == nil {
		return time.Time{}, err
	}
	return r.Snapshots.History.Oldest, nil
}

func (a Admin) deleteListedHistory(ctx context.Context) (deleted int, err error) {
	dirs, err := a.AllSnapshotDirs(ctx)
	if err != nil {
		return 0, err
	}
	for _, dir := range dirs {
		all, _, err := a.c.AllSnapshots(ctx, dir.Path)
		if err != nil {
			return deleted, err
		}
		for _, s := range all {
			if !s.History || s.Inherited {
				continue
			}
			if err := a.c.DeleteSnapshot(ctx, dir.Path, s.Name); err == nil {
				deleted++
			} else if !errors.Is(err, ErrNotExist) { // Otherwise its schedule has deleted it.
				return deleted, err
			}
		}
	}
	return deleted, nil
}

// recorded returns the attributes that an inode in a snapshot had, given those that it shows.
// History shows a file with only its owner's permissions. For another user's file there, the error
// is ErrPermission.
func (c *Client) recorded(ctx context.Context, shown *Attr) (*Attr, error) {
	if shown.Mode.IsDir() || shown.Mode&(0o077|fs.ModeSetuid|fs.ModeSetgid) != 0 {
		return shown, nil
	}
	a, err := c.files.Stat(ctx, &dfsv1.GetAttrRequest{Caller: c.caller, Ref: shown.ref(), Recorded: true, BoundOk: true})
	if err != nil {
		return nil, err
	}
	had, recorded := infoOf("", a).Attr, *shown
	recorded.Mode, recorded.ACL = had.Mode, had.ACL
	return &recorded, nil
}
