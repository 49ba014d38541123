package snapshots

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/service/snapdir"
	dfsv1 "dfs/proto/dfs/v1"
)

// The calls that list snapshots.

// pageBytes is the approximate size of a page of a listing.
const pageBytes = 256 * dfs.KiB

// ListSnapshots returns a page of the entries of a directory's .snapshot.
func (s *Service) ListSnapshots(ctx context.Context, r *dfsv1.ListSnapshotsRequest) (*dfsv1.ListSnapshotsReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	dir, _, err := searchableDir(ctx, v, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	entries, err := snapdir.Entries(v, privileged(ctx, r.GetCaller()), dir)
	if err != nil {
		return nil, err
	}
	reply := &dfsv1.ListSnapshotsReply{}
	if reply.Dir, err = s.describeDir(v, dir, pki.IsAdmin(ctx, r.GetCaller()), r.GetHistory()); err != nil {
		return nil, err
	}
	paths, size := map[dfs.InodeID][]byte{dir: reply.GetDir().GetPath()}, 0
	for _, e := range entries {
		if uint64(e.Index) <= r.GetAfter() || e.GetHistory() && !r.GetHistory() {
			continue
		}
		info, err := describe(v, dir, e)
		if _, known := paths[e.Dir()]; !known && err == nil {
			paths[e.Dir()], err = visiblePath(ctx, v, r.GetCaller(), e.Dir())
		}
		if err != nil {
			return nil, err
		}
		info.Dir = paths[e.Dir()]
		reply.Snapshots = append(reply.Snapshots, info)
		if size += proto.Size(info); size >= pageBytes {
			reply.Next = info.GetId()
			break
		}
	}
	return reply, nil
}

// describe returns an entry of a directory's .snapshot, without a path.
func describe(v *fsm.View, dir dfs.InodeID, e snapdir.Entry) (*dfsv1.SnapshotInfo, error) {
	attr, err := attrIn(v, e.Index, dir)
	return &dfsv1.SnapshotInfo{
		Id: uint64(e.Index), Name: e.Name, Inherited: e.Dir() != dir, TimeNs: e.GetTimeNs(), Creator: e.GetCreator(), EveryNs: e.GetEveryNs(),
		Protected: e.GetProtected(), RetainedBytes: e.GetRetainedBytes(), Attr: attr, Mirror: e.GetMirror(), History: e.GetHistory(),
	}, err
}

// attrIn returns a directory's attributes in a snapshot.
func attrIn(v *fsm.View, snapshot dfs.Index, dir dfs.InodeID) (*dfsv1.Attr, error) {
	past, err := v.AsOf(snapshot)
	if err != nil {
		return nil, err
	}
	attr, err := past.Attr(dir)
	if err == nil {
		attr.Snapshot = uint64(snapshot)
	}
	return attr, err
}

// visiblePath returns a live directory's path, or nil if the caller cannot reach it.
func visiblePath(ctx context.Context, v *fsm.View, c *dfsv1.Caller, dir dfs.InodeID) ([]byte, error) {
	path, err := v.DirPath(dir)
	if err == nil && !pki.IsAdmin(ctx, c) {
		_, _, err = namespace.Resolve(v, fsm.CallerOf(c), namespace.Ref{Path: path})
	}
	if namespace.IsPathError(err) {
		return nil, nil
	}
	return path, err
}

// describeDir returns a live directory's settings, and how its schedules are doing. Only an
// administrator learns why one fails, because the reason may name any file.
func (s *Service) describeDir(v *fsm.View, dir dfs.InodeID, admin, withHistory bool) (*dfsv1.SnapshotDir, error) {
	d, err := v.DirSnapshots(dir)
	if err != nil {
		return nil, err
	}
	taken, err := v.SnapshotsOf(dir)
	if err != nil {
		return nil, err
	}
	taken = slices.DeleteFunc(taken, func(one fsm.Snapshot) bool { return one.GetHistory() && !withHistory })
	out := &dfsv1.SnapshotDir{Snapshots: uint32(len(taken)), Allowed: d.GetAllowed()}
	for _, rule := range d.GetSchedules() {
		if rule.GetHistory() && !withHistory {
			continue
		}
		r := s.scheduler.describe(dir, rule)
		if !admin && r.GetFailure() != "" {
			r.Failure = "an administrator can see the reason"
		}
		out.Rules = append(out.Rules, r)
	}
	if out.Path, err = v.DirPath(dir); err != nil {
		return nil, err
	}
	if out.Attr, err = v.Attr(dir); err != nil {
		return nil, err
	}
	_, out.Shadowed, err = v.Dentry(dir, []byte(dfs.SnapshotDir))
	return out, err
}

// ListSnapshotDirs returns a page of the directories that have snapshots or are set up to get them.
func (s *Service) ListSnapshotDirs(ctx context.Context, r *dfsv1.ListSnapshotDirsRequest) (*dfsv1.ListSnapshotDirsReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	reply, size := &dfsv1.ListSnapshotDirsReply{}, 0
	var inner error
	err = v.SnapshotDirs(dfs.InodeID(r.GetAfter()), func(dir dfs.InodeID, _ *dfsv1.DirectorySnapshots) bool {
		var d *dfsv1.SnapshotDir
		if d, inner = s.describeDir(v, dir, pki.IsAdmin(ctx, r.GetCaller()), r.GetHistory()); inner != nil {
			return false
		}
		if d.GetSnapshots() == 0 && len(d.GetRules()) == 0 && !d.GetAllowed() { // It has only history.
			return true
		}
		if c := r.GetCaller(); !pki.IsAdmin(ctx, c) {
			_, n, err := namespace.ResolveToUse(v, fsm.CallerOf(c), namespace.Ref{Path: d.GetPath()})
			if err != nil || !owns(c, &n) {
				return true
			}
		}
		reply.Dirs = append(reply.Dirs, d)
		if size += proto.Size(d); size >= pageBytes {
			reply.Next = uint64(dir)
		}
		return reply.GetNext() == 0
	})
	return reply, cmp.Or(err, inner)
}

// reportedFailures is how many failing schedules a report describes.
const reportedFailures = 20

// Report returns the status of the snapshots, or nil if there are none and no schedules.
func (s *Service) Report(v *fsm.View) (*dfsv1.SnapshotReport, error) {
	totals, err := v.SnapshotTotals()
	if err != nil || totals.GetSnapshots()+totals.GetDeleting()+totals.GetSchedules() == 0 {
		return nil, err
	}
	failing, overdue := s.scheduler.failing(s.Now())
	r := &dfsv1.SnapshotReport{Snapshots: totals.GetSnapshots(), Deleting: totals.GetDeleting(), FailingRules: int64(len(failing))}
	for _, id := range failing[:min(len(failing), reportedFailures)] {
		if path, err := v.DirPath(id.dir); err == nil { // otherwise it has just been removed
			rule := s.scheduler.describe(id.dir, &dfsv1.Schedule{EveryNs: id.every.Nanoseconds()})
			r.Failing = append(r.Failing, &dfsv1.SnapshotDir{Path: path, Rules: []*dfsv1.SnapshotRule{rule}})
		}
	}
	if r.History, err = s.historyReport(v, overdue); err != nil {
		return nil, err
	}
	return r, v.AllSnapshots(0, func(one fsm.Snapshot) bool {
		r.RetainedBytes += one.GetRetainedBytes()
		return true
	})
}
