package method

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/claim"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestTableEqualsSwitches compares the table with the switches that it has replaced.
func TestTableEqualsSwitches(t *testing.T) {
	eachCall(500, func(name string, req, reply proto.Message) {
		walk := func(inodes func(any, InodeFunc)) (seen []uint64, marked proto.Message) {
			marked = proto.Clone(req)
			inodes(marked, func(inode uint64, permit *uint64) {
				seen, *permit = append(seen, inode, *permit), uint64(100+len(seen))
			})
			return seen, marked
		}
		if a, b := fmt.Sprint(walk(Inodes)), fmt.Sprint(walk(inodesOld)); a != b {
			t.Fatalf("%s %v: %s, was %s", name, req, a, b)
		}
	})
}

// Inodes calls fn with each inode that a request names by number, and a pointer to its permit. A
// path from the root names no inode, and the root's own number needs no permit.
func inodesOld(req any, fn func(inode uint64, permit *uint64)) {
	refs := func(list ...*dfsv1.Ref) {
		for _, r := range list {
			if r.GetInode() != 0 {
				fn(r.Inode, &r.Permit)
			}
		}
	}
	if r, ok := req.(interface{ GetRef() *dfsv1.Ref }); ok {
		refs(r.GetRef())
	}
	if r, ok := req.(interface{ GetParent() *dfsv1.Ref }); ok {
		refs(r.GetParent())
	}
	switch r := req.(type) {
	case *dfsv1.LinkRequest:
		refs(r.GetTarget())
	case *dfsv1.RenameRequest:
		refs(r.GetOldParent(), r.GetNewParent())
	case *dfsv1.TruncateRequest:
		permit := new(uint64)
		if r.GetRef() != nil {
			permit = &r.Ref.Permit // of the same inode
		}
		if r.GetHandleInode() != 0 {
			fn(r.HandleInode, permit)
		}
	case *dfsv1.ChangeNamesRequest:
		for _, c := range r.GetChanges() {
			inodesOld(claim.Change(c), fn)
		}
	case *dfsv1.BatchRequest:
		for _, c := range r.GetConditions() {
			inodesOld(c, fn)
		}
		for _, c := range r.GetChanges() {
			inodesOld(claim.Batched(c), fn)
		}
	case *dfsv1.CommitLengthRequest:
		fn(r.Inode, &r.Permit)
		refs(r.GetRename().GetOldParent(), r.GetRename().GetNewParent())
	case *dfsv1.KeepAliveRequest:
		for i := range min(len(r.GetOpenInodes()), len(r.GetOpenPermits())) {
			fn(r.OpenInodes[i], &r.OpenPermits[i])
		}
		for _, o := range r.GetOpened() {
			fn(o.Inode, &o.Permit)
		}
	case *dfsv1.AccessedRequest:
		for _, a := range r.GetAccesses() {
			fn(a.Inode, &a.Permit)
		}
	case *dfsv1.WriteInlineRequest:
		fn(r.Inode, &r.Permit)
	case *dfsv1.GetChunksRequest:
		fn(r.Inode, &r.Permit)
	case *dfsv1.AddChunkRequest:
		fn(r.Inode, &r.Permit)
	case *dfsv1.LockRequest:
		fn(r.Inode, &r.Permit)
	case *dfsv1.AwaitLockRequest:
		fn(r.Inode, &r.Permit)
	case *dfsv1.GetLockRequest:
		fn(r.Inode, &r.Permit)
	}
}
