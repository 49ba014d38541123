package method

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/event"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// The functions in the table's column audit (docs/design/security.md).

type auditFunc = func(e *event.Event, req, reply any)

// logs makes a cell of a function for one type of request.
func logs[Q any](f func(*event.Event, *Q, any)) auditFunc {
	return func(e *event.Event, req, reply any) { f(e, req.(*Q), reply) }
}

// atRef logs an operation on the request's ref.
func atRef(op string) auditFunc {
	return func(e *event.Event, req, _ any) {
		e.Op, e.Src = op, PathOf(req.(interface{ GetRef() *dfsv1.Ref }).GetRef(), nil)
	}
}

// withPerm adds the owner, group and mode that a change has left.
func withPerm(f auditFunc) auditFunc {
	return func(e *event.Event, req, reply any) {
		f(e, req, reply)
		if left := attrOf(reply); left != nil && e.Op != "" {
			e.Perm = event.Perm(&left.Uid, &left.Gid, &left.Mode)
		}
	}
}

func attrOf(reply any) *dfsv1.Attr {
	if r, ok := reply.(interface{ GetAttr() *dfsv1.Attr }); ok {
		return r.GetAttr()
	}
	return nil
}

// aboutKey logs an operation on a key or token. The reply has no key if the operation failed.
func aboutKey(op string) auditFunc {
	return func(e *event.Event, _, reply any) {
		e.Op = op
		r, ok := reply.(interface{ GetKey() *dfsv1.KeyInfo })
		if !ok || r.GetKey() == nil {
			return
		}
		k := r.GetKey()
		e.User, e.Key = strconv.FormatUint(uint64(k.GetUid()), 10), cmp.Or(k.GetOf(), k.GetParent())
		e.Src, e.Dst = event.Text(k.GetId()), event.Text(string(k.GetPath()))
		if k.GetProxy() {
			e.Perm, _, _ = strings.Cut(k.GetUsers(), ";")
		}
	}
}

// markRefusal marks a call whose reply carries a refusal.
func markRefusal(e *event.Event, reply any) {
	if r, ok := reply.(interface{ GetRefusal() string }); ok && r.GetRefusal() != "" {
		e.Error = notDone
	}
}

func auditGetAttr(e *event.Event, r *dfsv1.GetAttrRequest, reply any) {
	if len(r.GetRef().GetPath()) == 0 {
		return // a client that knows the inode has looked up its name before
	}
	e.Op, e.Src = "stat", PathOf(r.GetRef(), nil)
	found, _ := reply.(*dfsv1.AttrReply)
	if found.GetAbsent() {
		e.Error = dfserr.Reason(dfserr.ErrNotExist)
	}
	if r.GetRef().GetNoFollow() && found.GetAttr().GetSnapshot() == 0 { // a name in a snapshot may be a former one
		e.Effect, e.Inode = event.Found, dfs.InodeID(found.GetAttr().GetInode())
	}
}

func auditReadDir(e *event.Event, r *dfsv1.ReadDirRequest, reply any) {
	e.Op, e.Src = "readdir", PathOf(r.GetRef(), nil)
	if page, _ := reply.(*dfsv1.ReadDirReply); r.GetSession() != 0 { // a mount, which will name the entries by inode
		e.List = listOf(page)
	}
}

func auditOpen(e *event.Event, r *dfsv1.OpenRequest, _ any) {
	e.Op, e.Src = "open", PathOf(r.GetRef(), nil)
	if r.GetWrite() {
		e.Op = "openwrite"
	}
}

func auditGetXattr(e *event.Event, r *dfsv1.GetXattrRequest, _ any) {
	if name := r.GetName(); bytes.HasPrefix(name, []byte("security.")) || bytes.HasPrefix(name, []byte("system.")) {
		return // kernels and ls request these for every file
	}
	e.Op, e.Src = "getxattr", PathOf(r.GetRef(), nil)
}

func auditRevert(e *event.Event, r *dfsv1.RevertRequest, reply any) {
	if !r.GetPlan() && r.GetFirst() == 0 && len(r.GetCursor()) == 0 { // one line for all calls about a path
		e.Op, e.Src = "revert", PathOf(r.GetRef(), nil)
		if id := r.GetGiveUp(); id != 0 {
			e.Op, e.Src = "giveup", event.Text(dfs.ChunkID(id).String())
		}
		done, _ := reply.(*dfsv1.RevertReply)
		if done.GetRefusal() != "" || slices.ContainsFunc(done.GetChunks(), func(c *dfsv1.RevertReply_Chunk) bool { return c.GetRefusal() != "" }) {
			e.Error = notDone
		}
	}
}

func auditCreate(e *event.Event, r *dfsv1.CreateRequest, reply any) {
	e.Op, e.Src = createOp(r, reply), PathOf(r.GetParent(), r.GetName())
	if target := r.GetSymlinkTarget(); len(target) > 0 {
		e.Dst = event.Path{Below: target}
	}
	if made, _ := reply.(*dfsv1.OpenReply); made.GetCreated() && !r.GetUnnamed() {
		e.Effect, e.Inode = event.Found, dfs.InodeID(attrOf(reply).GetInode())
	}
}

func auditRemove(e *event.Event, r *dfsv1.RemoveRequest, _ any) {
	e.Op, e.Src, e.Effect = "remove", PathOf(r.GetParent(), r.GetName()), event.Removed
	switch r.GetWhat() {
	case dfsv1.RemoveRequest_DIRECTORY:
		e.Op = "rmdir"
	case dfsv1.RemoveRequest_TREE:
		e.Op = "removeall"
	}
}

