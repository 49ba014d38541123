package method

import (
	"slices"

	"dfs/internal/claim"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// The functions in the table's cells, except those for the audit log.

// is returns a cell that has the same value for every request.
func is[T any](value T) func(any) T { return func(any) T { return value } }

// of and walks make cells of functions for one type of request. TestCellsFitTheirRows checks that
// it is the row's.
func of[Q, T any](f func(*Q) T) func(any) T { return func(req any) T { return f(req.(*Q)) } }

func walks[Q any](f func(*Q, InodeFunc)) func(any, InodeFunc) {
	return func(req any, fn InodeFunc) { f(req.(*Q), fn) }
}

func writesIf[Q any](writes func(*Q) bool) func(any) Needs {
	return either(writes, NeedsWrite, NeedsRead)
}

func toWriteIf[Q any](writes func(*Q) bool) func(any) permission.Access {
	return either(writes, permission.Write, AnyAccess)
}

func either[Q, T any](test func(*Q) bool, yes, no T) func(any) T {
	return func(req any) T {
		if test(req.(*Q)) {
			return yes
		}
		return no
	}
}

func lockNeeds(lock *dfsv1.LockSpec, releases bool) Needs {
	if lock.GetExclusive() && !releases {
		return NeedsExclusiveLock
	}
	return NeedsRead
}

func dataLen(req any) int { return len(req.(interface{ GetData() []byte }).GetData()) }

func keepAliveInodes(r *dfsv1.KeepAliveRequest, fn InodeFunc) {
	for i := range min(len(r.GetOpenInodes()), len(r.GetOpenPermits())) {
		fn(r.OpenInodes[i], &r.OpenPermits[i])
	}
	for _, o := range r.GetOpened() {
		fn(o.Inode, &o.Permit)
	}
}

func truncateInodes(r *dfsv1.TruncateRequest, fn InodeFunc) {
	permit := new(uint64)
	if r.GetRef() != nil {
		permit = &r.Ref.Permit // of the same inode
	}
	if r.GetHandleInode() != 0 {
		fn(r.HandleInode, permit)
	}
}

func accessedInodes(r *dfsv1.AccessedRequest, fn InodeFunc) {
	for _, a := range r.GetAccesses() {
		fn(a.Inode, &a.Permit)
	}
}

func getChunksInodes(r *dfsv1.GetChunksRequest, fn InodeFunc) {
	fn(r.Inode, &r.Permit)
	for _, f := range r.GetPrefetch() {
		fn(f.Inode, &f.Permit)
	}
}

func commitLengthInodes(r *dfsv1.CommitLengthRequest, fn InodeFunc) {
	fn(r.Inode, &r.Permit)
	refs(fn, r.GetRename().GetOldParent(), r.GetRename().GetNewParent())
}

func batchChanges(r *dfsv1.BatchRequest) bool { return len(r.GetChanges()) > 0 }

func batchGrows(r *dfsv1.BatchRequest) bool {
	return slices.ContainsFunc(r.GetChanges(), func(c *dfsv1.BatchChange) bool { return c.GetRemove() == nil })
}

func batchParts(r *dfsv1.BatchRequest) (parts []any) {
	for _, c := range r.GetConditions() {
		parts = append(parts, c)
	}
	for _, c := range r.GetChanges() {
		parts = append(parts, claim.Batched(c))
	}
	return parts
}

func batchWritten(r *dfsv1.BatchRequest) (n int) {
	for _, c := range r.GetChanges() {
		n += len(c.GetCreate().GetData())
	}
	return n
}

func writeBackParts(r *dfsv1.ChangeNamesRequest) []any {
	parts := make([]any, len(r.GetChanges()))
	for i, c := range r.GetChanges() {
		parts[i] = claim.Change(c)
	}
	return parts
}

func witnessParts(r *dfsv1.WitnessRequest) []any {
	return writeBackParts(&dfsv1.ChangeNamesRequest{Changes: r.GetChanges()})
}

func writeBackWritten(r *dfsv1.ChangeNamesRequest) (n int) {
	if r.GetIntents() { // they are counted when the client commits them
		return 0
	}
	for _, c := range r.GetChanges() {
		n += len(c.GetCreate().GetData()) + len(c.GetWrite().GetData())
	}
	return n
}

// inheritedAccess makes the open of an inherited handle count as a write to an open file.
func inheritedAccess(r *dfsv1.OpenRequest) permission.Access {
	if r.GetInherited() {
		return permission.Write
	}
	return 0
}
