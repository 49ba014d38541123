package client

import (
	"context"
	"io/fs"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file takes, lists, deletes and schedules snapshots. The ordinary calls read them.

// SnapshotDirName is the name of the hidden directory that holds the snapshots of its parent.
const SnapshotDirName = ".snapshot"

// InSnapshot reports whether an inode is a .snapshot directory or is inside one. The client chooses
// the number of such an inode, so the number means nothing to other clients.
func InSnapshot(inode InodeID) bool { return masters.InSnapshot(inode) }

// ShortInode returns a number below 2^53 for an inode, for programs that cannot hold more. It
// differs from those of all other inodes that the client can use, and no call accepts it. A live
// inode keeps its number.
func ShortInode(inode InodeID) InodeID { return masters.ShortNumber(inode) }

// LiveInode returns the number that an inode of a snapshot has, or had, in the live tree. It
// returns any other number unchanged.
func (i Inodes) LiveInode(inode InodeID) InodeID { return i.c.masters.Snapshots.Live(inode) }

// Snapshot describes one entry of a directory's .snapshot.
type Snapshot struct {
	ID   Index  // the Raft index at which it was taken
	Name string // in that .snapshot
	// Dir is the present path of the directory of which it was taken, or "" if the caller cannot
	// reach that. If Inherited is set, it is another directory, which contained this one.
	Dir       string
	Inherited bool
	Time      time.Time
	Creator   uint32        // the user who took it
	Every     time.Duration // the interval of the schedule that will delete it; 0 if it was taken on request or renamed
	Protected bool          // only an administrator, or a provisioner if Every is 0, may delete or rename it
	Info      *FileInfo     // the directory as it is in the snapshot
	// Retained is an estimate, usually too high, of the bytes that it keeps, and that neither the
	// live tree nor a later snapshot of Dir has.
	Retained int64
	Mirror   string // the name of the mirror login that took it, if any
	History  bool   // a schedule of history took it; only AllSnapshots and Versions return those
}

// SnapshotDir describes what is set up for the snapshots of one directory.
type SnapshotDir struct {
	Path      string
	Info      *FileInfo
	Snapshots int            // the number of those taken of this very directory
	Allowed   bool           // its owner may take snapshots
	Rules     []SnapshotRule // shortest interval first
	Shadowed  bool           // a real entry called .snapshot hides the snapshots
}

// SnapshotRule is one schedule of a directory.
type SnapshotRule struct {
	Every        time.Duration
	Keep         int       // how many of its own snapshots the rule keeps
	Failure      string    // why the last attempt failed; empty if it succeeded
	FailingSince time.Time // zero without a Failure
	History      bool
}

// SnapshotReport is the status of a cluster's snapshots.
type SnapshotReport struct {
	Snapshots    int64
	Retained     int64         // the sum of Snapshot.Retained
	Deleting     int64         // deleted snapshots whose space has not all been freed yet
	FailingRules int64         // schedules that have failed several times in a row
	Failing      []SnapshotDir // some of them, if the client is an administrator or a monitor
	// History is nil if the cluster has none, and takes none. The counts above include its
	// snapshots, but not its rules.
	History *HistoryReport
}

func snapshotOf(m *dfsv1.SnapshotInfo) Snapshot {
	return Snapshot{
		ID: Index(m.GetId()), Name: string(m.GetName()), Dir: string(m.GetDir()), Inherited: m.GetInherited(), Time: time.Unix(0, m.GetTimeNs()),
		Creator: m.GetCreator(), Every: time.Duration(m.GetEveryNs()), Protected: m.GetProtected(), Retained: m.GetRetainedBytes(),
		Info: &FileInfo{name: string(m.GetName()), Attr: attrOf(metacache.AttrOf(m.GetAttr()))}, Mirror: m.GetMirror(),
		History: m.GetHistory(),
	}
}

func snapshotDirOf(m *dfsv1.SnapshotDir) SnapshotDir {
	d := SnapshotDir{
		Path: string(m.GetPath()), Info: infoOf(string(m.GetPath()), m.GetAttr()),
		Snapshots: int(m.GetSnapshots()), Allowed: m.GetAllowed(), Shadowed: m.GetShadowed(),
	}
	for _, r := range m.GetRules() {
		rule := SnapshotRule{Every: time.Duration(r.GetEveryNs()), Keep: int(r.GetKeep()), Failure: r.GetFailure(), History: r.GetHistory()}
		if ns := r.GetFailingSinceNs(); ns != 0 {
			rule.FailingSince = time.Unix(0, ns)
		}
		d.Rules = append(d.Rules, rule)
	}
	return d
}

func snapshotReportOf(m *dfsv1.SnapshotReport) *SnapshotReport {
	if m == nil {
		return nil
	}
	r := &SnapshotReport{Snapshots: m.GetSnapshots(), Retained: m.GetRetainedBytes(), Deleting: m.GetDeleting(), FailingRules: m.GetFailingRules()}
	r.History = historyReportOf(m.GetHistory())
	for _, d := range m.GetFailing() {
		r.Failing = append(r.Failing, snapshotDirOf(d))
	}
	return r
}

// explainedErr is pathErr for errors that users would not understand without their text, such as
// that a snapshot is missing and not its directory.
func explainedErr(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}

// CreateSnapshot takes a snapshot of a directory's tree, which then appears as dir/.snapshot/name.
// If name is empty, the leader names it by the time. The snapshot is a state that a power failure
// could have left. It contains every change that had returned on this client, and everything that
// other clients had synced or closed.
//
// An administrator may take snapshots anywhere, a provisioner below its directory, and a
// directory's owner after Admin.AllowSnapshots. The error is ErrExist if the name is taken.
func (c *Client) CreateSnapshot(ctx context.Context, dir, name string) (Snapshot, error) {
	var reply *dfsv1.CreateSnapshotReply
	err := callAbout(ctx, "create snapshot", dir, func(r *dfsv1.Ref) error {
		defer c.masters.Snapshots.Doubt()
		return c.pending.ByPath(ctx, c.caller, masters.Flushed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
			reply, err = m.CreateSnapshot(ctx, &dfsv1.CreateSnapshotRequest{Header: h, Ref: r, Name: []byte(name)})
			return err
		})
	})
	if err != nil {
		return Snapshot{}, err
	}
	return snapshotOf(reply.GetSnapshot()), nil
}

