package audit

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/event"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestTableEqualsSwitches compares the table with the switches that it has replaced.
func TestTableEqualsSwitches(t *testing.T) {
	eachCall(500, func(name string, req, reply proto.Message) {
		for _, reply := range []any{reply, nil, reply.ProtoReflect().Type().Zero().Interface()} {
			var now, was event.Event
			describe(&now, req, reply)
			describeOld(&was, req, reply)
			if now.List != nil && was.List != nil {
				now.List.Each, was.List.Each = nil, nil
			}
			if !reflect.DeepEqual(now, was) {
				t.Fatalf("%s %v: %+v, was %+v", name, req, now, was)
			}
		}
	})
}

// describeOld fills in an event from a request. It leaves Op empty for a request that is not audited.
// reply may be nil.
func describeOld(e *event.Event, request, reply any) {
	switch r := request.(type) {
	case interface{ GetHeader() *dfsv1.MutationHeader }:
		e.User = userOf(r.GetHeader().GetCaller())
		describeChangeOld(e, request, reply)
	case interface{ GetCaller() *dfsv1.Caller }:
		e.User = userOf(r.GetCaller())
		describeReadOld(e, request, reply)
	default:
		describeAdminOld(e, request, reply)
	}
}

// describeReadOld is describeOld for calls that do not change the namespace.
func describeReadOld(e *event.Event, request, reply any) {
	switch r := request.(type) {
	case *dfsv1.GetAttrRequest:
		if len(r.GetRef().GetPath()) == 0 {
			return // a client that knows the inode has looked up its name before
		}
		e.Op, e.Src = "stat", pathOf(r.GetRef(), nil)
		found, _ := reply.(*dfsv1.AttrReply)
		if found.GetAbsent() {
			e.Error = dfserr.Reason(dfserr.ErrNotExist)
		}
		if r.GetRef().GetNoFollow() {
			e.Effect, e.Inode = event.Found, dfs.InodeID(found.GetAttr().GetInode())
		}
	case *dfsv1.ReadDirRequest:
		e.Op, e.Src = "readdir", pathOf(r.GetRef(), nil)
		if page, _ := reply.(*dfsv1.ReadDirReply); r.GetSession() != 0 { // a mount, which will name the entries by inode
			e.List = listOf(page)
		}
	case *dfsv1.OpenRequest:
		e.Op, e.Src = "open", pathOf(r.GetRef(), nil)
		if r.GetWrite() {
			e.Op = "openwrite"
		}
	case *dfsv1.GetXattrRequest:
		if name := r.GetName(); bytes.HasPrefix(name, []byte("security.")) || bytes.HasPrefix(name, []byte("system.")) {
			return // kernels and ls request these for every file
		}
		e.Op, e.Src = "getxattr", pathOf(r.GetRef(), nil)
	case *dfsv1.ListXattrRequest:
		e.Op, e.Src = "listxattr", pathOf(r.GetRef(), nil)
	case *dfsv1.MakeKeyRequest:
		made, _ := reply.(*dfsv1.MakeKeyReply)
		describeKey(e, "makekey", made.GetKey())
	case *dfsv1.RemoveKeyRequest:
		removed, _ := reply.(*dfsv1.RemoveKeyReply)
		describeKey(e, "removekey", removed.GetKey())
	case *dfsv1.FsckRequest:
		e.Op, e.Src = "fsck", pathOf(r.GetRef(), nil)
	case *dfsv1.RevertRequest:
		if !r.GetPlan() && r.GetFirst() == 0 { // one line for all calls about a file
			e.Op, e.Src = "revert", pathOf(r.GetRef(), nil)
			done, _ := reply.(*dfsv1.RevertReply)
			if slices.ContainsFunc(done.GetChunks(), func(c *dfsv1.RevertReply_Chunk) bool { return c.GetRefusal() != "" }) {
				e.Error = notDone
			}
		}
	}
}

// describeKey describes an operation on a key or token. k is nil if the operation failed.
func describeKey(e *event.Event, op string, k *dfsv1.KeyInfo) {
	if e.Op = op; k != nil {
		e.User, e.Src, e.Dst, e.Key = strconv.FormatUint(uint64(k.GetUid()), 10), event.Text(k.GetId()), event.Text(string(k.GetPath())), k.GetOf()
	}
	if k.GetProxy() {
		e.Perm, _, _ = strings.Cut(k.GetUsers(), ";")
	}
}

