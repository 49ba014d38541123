package authz

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/method"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestTableEqualsSwitches compares the table with the switches that it has replaced.
func TestTableEqualsSwitches(t *testing.T) {
	eachCall(500, func(name string, req, reply proto.Message) {
		v, other := &auth.Peer{Users: auth.Users{Path: "/p"}}, proto.Clone(req)
		if a, b := fmt.Sprint(method.OpenFile(req)), fmt.Sprint(openedFor(req)); a != b {
			t.Fatalf("%s %v: %s, was %s", name, req, a, b)
		}
		if a, b := fmt.Sprint(method.Closes(req)), fmt.Sprint(closes(req)); a != b {
			t.Fatalf("%s %v: %s, was %s", name, req, a, b)
		}
		if a, b := fmt.Sprint(lockTarget(v, req)), fmt.Sprint(lockTargetOld(v, req)); a != b {
			t.Fatalf("%s %v: %s, was %s", name, req, a, b)
		}
		if a, b := fmt.Sprint(refuseChange("x", req), proto.Size(req)), fmt.Sprint(refuseChangeOld("x", other), proto.Size(other)); a != b {
			t.Fatalf("%s %v: %s, was %s", name, req, a, b)
		}
	})
}

// refuseChangeOld returns an error unless a read-only client may send the request. Like the client of
// a read-only NFS export, it may lock the files that it has open for reading, but not exclusively.
func refuseChangeOld(who string, req any) error {
	writes, exclusive := true, false
	switch r := req.(type) {
	case *dfsv1.OpenSessionRequest, *dfsv1.CloseSessionRequest, *dfsv1.CloseRequest,
		*dfsv1.GetAttrRequest, *dfsv1.ReadDirRequest, *dfsv1.GetXattrRequest, *dfsv1.ListXattrRequest,
		*dfsv1.GetLockRequest, *dfsv1.StatFsRequest, *dfsv1.ClusterReportRequest, *dfsv1.FsckRequest, *dfsv1.ReportFailureRequest, *dfsv1.WatchRequest:
		return nil
	case *dfsv1.MakeKeyRequest, *dfsv1.ListKeysRequest, *dfsv1.RemoveKeyRequest, *dfsv1.CheckKeyRequest, *dfsv1.KeepKeysRequest:
		return nil // its keys are read-only too
	case *dfsv1.AccessedRequest:
		r.Accesses = nil // dropped silently: no program waits for them
		return nil
	case *dfsv1.ChangeNamesRequest:
		return nil // each change is refused separately
	case *dfsv1.BatchRequest:
		writes = len(r.GetChanges()) > 0
	case *dfsv1.OpenRequest:
		writes = r.GetWrite()
	case *dfsv1.GetChunksRequest:
		writes = r.GetForWrite()
	case *dfsv1.LockRequest:
		writes, exclusive = false, r.GetLock().GetExclusive() && !r.GetUnlock()
	case *dfsv1.AwaitLockRequest:
		writes, exclusive = false, r.GetLock().GetExclusive() && !r.GetLeave()
	}
	switch {
	case exclusive:
		return dfserr.Errorf(dfserr.ErrBadHandle, "exclusive lock: %s may only read", who)
	case writes:
		return dfserr.Errorf(dfserr.ErrReadOnly, "%s may only read", who)
	}
	return nil
}

