package webhdfs

import (
	"context"
	"io/fs"

	"dfs/client"
	"dfs/internal/onclient/aclspec"
)

func (q *request) aclStatus(ctx context.Context) error {
	a, err := q.peek(ctx)
	if err != nil {
		return err
	}
	entries := []string{}
	for _, e := range a.ACL.Entries() {
		if e.Tag != client.ACLOwner && e.Tag != client.ACLMask && e.Tag != client.ACLOther { // these are the permission bits
			entries = append(entries, aclspec.Format(q.d.names, e))
		}
	}
	for _, e := range a.DefaultACL.Entries() {
		entries = append(entries, "default:"+aclspec.Format(q.d.names, e))
	}
	return q.reply(object{"AclStatus": object{
		"entries": entries, "owner": q.d.names.User(a.UID), "group": q.d.names.Group(a.GID),
		"permission": octal(a.Mode), "stickyBit": a.Mode&fs.ModeSticky != 0,
	}})
}

func (q *request) changeACL(ctx context.Context, how aclspec.How) (err error) {
	change := aclspec.Change{How: how}
	if how.TakesEntries() {
		if change.Entries, err = aclspec.Parse(q.d.names, q.required("aclspec"), how); err != nil {
			q.refuse(invalid("aclspec", "%v", err))
		}
	}
	if q.paramErr != nil {
		return q.paramErr
	}
	a, err := q.peek(ctx)
	switch {
	case err != nil:
		return err
	case !a.Mode.IsDir() && change.SetsDefault():
		return badACL.errorf("Invalid ACL: only directories may have a default ACL. Path: %s", q.path)
	}
	// Check permissions here, because a change that alters nothing never reaches the master.
	switch uid := q.FS.CountsAs(q.User).UID; {
	case uid != 0 && uid != a.UID, q.cannotChange(a):
		return client.ErrPermission
	case q.aboveKey():
		return client.ErrOutside
	}
	if err := change.Apply(ctx, q.FS, q.path, a); err != nil {
		return err
	}
	return q.done(q.restoreSetgid(ctx, a, nil))
}