func auditRename(e *event.Event, r *dfsv1.RenameRequest, reply any) {
	e.Op, e.Effect, e.Inode = "rename", event.Moved, dfs.InodeID(attrOf(reply).GetInode())
	e.Src, e.Dst = PathOf(r.GetOldParent(), r.GetOldName()), PathOf(r.GetNewParent(), r.GetNewName())
	if r.GetExchange() {
		e.Op, e.Effect = "exchange", event.Unsure
	}
}

func auditCommitLength(e *event.Event, r *dfsv1.CommitLengthRequest, _ any) {
	if r.GetRename() == nil {
		return
	}
	auditRename(e, r.GetRename(), nil)
	e.Inode = dfs.InodeID(r.GetInode())
}

func auditLink(e *event.Event, r *dfsv1.LinkRequest, _ any) {
	e.Op, e.Src, e.Dst = "link", PathOf(r.GetTarget(), nil), PathOf(r.GetParent(), r.GetName())
}

func auditSetAttr(e *event.Event, r *dfsv1.SetAttrRequest, _ any) {
	e.Op, e.Src = setAttrOp(r), PathOf(r.GetRef(), nil)
	e.Perm = event.Perm(r.Uid, r.Gid, r.Mode) // the requested values, unless the reply has the result
}

func auditBackup(e *event.Event, r *dfsv1.BackupRequest, _ any) {
	if r.GetStored() == 0 {
		e.Op = "backup"
	}
}

func auditMakeToken(e *event.Event, r *dfsv1.MakeTokenRequest, _ any) {
	name, rights := r.GetName(), r.GetUsers()
	if r.GetNamePrefix() != "" {
		name = r.GetNamePrefix() + "-*"
	}
	if r.GetProvisioner() {
		rights += ";provisioner"
	}
	if r.GetMirror() {
		rights += ";mirror"
	}
	e.Op, e.Src, e.Dst = "token", event.Text(dfs.MemberName(r.GetRole(), name)), event.Text(rights)
}

func auditRevokeToken(e *event.Event, r *dfsv1.RevokeTokenRequest, _ any) {
	e.Op, e.Src = "revoke", event.Text(r.GetId())
}

func auditExpel(e *event.Event, r *dfsv1.ExpelRequest, _ any) {
	e.Op, e.Src = "expel", event.Text(dfs.MemberName(r.GetRole(), r.GetName()))
}

func auditJoin(e *event.Event, r *dfsv1.JoinRequest, reply any) {
	e.Op, e.Src = "join", event.Text(dfs.MemberName(r.GetRole(), r.GetName()))
	markRefusal(e, reply)
}

func auditForgetServer(e *event.Event, r *dfsv1.ForgetServerRequest, reply any) {
	if r.GetPlan() {
		return
	}
	e.Op, e.Src = "forget", event.Text(serverName(r.GetServer()))
	markRefusal(e, reply)
}

func auditDrainServer(e *event.Event, r *dfsv1.DrainServerRequest, reply any) {
	e.Op, e.Src = moveOp("drain", r), event.Text(serverName(r.GetServer()))
	markRefusal(e, reply)
}

func auditRebalance(e *event.Event, r *dfsv1.RebalanceRequest, _ any) {
	e.Op = moveOp("rebalance", r)
}

func auditRemoveMaster(e *event.Event, r *dfsv1.RemoveMasterRequest, reply any) {
	e.Op, e.Src = "removemaster", event.Text(r.GetMaster())
	markRefusal(e, reply)
}

func auditHandOver(e *event.Event, r *dfsv1.HandOverRequest, reply any) {
	e.Op, e.Src = "handover", event.Text(r.GetMaster())
	markRefusal(e, reply)
}

func auditSetSettings(e *event.Event, r *dfsv1.SetSettingsRequest, reply any) {
	var values []string
	for _, v := range r.GetValues() {
		values = append(values, v.GetName()+"="+v.GetValue())
	}
	e.Op, e.Src = "settings", event.Text(strings.Join(values, " "))
	markRefusal(e, reply)
}

func auditSetQuota(e *event.Event, r *dfsv1.SetQuotaRequest, _ any) {
	var values []string
	if l := r.GetLimits(); l != nil && l.Names != nil {
		values = append(values, "names="+strconv.FormatInt(l.GetNames(), 10))
	}
	if l := r.GetLimits(); l != nil && l.Space != nil {
		values = append(values, "space="+strconv.FormatInt(l.GetSpace(), 10))
	}
	e.Op, e.Src, e.Dst = "quota", PathOf(r.GetRef(), nil), event.Text(strings.Join(values, " "))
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

func serverName(id uint64) string {
	return dfs.MemberName(chunkserver, dfs.ServerID(id).String())
}

// listOf returns the names in a page of a directory.
func listOf(page *dfsv1.ReadDirReply) *event.List {
	entries := page.GetEntries()
	if len(entries.GetInode()) == 0 || page.GetDir().GetSnapshot() != 0 {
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

// PathOf returns the path of a reference, extended by name if that is not empty.
func PathOf(r *dfsv1.Ref, name []byte) event.Path {
	return event.Path{Inode: cmp.Or(dfs.InodeID(r.GetInode()), dfs.RootInode), Below: pathBelow(r), Name: name}
}
