package audit

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls become audit events here (docs/adr/0041-audit-log.md). The RPC server reports each answered
// or rejected call before it sends the reply (rpc.ServerOptions.Answered).

// Call logs a call and its outcome. authority is nil in a cluster without certificates.
func (l *Log) Call(ctx context.Context, a rpc.Answered, authority *pki.Authority) {
	refused := errors.Is(a.Err, fs.ErrPermission)
	if !refused && dfserr.ClassOf(a.Err) == dfserr.Backoff {
		return // the client will retry
	}
	e := Event{At: time.Now(), Addr: rpc.CallerAddr(ctx)}
	v := pki.PeerOf(ctx)
	if v != nil && v.Identity.Role != "" {
		e.Member = string(v.Identity.Role) + "/" + v.Identity.ID
	}
	claim.Callers(a.Request, func(c *dfsv1.Caller) { e.Key = c.GetKey()[:min(len(c.GetKey()), dfs.KeyIDLen)] })
	if v != nil && a.Err != nil && !authority.Guard.Knows(v) {
		if _, joins := a.Request.(*dfsv1.JoinRequest); joins || refused {
			setOutcome(&e, a.Err)
			l.unauthenticated.record(l, e)
		}
		return
	}
	if r, ok := a.Request.(*dfsv1.ChangeNamesRequest); ok {
		if r.GetIntents() {
			return // intents are logged when they are committed
		}
		if changes := writeBackEvents(e, r, a); len(changes) > 0 {
			l.Add(changes...)
			return
		}
	}
	if r, ok := a.Request.(*dfsv1.BatchRequest); ok && len(r.GetChanges()) > 0 {
		l.Add(batchEvents(e, r, a.Err)...)
		return
	}
	if describe(&e, a.Request, a.Reply); e.Op == "" && refused {
		describeOther(&e, a)
	}
	if e.Op != "" {
		setOutcome(&e, a.Err)
		l.Add(e)
	}
}

// Intents logs the intents that the leader committed for a member's session, with their
// outcomes. It does nothing on a nil Log.
func (l *Log) Intents(member string, r *dfsv1.ChangeNamesRequest, res *dfsv1.Result) {
	if l != nil {
		l.Add(writeBackEvents(Event{At: time.Now(), Member: member}, r,
			rpc.Answered{Reply: &dfsv1.ChangeNamesReply{Refused: res.GetRefused()}, Err: fsm.ResultError(res)})...)
	}
}

// setOutcome records a call's error in its event.
func setOutcome(e *Event, err error) {
	if err == nil {
		return
	}
	e.Refused, e.Error = errors.Is(err, fs.ErrPermission), dfserr.Reason(err)
	moves := e.Effect == Moved || e.Effect == Unsure
	if e.Effect = Nothing; moves && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)) {
		e.Effect = Unsure // the rename may have happened anyway
	}
}

// writeBackEvents returns an event for each write-back change of a mount, with its own user, time
// and outcome. from holds the common fields.
func writeBackEvents(from Event, r *dfsv1.ChangeNamesRequest, a rpc.Answered) []Event {
	reply, _ := a.Reply.(*dfsv1.ChangeNamesReply)
	refused, changes := reply.GetRefused(), r.GetChanges()
	changes = changes[:min(len(changes), fsm.MaxNameChanges)] // a longer request was rejected
	events := make([]Event, 0, len(changes))
	for i, c := range changes {
		err := a.Err
		if len(refused) > 0 && int(refused[0].GetAt()) == i {
			err = dfserr.FromReason(refused[0].GetErrorReason(), refused[0].GetErrorText())
			refused = refused[1:]
		}
		e := from
		describe(&e, claim.Change(c), nil)
		if e.Op == "" {
			continue
		}
		e.User = userOf(c.GetCaller())
		if at := time.Unix(0, c.GetTimeNs()); at.Before(e.At) {
			e.At = at
		}
		if made := c.GetCreate(); made != nil {
			e.Effect, e.Inode = Found, dfs.InodeID(c.GetInode())
			uid, gid := c.GetCaller().GetUid(), c.GetCaller().GetGid()
			e.Perm = permOf(&uid, &gid, &made.Mode)
		}
		setOutcome(&e, err)
		events = append(events, e)
	}
	return events
}

// batchEvents returns the events of a batch, which all have the same outcome.
func batchEvents(from Event, r *dfsv1.BatchRequest, err error) (events []Event) {
	from.User = userOf(r.GetHeader().GetCaller())
	for _, c := range r.GetChanges()[:min(len(r.GetChanges()), dfs.BatchMax)] {
		e := from
		if describeChange(&e, claim.Batched(c), nil); e.Op != "" {
			setOutcome(&e, err)
			events = append(events, e)
		}
	}
	return events
}

// describe fills in an event from a request. It leaves Op empty for a request that is not audited.
// reply may be nil.
func describe(e *Event, request, reply any) {
	switch r := request.(type) {
	case interface{ GetHeader() *dfsv1.MutationHeader }:
		e.User = userOf(r.GetHeader().GetCaller())
		describeChange(e, request, reply)
	case interface{ GetCaller() *dfsv1.Caller }:
		e.User = userOf(r.GetCaller())
		describeRead(e, request, reply)
	default:
		describeAdmin(e, request, reply)
	}
}