// openedFor returns the open file that a request concerns, and the access that it needs. It returns
// 0 for a request that is checked against its caller instead.
func openedFor(req any) (dfs.InodeID, namespace.Access) {
	switch r := req.(type) {
	case *dfsv1.WriteInlineRequest:
		return dfs.InodeID(r.GetInode()), namespace.Write
	case *dfsv1.AddChunkRequest:
		return dfs.InodeID(r.GetInode()), namespace.Write
	case *dfsv1.CommitLengthRequest:
		return dfs.InodeID(r.GetInode()), namespace.Write
	case *dfsv1.TruncateRequest:
		return dfs.InodeID(r.GetHandleInode()), namespace.Write
	case *dfsv1.GetChunksRequest:
		if r.GetForWrite() {
			return dfs.InodeID(r.GetInode()), namespace.Write
		}
		return dfs.InodeID(r.GetInode()), anyAccess
	case *dfsv1.LockRequest:
		if r.GetLock().GetGuard() && !r.GetUnlock() {
			return dfs.InodeID(r.GetInode()), namespace.Write
		}
		return dfs.InodeID(r.GetInode()), anyAccess
	case *dfsv1.AwaitLockRequest:
		return dfs.InodeID(r.GetInode()), anyAccess
	case *dfsv1.GetLockRequest:
		return dfs.InodeID(r.GetInode()), anyAccess
	}
	return 0, 0
}

// anyAccess matches any way of opening a file. A machine must read a file that its user may write
// or execute.
const anyAccess = namespace.Read | namespace.Write | namespace.Exec

// closes reports whether a request is part of closing a file, which a gateway must be able to do
// even after the key has expired.
func closes(req any) bool {
	switch r := req.(type) {
	case *dfsv1.CommitLengthRequest:
		return r.GetRename() == nil
	case *dfsv1.LockRequest:
		return r.GetUnlock()
	}
	return false
}

// checkLock returns an error if a request concerns locks on a directory outside the sender's
// subtree. Unlocking and leaving a queue are always allowed.
func lockTargetOld(v *auth.Peer, req any) (string, dfs.InodeID) {
	switch r := req.(type) {
	case *dfsv1.LockRequest:
		if !r.GetUnlock() {
			return string(r.GetHeader().GetCaller().GetWithin()), dfs.InodeID(r.GetInode())
		}
	case *dfsv1.AwaitLockRequest:
		if !r.GetLeave() {
			return v.Path(), dfs.InodeID(r.GetInode())
		}
	case *dfsv1.GetLockRequest:
		return v.Path(), dfs.InodeID(r.GetInode())
	}
	return "", 0
}

// eachCall calls fn with n random requests and replies of each method of package dfs.v1.
func eachCall(n int, fn func(name string, req, reply proto.Message)) {
	rnd := rand.New(rand.NewPCG(1, 2))
	random := func(d protoreflect.MessageDescriptor) proto.Message {
		t, _ := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
		return fillRandomly(rnd, t.New(), 0).Interface()
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("dfs.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := range s.Methods().Len() {
				m := s.Methods().Get(j)
				for range n {
					fn(fmt.Sprintf("/%s/%s", s.FullName(), m.Name()), random(m.Input()), random(m.Output()))
				}
			}
		}
		return true
	})
}

// fillRandomly sets about half of a message's fields to small random values.
func fillRandomly(rnd *rand.Rand, m protoreflect.Message, depth int) protoreflect.Message {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if rnd.IntN(2) == 0 || f.IsMap() || f.Message() != nil && depth > 3 {
			continue
		}
		value := func(zero protoreflect.Value) protoreflect.Value {
			n, text := rnd.IntN(4), []string{"a", "b;c", "security.x", "system.y"}[rnd.IntN(4)]
			switch z := zero.Interface().(type) {
			case protoreflect.Message:
				return protoreflect.ValueOf(fillRandomly(rnd, z, depth+1))
			case bool:
				return protoreflect.ValueOf(true)
			case string:
				return protoreflect.ValueOf(text)
			case []byte:
				return protoreflect.ValueOf([]byte(text))
			case uint32:
				return protoreflect.ValueOf([]uint32{1, 0o040755, 0o100644, 0o120777}[n])
			}
			return protoreflect.ValueOf(reflect.ValueOf(n).Convert(reflect.TypeOf(zero.Interface())).Interface())
		}
		if !f.IsList() {
			m.Set(f, value(m.NewField(f)))
			continue
		}
		for range 1 + rnd.IntN(2) {
			list := m.Mutable(f).List()
			list.Append(value(list.NewElement()))
		}
	}
	return m
}
