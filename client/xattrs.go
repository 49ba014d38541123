package client

import (
	"cmp"
	"context"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// XattrInfo describes a file or directory, and has the value of one of its extended attributes.
type XattrInfo struct {
	*FileInfo
	Value []byte // empty if the attribute is missing, or the caller may not read it
}

// XattrPage is one page of a directory, as it was at one moment.
type XattrPage struct {
	Dir     XattrInfo
	Entries []XattrInfo // in byte order of name
	End     bool        // no name follows
}

// ReadDirXattr returns the entries of a directory that follow the name after, each with the value
// of the extended attribute xattr, in one call to the master. It returns at most limit entries. It
// may return fewer, but at least one unless End is set.
func (c *Client) ReadDirXattr(ctx context.Context, path, after string, limit int, xattr string) (XattrPage, error) {
	r, err := ref(ctx, path, false)
	if err = cmp.Or(err, checkXattr(xattr, nil)); err != nil {
		return XattrPage{}, pathErr("readdir", path, err)
	}
	reply, err := ask(ctx, c, dfsv1.MasterClient.ReadDir, &dfsv1.ReadDirRequest{
		Caller: c.caller, Ref: r, After: []byte(after), Limit: uint32(min(max(limit, 1), longListPage)), Xattr: []byte(xattr), MinIndex: c.masters.Seen(),
	})
	entries, malformed := infosOf(reply.GetEntries(), nil)
	values := reply.GetXattrValues()
	if err = cmp.Or(err, malformed, c.listCounts.check(after, reply)); err == nil && (len(values) <= min(len(entries), 1) || len(values) > len(entries)+1) {
		err = dfserr.Errorf(dfserr.ErrInvalid, "malformed directory page: %d entries, but %d attribute values", len(entries), len(values))
	}
	if err != nil {
		return XattrPage{}, pathErr("readdir", path, err)
	}
	page := XattrPage{Dir: XattrInfo{infoOf(path, reply.GetDir()), values[0]}, Entries: make([]XattrInfo, len(values)-1)}
	for i, value := range values[1:] {
		page.Entries[i] = XattrInfo{entries[i], value}
	}
	page.End = len(entries) == 0 || reply.GetEnd() && len(page.Entries) == len(entries)
	return page, nil
}

// Getxattr is Client.Getxattr for an open file, which need not have a name.
func (f *File) Getxattr(ctx context.Context, name string) ([]byte, error) {
	if err := cmp.Or(f.use("getxattr"), pathErr("getxattr", f.name, checkXattr(name, nil))); err != nil {
		return nil, err
	}
	req := &dfsv1.GetXattrRequest{Caller: f.c.caller, Ref: f.ref(), Name: []byte(name), MinIndex: f.c.masters.Seen()}
	reply, err := ask(ctx, f.c, dfsv1.MasterClient.GetXattr, req)
	return reply.GetValue(), pathErr("getxattr", f.name, err)
}