// DeleteSnapshot deletes a snapshot that was taken of dir. No later call on any client finds it.
// Its space returns in the background, and its open files fail with ErrStaleInode within a few
// seconds. Admin.DeleteSnapshot has a dry run.
func (c *Client) DeleteSnapshot(ctx context.Context, dir, name string) error {
	_, err := c.Admin().DeleteSnapshot(ctx, dir, name, DeleteSnapshotOptions{})
	return err
}

// DeleteSnapshotOptions configures Admin.DeleteSnapshot.
type DeleteSnapshotOptions struct {
	DryRun bool // only check that the snapshot can be deleted, and estimate what that would free
}

// DeleteSnapshot is Client.DeleteSnapshot with options. A dry run estimates, like
// Snapshot.Retained, the bytes that the deletion would free; MeasureSnapshots has the real figure.
// Otherwise freed is 0.
func (a Admin) DeleteSnapshot(ctx context.Context, dir, name string, o DeleteSnapshotOptions) (freed int64, err error) {
	if !o.DryRun {
		defer a.c.masters.Snapshots.Doubt()
	}
	var reply *dfsv1.DeleteSnapshotReply
	err = callAbout(ctx, "delete snapshot", dir, func(r *dfsv1.Ref) error {
		return a.c.pending.ByPath(ctx, a.c.caller, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
			reply, err = m.DeleteSnapshot(ctx, &dfsv1.DeleteSnapshotRequest{Header: h, Ref: r, Name: []byte(name), Plan: o.DryRun})
			return err
		})
	})
	return reply.GetFreedBytes(), err
}

// RenameSnapshot renames a snapshot that was taken of dir. The new name must be free.
func (c *Client) RenameSnapshot(ctx context.Context, dir, oldName, newName string) error {
	defer c.masters.Snapshots.Doubt()
	return callAbout(ctx, "rename snapshot", dir, func(r *dfsv1.Ref) error {
		req := &dfsv1.RenameSnapshotRequest{Ref: r, Name: []byte(oldName), NewName: []byte(newName)}
		return mutate(ctx, c, dfsv1.MasterClient.RenameSnapshot, req, &req.Header)
	})
}