// describeChangeOld is describeOld for calls that change the namespace.
func describeChangeOld(e *event.Event, request, reply any) {
	var left *dfsv1.Attr
	if r, ok := reply.(interface{ GetAttr() *dfsv1.Attr }); ok {
		left = r.GetAttr()
	}
	switch r := request.(type) {
	case *dfsv1.CreateRequest:
		e.Op, e.Src = createOp(r, reply), pathOf(r.GetParent(), r.GetName())
		if target := r.GetSymlinkTarget(); len(target) > 0 {
			e.Dst = event.Path{Below: target}
		}
		if made, _ := reply.(*dfsv1.OpenReply); made.GetCreated() && !r.GetUnnamed() {
			e.Effect, e.Inode = event.Found, dfs.InodeID(left.GetInode())
		}
	case *dfsv1.RemoveRequest:
		e.Op, e.Src, e.Effect = "remove", pathOf(r.GetParent(), r.GetName()), event.Removed
		switch r.GetWhat() {
		case dfsv1.RemoveRequest_DIRECTORY:
			e.Op = "rmdir"
		case dfsv1.RemoveRequest_TREE:
			e.Op = "removeall"
		}
	case *dfsv1.RenameRequest:
		e.Op, e.Effect, e.Inode = "rename", event.Moved, dfs.InodeID(left.GetInode())
		e.Src, e.Dst = pathOf(r.GetOldParent(), r.GetOldName()), pathOf(r.GetNewParent(), r.GetNewName())
		if r.GetExchange() {
			e.Op, e.Effect = "exchange", event.Unsure
		}
	case *dfsv1.CommitLengthRequest:
		if r.GetRename() == nil {
			return
		}
		describeChangeOld(e, r.GetRename(), nil)
		e.Inode = dfs.InodeID(r.GetInode())
	case *dfsv1.LinkRequest:
		e.Op, e.Src, e.Dst = "link", pathOf(r.GetTarget(), nil), pathOf(r.GetParent(), r.GetName())
	case *dfsv1.SetAttrRequest:
		e.Op, e.Src = setAttrOp(r), pathOf(r.GetRef(), nil)
		e.Perm = permOf(r.Uid, r.Gid, r.Mode) // the requested values, unless the reply has the result
	case *dfsv1.TruncateRequest:
		e.Op, e.Src = "truncate", pathOf(r.GetRef(), nil)
	case *dfsv1.SetXattrRequest:
		e.Op, e.Src = "setxattr", pathOf(r.GetRef(), nil)
	case *dfsv1.RemoveXattrRequest:
		e.Op, e.Src = "removexattr", pathOf(r.GetRef(), nil)
	default:
		return
	}
	if left != nil {
		e.Perm = permOf(&left.Uid, &left.Gid, &left.Mode)
	}
}

// createOp returns the operation name for a create request.
func createOp(r *dfsv1.CreateRequest, reply any) string {
	switch r.GetMode() & namespace.TypeMask {
	case namespace.TypeDir:
		return "mkdir"
	case namespace.TypeSymlink:
		return "symlink"
	case namespace.TypeRegular:
		if r.GetUnnamed() {
			return "tmpfile"
		}
		if found, _ := reply.(*dfsv1.OpenReply); found != nil && !found.GetCreated() && !r.GetTruncate() {
			return "openwrite" // the file existed and is unchanged
		}
		return "create"
	}
	return "mknod"
}

// setAttrOp names the first thing that a request changes.
func setAttrOp(r *dfsv1.SetAttrRequest) string {
	switch {
	case r.Uid != nil || r.Gid != nil:
		return "chown"
	case r.Mode != nil:
		return "chmod"
	case r.Flags != nil:
		return "chattr"
	case r.Replication != nil:
		return "setrep"
	}
	return "chtimes"
}

// notDone is logged for a refusal that the reply carries in place of an error.
const notDone = "NOT_DONE"

