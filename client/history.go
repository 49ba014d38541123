package client

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"dfs/client/internal/masters"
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

// History returns the status of the cluster's history, or nil if that is off.
func (r *ClusterReport) History() *HistoryReport {
	if r.Snapshots == nil {
		return nil
	}
	return r.Snapshots.History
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
	return callAbout(ctx, "schedule history", dir, func(r *dfsv1.Ref) error {
		return a.schedule(ctx, r, SnapshotRule{Every: every, Keep: keep, History: true})
	})
}

// DeleteHistory deletes the history of all directories, and returns the number of its snapshots.
// The schedules go on. Only an administrator may call it.
func (a Admin) DeleteHistory(ctx context.Context) (deleted int, err error) {
	defer a.c.masters.Snapshots.Doubt()
	err = callAbout(ctx, "delete history", "/", func(r *dfsv1.Ref) error {
		return a.c.pending.ByPath(ctx, a.c.caller, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
			reply, err := m.DeleteSnapshot(ctx, &dfsv1.DeleteSnapshotRequest{Header: h, Ref: r, History: true})
			deleted = int(reply.GetDeleted())
			return err
		})
	})
	return deleted, err
}

// recorded returns the attributes that an inode in a snapshot had, given those that it shows.
// History shows a file with only its owner's permissions. For another user's file there, the error
// is ErrPermission.
func (c *Client) recorded(ctx context.Context, shown *Attr) (*Attr, error) {
	if shown.Mode.IsDir() || shown.Mode&(0o077|fs.ModeSetuid|fs.ModeSetgid) != 0 {
		return shown, nil
	}
	reply, err := c.statRecorded(ctx, shown)
	if err != nil {
		return nil, err
	}
	had, recorded := infoOf("", reply.GetAttr()).Attr, *shown
	recorded.Mode, recorded.ACL = had.Mode, had.ACL
	return &recorded, nil
}

// refusedByHistory is an ErrPermission whose words users need, because the permissions that they
// know would allow the call.
type refusedByHistory struct{ error }

func (e refusedByHistory) Unwrap() error { return e.error }

// statRecorded fails if the caller may not restore an inode from history.
func (c *Client) statRecorded(ctx context.Context, shown *Attr) (*dfsv1.AttrReply, error) {
	req := &dfsv1.GetAttrRequest{Caller: c.caller, Ref: shown.ref(), Recorded: true, BoundOk: true, MinIndex: c.masters.Seen()}
	reply, err := ask(ctx, c, dfsv1.MasterClient.GetAttr, req)
	if errors.Is(err, ErrPermission) {
		return nil, refusedByHistory{err}
	}
	return reply, err
}

// restoreErr is pathErr for an entry of a restore.
func restoreErr(name string, err error) error {
	if _, ok := errors.AsType[refusedByHistory](err); ok {
		return explainedErr("restore", name, stripPath(err))
	}
	return pathErr("restore", name, stripPath(err))
}