// describeRead is describe for calls that do not change the namespace.
func describeRead(e *Event, request, reply any) {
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
			e.Effect, e.Inode = Found, dfs.InodeID(found.GetAttr().GetInode())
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
func describeKey(e *Event, op string, k *dfsv1.KeyInfo) {
	if e.Op = op; k != nil {
		e.User, e.Src, e.Dst, e.Key = strconv.FormatUint(uint64(k.GetUid()), 10), Text(k.GetId()), Text(string(k.GetPath())), k.GetOf()
	}
	if k.GetProxy() {
		e.Perm, _, _ = strings.Cut(k.GetUsers(), ";")
	}
}

// describeChange is describe for calls that change the namespace.
func describeChange(e *Event, request, reply any) {
	var left *dfsv1.Attr
	if r, ok := reply.(interface{ GetAttr() *dfsv1.Attr }); ok {
		left = r.GetAttr()
	}
	switch r := request.(type) {
	case *dfsv1.CreateRequest:
		e.Op, e.Src = createOp(r, reply), pathOf(r.GetParent(), r.GetName())
		if target := r.GetSymlinkTarget(); len(target) > 0 {
			e.Dst = Path{Below: target}
		}
		if made, _ := reply.(*dfsv1.OpenReply); made.GetCreated() && !r.GetUnnamed() {
			e.Effect, e.Inode = Found, dfs.InodeID(left.GetInode())
		}
	case *dfsv1.RemoveRequest:
		e.Op, e.Src, e.Effect = "remove", pathOf(r.GetParent(), r.GetName()), Removed
		switch r.GetWhat() {
		case dfsv1.RemoveRequest_DIRECTORY:
			e.Op = "rmdir"
		case dfsv1.RemoveRequest_TREE:
			e.Op = "removeall"
		}
	case *dfsv1.RenameRequest:
		e.Op, e.Effect, e.Inode = "rename", Moved, dfs.InodeID(left.GetInode())
		e.Src, e.Dst = pathOf(r.GetOldParent(), r.GetOldName()), pathOf(r.GetNewParent(), r.GetNewName())
		if r.GetExchange() {
			e.Op, e.Effect = "exchange", Unsure
		}
	case *dfsv1.CommitLengthRequest:
		if r.GetRename() == nil {
			return
		}
		describeChange(e, r.GetRename(), nil)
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

// describeAdmin is describe for calls that administer the cluster. Queries are not audited.
func describeAdmin(e *Event, request, reply any) {
	refusal := ""
	switch r := request.(type) {
	case *dfsv1.BackupRequest:
		if r.GetStored() == 0 {
			e.Op = "backup"
		}
	case *dfsv1.MakeTokenRequest:
		e.Op, e.Src, e.Dst = "token", Text(dfs.MemberName(r.GetRole(), r.GetName())), Text(r.GetUsers())
	case *dfsv1.RevokeTokenRequest:
		e.Op, e.Src = "revoke", Text(r.GetId())
	case *dfsv1.ExpelRequest:
		e.Op, e.Src = "expel", Text(dfs.MemberName(r.GetRole(), r.GetName()))
	case *dfsv1.JoinRequest:
		e.Op, e.Src = "join", Text(joined(r, reply))
	case *dfsv1.ForgetServerRequest:
		if r.GetPlan() {
			return
		}
		e.Op, e.Src = "forget", Text(chunkserver(r.GetServer()))
		done, _ := reply.(*dfsv1.ForgetServerReply)
		refusal = done.GetRefusal()
	case *dfsv1.DrainServerRequest:
		e.Op, e.Src = moveOp("drain", r), Text(chunkserver(r.GetServer()))
		done, _ := reply.(*dfsv1.DrainServerReply)
		refusal = done.GetRefusal()
	case *dfsv1.RebalanceRequest:
		e.Op = moveOp("rebalance", r)
	case *dfsv1.RemoveMasterRequest:
		e.Op, e.Src = "removemaster", Text(r.GetMaster())
		done, _ := reply.(*dfsv1.RemoveMasterReply)
		refusal = done.GetRefusal()
	case *dfsv1.HandOverRequest:
		e.Op, e.Src = "handover", Text(r.GetMaster())
		done, _ := reply.(*dfsv1.HandOverReply)
		refusal = done.GetRefusal()
	case *dfsv1.SetSettingsRequest:
		var values []string
		for _, v := range r.GetValues() {
			values = append(values, v.GetName()+"="+v.GetValue())
		}
		e.Op, e.Src = "settings", Text(strings.Join(values, " "))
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

// describeOther describes calls that are audited only when they are refused.
func describeOther(e *Event, a rpc.Answered) {
	service, method, _ := strings.Cut(strings.TrimPrefix(a.Method, "/"), "/")
	if service == dfsv1.Cluster_ServiceDesc.ServiceName {
		return // chunkservers retry indefinitely
	}
	e.Op = strings.ToLower(method)
	switch r := a.Request.(type) {
	case interface{ GetRef() *dfsv1.Ref }:
		e.Src = pathOf(r.GetRef(), nil)
	case interface{ GetInode() uint64 }:
		e.Src = Path{Inode: dfs.InodeID(r.GetInode())}
	}
}

// pathOf returns the path of a reference, extended by name if that is not empty.
func pathOf(r *dfsv1.Ref, name []byte) Path {
	return Path{Inode: cmp.Or(dfs.InodeID(r.GetInode()), dfs.RootInode), Below: r.GetPath(), Name: name}
}

// userOf returns the effective user of a request, which may differ from the one that the client
// named (leader.authorizeCaller).
func userOf(c *dfsv1.Caller) string { return strconv.FormatUint(uint64(fsm.CallerOf(c).UID), 10) }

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
func listOf(page *dfsv1.ReadDirReply) *List {
	entries := page.GetEntries()
	if len(entries.GetInode()) == 0 {
		return nil
	}
	return &List{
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