// Snapshots returns the snapshots that contain a directory, oldest first, and what is set up for
// that directory itself. It leaves out history.
func (c *Client) Snapshots(ctx context.Context, dir string) (all []Snapshot, about SnapshotDir, err error) {
	return c.listSnapshots(ctx, dir, false)
}

func (c *Client) listSnapshots(ctx context.Context, dir string, history bool) (all []Snapshot, about SnapshotDir, err error) {
	err = callAbout(ctx, "list snapshots", dir, func(r *dfsv1.Ref) error {
		for after := uint64(0); ; {
			req := &dfsv1.ListSnapshotsRequest{Caller: c.caller, Ref: r, After: after, History: history}
			reply, err := ask(ctx, c, dfsv1.MasterClient.ListSnapshots, req)
			if err != nil {
				return err
			}
			for _, m := range reply.GetSnapshots() {
				all = append(all, snapshotOf(m))
			}
			if about, after = snapshotDirOf(reply.GetDir()), reply.GetNext(); after == 0 {
				return nil
			}
		}
	})
	if err != nil {
		return nil, SnapshotDir{}, err
	}
	return all, about, nil
}

// MetadataRestoredSince reports whether the cluster's metadata has been restored from a backup
// since a snapshot was taken, as of the client's latest call. It needs only the snapshot's ID and
// Time.
func (a Admin) MetadataRestoredSince(s Snapshot) bool {
	return dfs.RestoredBetween(s.ID, s.Time, Index(a.c.masters.Seen()))
}

// SnapshotDirs returns the directories that have snapshots or schedules, or whose owners may take
// snapshots, in no particular order. A user who is not an administrator gets only their own. It
// leaves out history.
func (a Admin) SnapshotDirs(ctx context.Context) (all []SnapshotDir, err error) {
	return a.listSnapshotDirs(ctx, false)
}

func (a Admin) listSnapshotDirs(ctx context.Context, history bool) (all []SnapshotDir, err error) {
	for after := uint64(0); ; {
		req := &dfsv1.ListSnapshotDirsRequest{Caller: a.c.caller, After: after, History: history}
		reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListSnapshotDirs, req)
		if err != nil {
			return nil, err
		}
		for _, m := range reply.GetDirs() {
			all = append(all, snapshotDirOf(m))
		}
		if after = reply.GetNext(); after == 0 {
			return all, nil
		}
	}
}

// AllowSnapshots lets a directory's owner take snapshots of it, or withdraws that permission. Only
// an administrator may call it.
func (a Admin) AllowSnapshots(ctx context.Context, dir string, allow bool) error {
	return callAbout(ctx, "allow snapshots", dir, func(r *dfsv1.Ref) error {
		_, err := ask(ctx, a.c, dfsv1.MasterClient.AllowSnapshots, &dfsv1.AllowSnapshotsRequest{Caller: a.c.caller, Ref: r, Allow: allow})
		return err
	})
}

// ScheduleSnapshots makes the leader take a snapshot of dir at an interval of whole seconds, and
// keep the latest keep of them. It replaces the rule with the same interval. If keep is 0, it
// removes that rule and leaves its snapshots. Only an administrator may call it.
func (a Admin) ScheduleSnapshots(ctx context.Context, dir string, every time.Duration, keep int) error {
	return callAbout(ctx, "schedule snapshots", dir, func(r *dfsv1.Ref) error {
		return a.schedule(ctx, r, SnapshotRule{Every: every, Keep: keep})
	})
}

func (a Admin) schedule(ctx context.Context, dir *dfsv1.Ref, rule SnapshotRule) error {
	if rule.Keep < 0 || int(uint32(rule.Keep)) != rule.Keep {
		return dfserr.Errorf(dfserr.ErrInvalid, "cannot keep %d snapshots", rule.Keep)
	}
	req := &dfsv1.ScheduleSnapshotsRequest{Caller: a.c.caller, Ref: dir, EveryNs: int64(rule.Every), Keep: uint32(rule.Keep), History: rule.History}
	_, err := ask(ctx, a.c, dfsv1.MasterClient.ScheduleSnapshots, req)
	return err
}
