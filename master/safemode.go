package master

import (
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// checkSafeMode refuses a request that begins a change while an administrator has turned safe mode
// on. Its error is not ErrSafeMode, which clients retry.
func (l *leader) checkSafeMode(req any) error {
	if !l.replicas.Settings().ManualSafeMode() || !beginsChange(req) {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrReadOnly, "the cluster is in safe mode until an administrator runs 'dfs admin safemode leave'")
}

// beginsChange reports whether a request changes the namespace, or opens a file for writing. Writes
// to open files and the write-back of mounts do not count: programs have been told that they
// succeeded.
func beginsChange(req any) bool {
	switch r := req.(type) {
	case *dfsv1.CreateRequest, *dfsv1.RemoveRequest, *dfsv1.RenameRequest, *dfsv1.LinkRequest, *dfsv1.SetAttrRequest, *dfsv1.SetXattrRequest:
		return true
	case *dfsv1.CreateSnapshotRequest, *dfsv1.RenameSnapshotRequest:
		return true
	case *dfsv1.DeleteSnapshotRequest:
		return !r.GetPlan()
	case *dfsv1.ChangeMirrorRequest:
		kind := r.GetStep().GetKind()
		return kind != dfsv1.MirrorStep_FAIL && kind != dfsv1.MirrorStep_STOP
	case *dfsv1.OpenRequest:
		return r.GetWrite() && !r.GetInherited()
	case *dfsv1.TruncateRequest:
		return r.GetHandleInode() == 0
	case *dfsv1.BatchRequest:
		return len(r.GetChanges()) > 0
	}
	return false
}
