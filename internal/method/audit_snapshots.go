package method

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/event"
	dfsv1 "dfs/proto/dfs/v1"
)

// The functions in the table's column audit for the calls about snapshots.

// pathBelow returns a reference's path from its inode. If that inode is in a snapshot, the path
// begins with .snapshot/@ID.
func pathBelow(r *dfsv1.Ref) []byte {
	if r.GetSnapshot() == 0 {
		return r.GetPath()
	}
	path := []byte(dfs.SnapshotDir)
	if r.GetSnapshot() != dfs.SnapshotList {
		path = fmt.Appendf(path, "/@%d", r.GetSnapshot())
	}
	if len(r.GetPath()) > 0 {
		path = append(append(path, '/'), r.GetPath()...)
	}
	return path
}

// snapshotPath returns the path of a directory's snapshot.
func snapshotPath(dir *dfsv1.Ref, name []byte) event.Path {
	return PathOf(dir, slices.Concat([]byte(dfs.SnapshotDir+"/"), name))
}

func auditCreateSnapshot(e *event.Event, r *dfsv1.CreateSnapshotRequest, reply any) {
	name := r.GetName()
	if made, _ := reply.(*dfsv1.CreateSnapshotReply); len(name) == 0 {
		name = made.GetSnapshot().GetName()
	}
	e.Op, e.Src = "createsnapshot", snapshotPath(r.GetRef(), name)
}

func auditDeleteSnapshot(e *event.Event, r *dfsv1.DeleteSnapshotRequest, _ any) {
	switch {
	case r.GetPlan():
	case r.GetHistory():
		e.Op, e.Src = "clearhistory", PathOf(r.GetRef(), nil)
	default:
		e.Op, e.Src = "deletesnapshot", snapshotPath(r.GetRef(), r.GetName())
	}
}

func auditRenameSnapshot(e *event.Event, r *dfsv1.RenameSnapshotRequest, _ any) {
	e.Op, e.Src, e.Dst = "renamesnapshot", snapshotPath(r.GetRef(), r.GetName()), snapshotPath(r.GetRef(), r.GetNewName())
}

func auditDiffSnapshots(e *event.Event, r *dfsv1.DiffSnapshotsRequest, _ any) {
	side := func(name []byte) event.Path {
		if len(name) == 0 {
			return PathOf(r.GetRef(), nil)
		}
		return snapshotPath(r.GetRef(), name)
	}
	e.Op, e.Src, e.Dst = "diffsnapshots", side(r.GetFrom()), side(r.GetTo())
}

func auditAdoptChunks(e *event.Event, r *dfsv1.AdoptChunksRequest, _ any) {
	if r.GetFirst() == 0 { // one line for all calls about a file
		e.Op, e.Src, e.Dst = "adopt", PathOf(r.GetSource(), nil), event.Path{Inode: dfs.InodeID(r.GetInode())}
	}
}

func auditAllowSnapshots(e *event.Event, r *dfsv1.AllowSnapshotsRequest, _ any) {
	e.Op, e.Src = "disallowsnapshot", PathOf(r.GetRef(), nil)
	if r.GetAllow() {
		e.Op = "allowsnapshot"
	}
}

func auditScheduleSnapshots(e *event.Event, r *dfsv1.ScheduleSnapshotsRequest, _ any) {
	e.Op, e.Src = "schedule", PathOf(r.GetRef(), nil)
	rule := fmt.Sprintf("every=%v keep=%d", time.Duration(r.GetEveryNs()), r.GetKeep())
	if r.GetHistory() {
		rule += " history"
	}
	e.Dst = event.Text(rule)
}

func auditChangeMirror(e *event.Event, r *dfsv1.ChangeMirrorRequest, _ any) {
	step := strings.ToLower(r.GetStep().GetKind().String())
	if source := r.GetStep().GetSource(); source != nil {
		step += " " + string(source.GetAddress())
	}
	e.Op, e.Src, e.Dst = "mirror", PathOf(r.GetRef(), nil), event.Text(step)
}