// describeAdminOld is describeOld for calls that administer the cluster. Queries are not audited.
func describeAdminOld(e *event.Event, request, reply any) {
	refusal := ""
	switch r := request.(type) {
	case *dfsv1.BackupRequest:
		if r.GetStored() == 0 {
			e.Op = "backup"
		}
	case *dfsv1.MakeTokenRequest:
		e.Op, e.Src, e.Dst = "token", event.Text(dfs.MemberName(r.GetRole(), r.GetName())), event.Text(r.GetUsers())
	case *dfsv1.RevokeTokenRequest:
		e.Op, e.Src = "revoke", event.Text(r.GetId())
	case *dfsv1.ExpelRequest:
		e.Op, e.Src = "expel", event.Text(dfs.MemberName(r.GetRole(), r.GetName()))
	case *dfsv1.JoinRequest:
		e.Op, e.Src = "join", event.Text(joined(r, reply))
	case *dfsv1.ForgetServerRequest:
		if r.GetPlan() {
			return
		}
		e.Op, e.Src = "forget", event.Text(chunkserver(r.GetServer()))
		done, _ := reply.(*dfsv1.ForgetServerReply)
		refusal = done.GetRefusal()
	case *dfsv1.DrainServerRequest:
		e.Op, e.Src = moveOp("drain", r), event.Text(chunkserver(r.GetServer()))
		done, _ := reply.(*dfsv1.DrainServerReply)
		refusal = done.GetRefusal()
	case *dfsv1.RebalanceRequest:
		e.Op = moveOp("rebalance", r)
	case *dfsv1.RemoveMasterRequest:
		e.Op, e.Src = "removemaster", event.Text(r.GetMaster())
		done, _ := reply.(*dfsv1.RemoveMasterReply)
		refusal = done.GetRefusal()
	case *dfsv1.HandOverRequest:
		e.Op, e.Src = "handover", event.Text(r.GetMaster())
		done, _ := reply.(*dfsv1.HandOverReply)
		refusal = done.GetRefusal()
	case *dfsv1.SetSettingsRequest:
		var values []string
		for _, v := range r.GetValues() {
			values = append(values, v.GetName()+"="+v.GetValue())
		}
		e.Op, e.Src = "settings", event.Text(strings.Join(values, " "))
		done, _ := reply.(*dfsv1.SetSettingsReply)
		refusal = done.GetRefusal()
	}
	if refusal != "" {
		e.Error = notDone
	}
}

// moveOp returns the operation name for a drain or rebalance, or "" for a dry run.
func moveOp(op string, r interface {
	GetPlan() bool
	GetCancel() bool
},
) string {
	switch {
	case r.GetCancel():
		return op + "-cancel"
	case r.GetPlan():
		return ""
	}
	return op
}

func chunkserver(id uint64) string {
	return dfs.MemberName(string(auth.Chunkserver), dfs.ServerID(id).String())
}

// joined returns the member that has joined. It prefers the name in the new certificate, because
// the token may have assigned it.
func joined(r *dfsv1.JoinRequest, reply any) string {
	if made, _ := reply.(*dfsv1.JoinReply); made != nil {
		if cert, err := x509.ParseCertificate(made.GetCertificate()); err == nil {
			if who, err := auth.IdentityOf(cert); err == nil {
				return dfs.MemberName(string(who.Role), who.ID)
			}
		}
	}
	return dfs.MemberName(r.GetRole(), r.GetName())
}

// pathOf returns the path of a reference, extended by name if that is not empty.
func pathOf(r *dfsv1.Ref, name []byte) event.Path {
	return event.Path{Inode: cmp.Or(dfs.InodeID(r.GetInode()), dfs.RootInode), Below: r.GetPath(), Name: name}
}

// permOf formats as "1000:100:0644". It omits nil parts, and returns "" if all are nil.
func permOf(uid, gid, mode *uint32) string {
	if uid == nil && gid == nil && mode == nil {
		return ""
	}
	var b []byte
	for _, id := range []*uint32{uid, gid} {
		if id != nil {
			b = strconv.AppendUint(b, uint64(*id), 10)
		}
		b = append(b, ':')
	}
	if mode != nil {
		b = fmt.Appendf(b, "%04o", *mode&namespace.PermMask)
	}
	return string(b)
}

// listOf returns the names in a page of a directory.
func listOf(page *dfsv1.ReadDirReply) *event.List {
	entries := page.GetEntries()
	if len(entries.GetInode()) == 0 {
		return nil
	}
	return &event.List{
		Dir: dfs.InodeID(page.GetDir().GetInode()), Bytes: len(entries.GetNames()) + 128*len(entries.GetInode()),
		Each: func(fn func(name []byte, inode dfs.InodeID)) {
			names := entries.GetNames()
			for i, size := range entries.GetNameBytes() {
				fn(names[:size], dfs.InodeID(entries.GetInode()[i]))
				names = names[size:]
			}
		},
	}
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
