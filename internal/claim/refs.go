package claim

import dfsv1 "dfs/proto/dfs/v1"

// Refs calls fn with each reference in a request, including those of nested requests. name is the
// entry of the referenced directory that the request concerns, or nil. A reference that is absent
// means the root, and is nil.
func Refs(req any, fn func(ref *dfsv1.Ref, name []byte)) {
	switch r := req.(type) {
	case *dfsv1.CreateRequest:
		fn(r.GetParent(), r.GetName())
	case *dfsv1.RemoveRequest:
		fn(r.GetParent(), r.GetName())
	case *dfsv1.RenameRequest:
		fn(r.GetOldParent(), r.GetOldName())
		fn(r.GetNewParent(), r.GetNewName())
	case *dfsv1.LinkRequest:
		fn(r.GetTarget(), nil)
		fn(r.GetParent(), r.GetName())
	case *dfsv1.AdoptChunksRequest:
		fn(r.GetSource(), nil)
	case *dfsv1.CommitLengthRequest:
		if r.GetRename() != nil {
			Refs(r.GetRename(), fn)
		}
	case *dfsv1.ChangeNamesRequest:
		for _, c := range r.GetChanges() {
			Refs(Change(c), fn)
		}
	case *dfsv1.BatchRequest:
		for _, c := range r.GetConditions() {
			fn(c.GetRef(), nil)
		}
		for _, c := range r.GetChanges() {
			Refs(Batched(c), fn)
		}
	case interface{ GetRef() *dfsv1.Ref }:
		fn(r.GetRef(), nil)
	}
}
