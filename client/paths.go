package client

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// getAttr gets current attributes from the leader.
func (c *Client) getAttr(ctx context.Context, r *dfsv1.Ref) (*dfsv1.Attr, error) {
	return c.files.Stat(ctx, &dfsv1.GetAttrRequest{Caller: c.caller, Ref: r})
}

// Peek is Stat, or Lstat with noFollow, for callers that do not need a file's exact length. If the
// chunkservers that know the length do not answer within about two seconds, it sets
// Attr.SizeIsBound, whereas Stat waits for them.
func (c *Client) Peek(ctx context.Context, path string, noFollow bool) (*FileInfo, error) {
	r, err := ref(ctx, path, noFollow)
	if err != nil {
		return nil, pathErr("stat", path, err)
	}
	a, err := c.files.Stat(ctx, &dfsv1.GetAttrRequest{Caller: c.caller, Ref: r, BoundOk: true})
	if err != nil {
		return nil, pathErr("stat", path, err)
	}
	return infoOf(path, a), nil
}

// Stat describes path, following a final symbolic link.
func (c *Client) Stat(ctx context.Context, path string) (*FileInfo, error) {
	return c.stat(ctx, "stat", path, false)
}

// Lstat describes path without following a final symbolic link.
func (c *Client) Lstat(ctx context.Context, path string) (*FileInfo, error) {
	return c.stat(ctx, "lstat", path, true)
}

func (c *Client) stat(ctx context.Context, op, path string, noFollow bool) (*FileInfo, error) {
	r, err := ref(ctx, path, noFollow)
	if err != nil {
		return nil, pathErr(op, path, err)
	}
	a, err := c.getAttr(ctx, r)
	if err != nil {
		return nil, pathErr(op, path, err)
	}
	return infoOf(path, a), nil
}

// listPage is the number of entries in a listing's first page, and longListPage in later pages.
const (
	listPage     = 1024
	longListPage = 4096
)

// ReadDir returns all entries of a directory in byte order of name, with attributes.
func (c *Client) ReadDir(ctx context.Context, path string) ([]*FileInfo, error) {
	var all []*FileInfo
	err := c.ReadDirFunc(ctx, path, "", func(i *FileInfo) error {
		all = append(all, i)
		return nil
	})
	return all, err
}

// ReadDirFunc calls each for the entries of a directory, with their attributes, in byte order of
// name. It starts after the name after, or at the beginning for "", and fetches a page at a time.
// Entries created or removed meanwhile may or may not be seen; all others are seen exactly once.
// Attr.SizeIsBound is set where the exact length was unavailable. If each returns fs.SkipAll,
// ReadDirFunc stops and returns nil. It returns any other error from each.
func (c *Client) ReadDirFunc(ctx context.Context, path, after string, each func(*FileInfo) error) error {
	r, err := ref(ctx, path, false)
	if err != nil {
		return pathErr("readdir", path, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	pages := c.readPages(ctx, r, []byte(after))
	defer func() { // join the goroutine of readPages
		cancel()
		for range pages {
		}
	}()
	for p := range pages {
		if p.err != nil {
			return pathErr("readdir", path, p.err)
		}
		for _, i := range p.entries {
			if err := each(i); err != nil {
				if errors.Is(err, fs.SkipAll) {
					return nil
				}
				return err
			}
		}
		if p.last {
			return nil
		}
	}
	return pathErr("readdir", path, ctx.Err()) // ctx ended before the last page
}

// page is one page of a directory listing.
type page struct {
	entries []*FileInfo
	last    bool
	index   uint64 // the Raft index that the page reflects
	err     error
}

// readPages lists a directory from after on, one page ahead of the receiver. The channel is closed
// after the last page, the first error, or the end of ctx.
func (c *Client) readPages(ctx context.Context, r *dfsv1.Ref, after []byte) <-chan page {
	pages := make(chan page)
	go func() {
		defer close(pages)
		for limit := uint32(listPage); ; limit = longListPage {
			p := c.readDirPage(ctx, r, after, c.fitPage(limit))
			select {
			case pages <- p:
			case <-ctx.Done():
				return
			}
			if p.last || p.err != nil {
				return
			}
			after = []byte(p.entries[len(p.entries)-1].name)
		}
	}()
	return pages
}

// readDirPage fetches one page of a directory.
func (c *Client) readDirPage(ctx context.Context, r *dfsv1.Ref, after []byte, limit uint32) page {
	req := &dfsv1.ReadDirRequest{Caller: c.caller, Ref: r, After: after, Limit: limit, MinIndex: c.masters.Seen()}
	reply, err := ask(ctx, c, dfsv1.MasterClient.ReadDir, req)
	if err != nil {
		return page{err: err}
	}
	entries, err := infosOf(reply.GetEntries(), nil)
	if err == nil {
		err = c.listCounts.check(string(after), reply)
	}
	return page{entries, reply.GetEnd() || len(entries) == 0, reply.GetIndex(), err}
}

// createRequest returns an exclusive create request, with the client's umask applied.
func (c *Client) createRequest(parent *dfsv1.Ref, name []byte, mode uint32) *dfsv1.CreateRequest {
	masked := mode & c.cfg.Umask & 0o777
	if mode&namespace.TypeMask == namespace.TypeSymlink {
		masked = 0
	}
	return &dfsv1.CreateRequest{Parent: parent, Name: name, Mode: mode &^ masked, Masked: masked, Exclusive: true}
}

// createOrOpen is create for a regular file that may exist, and have writes in flight.
func (c *Client) createOrOpen(ctx context.Context, path string, perm fs.FileMode, fill func(*dfsv1.CreateRequest)) (*dfsv1.OpenReply, error) {
	r, err := ref(ctx, path, true)
	if err == nil {
		err = c.pending.AwaitFile(ctx, masters.Flushed, c.caller, r)
	}
	if err != nil {
		return nil, err
	}
	return c.create(ctx, path, namespace.TypeRegular|namespace.PermBits(perm), fill)
}

// create creates an inode at path; fill, if not nil, completes the request.
func (c *Client) create(ctx context.Context, path string, mode uint32, fill func(*dfsv1.CreateRequest)) (*dfsv1.OpenReply, error) {
	parent, name, err := parentRef(ctx, path)
	if err != nil {
		return nil, err
	}
	var reply *dfsv1.OpenReply
	err = c.pending.ByPath(ctx, c.caller, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		req := c.createRequest(parent, name, mode)
		if req.Header = h; fill != nil {
			fill(req)
		}
		reply, err = m.Create(ctx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	return reply, nil
}

// Mkdir creates one directory with the permission bits of perm.
func (c *Client) Mkdir(ctx context.Context, path string, perm fs.FileMode) error {
	_, err := c.NewDir(ctx, path, perm)
	return err
}

// NewDir is Mkdir, and also describes the new directory.
func (c *Client) NewDir(ctx context.Context, path string, perm fs.FileMode) (*FileInfo, error) {
	reply, err := c.create(ctx, path, namespace.TypeDir|namespace.PermBits(perm), nil)
	if err != nil {
		return nil, pathErr("mkdir", path, err)
	}
	return infoOf(path, reply.GetAttr()), nil
}

// MkdirAll creates a directory and any missing parents. It succeeds if the directory exists.
func (c *Client) MkdirAll(ctx context.Context, path string, perm fs.FileMode) error {
	if names, err := dfs.SplitPath([]byte(path)); err == nil && len(names) == 0 && checkPath(path) == nil {
		return nil // "/"
	}
	_, err := c.create(ctx, path, namespace.TypeDir|namespace.PermBits(perm), func(r *dfsv1.CreateRequest) { r.Exclusive, r.MakeParents = false, true })
	return pathErr("mkdir", path, err)
}

// Mknod creates a special file: a named pipe, a socket, or a device with number rdev. mode holds
// the type and the permission bits.
func (c *Client) Mknod(ctx context.Context, path string, mode fs.FileMode, rdev uint32) error {
	_, err := c.create(ctx, path, namespace.StatMode(mode), func(r *dfsv1.CreateRequest) { r.Rdev = rdev })
	return pathErr("mknod", path, err)
}

// Symlink creates path as a symbolic link to target, which may be any 1 to 4,095 bytes without
// NUL.
func (c *Client) Symlink(ctx context.Context, target, path string) error {
	err := checkTarget(target)
	if err == nil {
		_, err = c.create(ctx, path, namespace.TypeSymlink|0o777, func(r *dfsv1.CreateRequest) { r.SymlinkTarget = []byte(target) })
	}
	return pathErr("symlink", path, err)
}

func checkTarget(target string) error {
	switch {
	case target == "":
		return dfserr.Errorf(dfserr.ErrInvalid, "the link's target is empty")
	case len(target) > dfs.SymlinkMax:
		return dfserr.Errorf(dfserr.ErrNameTooLong, "the link's target is %d bytes long, the limit is %d", len(target), dfs.SymlinkMax)
	}
	for i := range len(target) {
		if target[i] == 0 {
			return dfserr.Errorf(dfserr.ErrInvalid, "the link's target %q contains a NUL byte", target)
		}
	}
	return nil
}

// Readlink returns a symbolic link's target.
func (c *Client) Readlink(ctx context.Context, path string) (string, error) {
	i, err := c.stat(ctx, "readlink", path, true)
	if err != nil {
		return "", err
	}
	if i.Attr.Mode&fs.ModeSymlink == 0 {
		return "", pathErr("readlink", path, dfserr.Errorf(dfserr.ErrInvalid, "not a symbolic link"))
	}
	return i.Attr.Target, nil
}

// Link creates newPath as a hard link to oldPath. It does not follow a final symbolic link.
func (c *Client) Link(ctx context.Context, oldPath, newPath string) error {
	target, err := ref(ctx, oldPath, true)
	if err != nil {
		return pathErr("link", oldPath, err)
	}
	parent, name, err := parentRef(ctx, newPath)
	if err != nil {
		return pathErr("link", newPath, err)
	}
	req := &dfsv1.LinkRequest{Target: target, Parent: parent, Name: name}
	return pathErr("link", newPath, mutate(ctx, c, dfsv1.MasterClient.Link, req, &req.Header))
}

// Remove removes a file of any type, or an empty directory.
func (c *Client) Remove(ctx context.Context, path string) error {
	return pathErr("remove", path, c.remove(ctx, path, dfsv1.RemoveRequest_ANY))
}

// Unlink removes a name that is not a directory.
func (c *Client) Unlink(ctx context.Context, path string) error {
	return pathErr("unlink", path, c.remove(ctx, path, dfsv1.RemoveRequest_FILE))
}

// Rmdir removes an empty directory.
func (c *Client) Rmdir(ctx context.Context, path string) error {
	return pathErr("rmdir", path, c.remove(ctx, path, dfsv1.RemoveRequest_DIRECTORY))
}

func (c *Client) remove(ctx context.Context, path string, what dfsv1.RemoveRequest_What) error {
	parent, name, err := parentRef(ctx, path)
	if err != nil {
		return err
	}
	return c.removeName(ctx, parent, name, what)
}

func (c *Client) removeName(ctx context.Context, parent *dfsv1.Ref, name []byte, what dfsv1.RemoveRequest_What) error {
	req := &dfsv1.RemoveRequest{Parent: parent, Name: name, What: what}
	return mutate(ctx, c, dfsv1.MasterClient.Remove, req, &req.Header)
}

// Rename moves oldPath to newPath in one step, replacing what rename(2) would replace.
func (c *Client) Rename(ctx context.Context, oldPath, newPath string) error {
	return c.rename(ctx, oldPath, newPath, false, false)
}

// RenameNoReplace is Rename that fails with ErrExist when newPath exists.
func (c *Client) RenameNoReplace(ctx context.Context, oldPath, newPath string) error {
	return c.rename(ctx, oldPath, newPath, true, false)
}

// Exchange swaps two existing names in one step.
func (c *Client) Exchange(ctx context.Context, oldPath, newPath string) error {
	return c.rename(ctx, oldPath, newPath, false, true)
}

func (c *Client) rename(ctx context.Context, oldPath, newPath string, noReplace, exchange bool) error {
	r, err := renameRequest(ctx, oldPath, newPath)
	if err != nil {
		return err
	}
	r.NoReplace, r.Exchange = noReplace, exchange
	return pathErr("rename", oldPath, c.renameAs(ctx, r))
}

// renameRequest builds the request for two paths. Its error is an *fs.PathError.
func renameRequest(ctx context.Context, oldPath, newPath string) (*dfsv1.RenameRequest, error) {
	oldParent, oldName, err := parentRef(ctx, oldPath)
	if err != nil {
		return nil, pathErr("rename", oldPath, err)
	}
	newParent, newName, err := parentRef(ctx, newPath)
	if err != nil {
		return nil, pathErr("rename", newPath, err)
	}
	return &dfsv1.RenameRequest{OldParent: oldParent, OldName: oldName, NewParent: newParent, NewName: newName}, nil
}

// renameAs sends a rename request that lacks only its header.
func (c *Client) renameAs(ctx context.Context, r *dfsv1.RenameRequest) error {
	return c.guardRenames(ctx, []*dfsv1.RenameRequest{r}, func() error { return mutate(ctx, c, dfsv1.MasterClient.Rename, r, &r.Header) })
}

// setAttr changes attributes of path.
func (c *Client) setAttr(ctx context.Context, op, path string, noFollow bool, fill func(*dfsv1.SetAttrRequest)) error {
	r, err := ref(ctx, path, noFollow)
	if err != nil {
		return pathErr(op, path, err)
	}
	req := &dfsv1.SetAttrRequest{Ref: r}
	fill(req)
	return pathErr(op, path, mutate(ctx, c, dfsv1.MasterClient.SetAttr, req, &req.Header))
}

// Chmod sets permission, setuid, setgid and sticky bits.
func (c *Client) Chmod(ctx context.Context, path string, mode fs.FileMode) error {
	bits := namespace.PermBits(mode)
	return c.setAttr(ctx, "chmod", path, false, func(r *dfsv1.SetAttrRequest) { r.Mode = &bits })
}

// Chown sets owner and group, following a final symbolic link. An id of -1 is left unchanged.
func (c *Client) Chown(ctx context.Context, path string, uid, gid int) error {
	return c.chown(ctx, "chown", path, uid, gid, false)
}

// Lchown is Chown without following a final symbolic link.
func (c *Client) Lchown(ctx context.Context, path string, uid, gid int) error {
	return c.chown(ctx, "lchown", path, uid, gid, true)
}

func (c *Client) chown(ctx context.Context, op, path string, uid, gid int, noFollow bool) error {
	for _, id := range []int{uid, gid} {
		if id < -1 || int64(id) > 1<<32-2 {
			return pathErr(op, path, dfserr.Errorf(dfserr.ErrInvalid, "id %d", id))
		}
	}
	return c.setAttr(ctx, op, path, noFollow, func(r *dfsv1.SetAttrRequest) {
		if u := uint32(uid); uid >= 0 {
			r.Uid = &u
		}
		if g := uint32(gid); gid >= 0 {
			r.Gid = &g
		}
	})
}

// Chtimes sets the access and modification times, following a final symbolic link. A zero time is
// left unchanged.
func (c *Client) Chtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return c.chtimes(ctx, "chtimes", path, atime, mtime, false)
}

// Lchtimes is Chtimes without following a final symbolic link.
func (c *Client) Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return c.chtimes(ctx, "lchtimes", path, atime, mtime, true)
}

func (c *Client) chtimes(ctx context.Context, op, path string, atime, mtime time.Time, noFollow bool) error {
	return c.setAttr(ctx, op, path, noFollow, func(r *dfsv1.SetAttrRequest) { fillTimes(r, atime, mtime) })
}

// fillTimes puts the times that are not zero into a request.
func fillTimes(r *dfsv1.SetAttrRequest, atime, mtime time.Time) {
	if ns := dfs.UnixNano(atime); !atime.IsZero() {
		r.AtimeNs = &ns
	}
	if ns := dfs.UnixNano(mtime); !mtime.IsZero() {
		r.MtimeNs = &ns
	}
}

// Touch sets the access and modification times to the leader's current time.
func (c *Client) Touch(ctx context.Context, path string) error {
	return c.setAttr(ctx, "touch", path, false, func(r *dfsv1.SetAttrRequest) { r.AtimeNow, r.MtimeNow = true, true })
}

// SetReplication sets the wanted number of replicas of a file's chunks, from 0 to 16.
// The cluster adjusts the replicas in the background.
func (c *Client) SetReplication(ctx context.Context, path string, n int) error {
	if n < 0 || n > dfs.MaxReplication {
		return pathErr("setrep", path, dfserr.Errorf(dfserr.ErrInvalid, "replication %d: expected 0 to %d", n, dfs.MaxReplication))
	}
	want := uint32(n)
	return c.setAttr(ctx, "setrep", path, false, func(r *dfsv1.SetAttrRequest) { r.Replication = &want })
}

// Truncate sets a file's length. An extension reads as zeros.
func (c *Client) Truncate(ctx context.Context, path string, size int64) error {
	r, err := ref(ctx, path, false)
	if err == nil {
		err = checkLength(size)
	}
	for err == nil {
		if err = c.files.TruncatePath(ctx, c.caller, masters.Flushed, &dfsv1.TruncateRequest{Ref: r, Length: size}); !errors.Is(err, dfserr.ErrStaleInode) {
			break
		}
		err = ctx.Err() // the file was removed after the path was resolved; resolve it again
	}
	return pathErr("truncate", path, err)
}

// checkLength validates a file length.
func checkLength(n int64) error {
	switch {
	case n < 0:
		return dfserr.Errorf(dfserr.ErrInvalid, "length %d is negative", n)
	case n > dfs.MaxFileLength:
		return dfserr.Errorf(dfserr.ErrFileTooLarge, "length %d, the limit is %d", n, dfs.MaxFileLength)
	}
	return nil
}

// Getxattr returns the value of an extended attribute, or ErrNoAttr if there is none of that name.
func (c *Client) Getxattr(ctx context.Context, path, name string) ([]byte, error) {
	r, err := ref(ctx, path, false)
	if err == nil {
		err = checkXattr(name, nil)
	}
	if err != nil {
		return nil, pathErr("getxattr", path, err)
	}
	req := &dfsv1.GetXattrRequest{Caller: c.caller, Ref: r, Name: []byte(name), MinIndex: c.masters.Seen()}
	reply, err := ask(ctx, c, dfsv1.MasterClient.GetXattr, req)
	if err != nil {
		return nil, pathErr("getxattr", path, err)
	}
	return reply.GetValue(), nil
}

// Listxattr returns the names of all extended attributes in byte order.
func (c *Client) Listxattr(ctx context.Context, path string) ([]string, error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return nil, pathErr("listxattr", path, err)
	}
	req := &dfsv1.ListXattrRequest{Caller: c.caller, Ref: r, MinIndex: c.masters.Seen()}
	reply, err := ask(ctx, c, dfsv1.MasterClient.ListXattr, req)
	if err != nil {
		return nil, pathErr("listxattr", path, err)
	}
	names := make([]string, 0, len(reply.GetNames()))
	for _, n := range reply.GetNames() {
		names = append(names, string(n))
	}
	return names, nil
}

// XattrMode says whether Setxattr may create or replace an attribute.
type XattrMode int

const (
	// XattrSet creates or replaces.
	XattrSet XattrMode = iota
	// XattrCreate fails with ErrExist when the attribute exists.
	XattrCreate
	// XattrReplace fails with ErrNoAttr when the attribute does not exist.
	XattrReplace
)

// Setxattr sets an extended attribute.
func (c *Client) Setxattr(ctx context.Context, path, name string, value []byte, mode XattrMode) error {
	r, err := ref(ctx, path, false)
	if err == nil {
		err = checkXattr(name, value)
	}
	if err != nil {
		return pathErr("setxattr", path, err)
	}
	req := &dfsv1.SetXattrRequest{Ref: r, Name: []byte(name), Value: value, Create: mode == XattrCreate, Replace: mode == XattrReplace}
	return pathErr("setxattr", path, mutate(ctx, c, dfsv1.MasterClient.SetXattr, req, &req.Header))
}

// Removexattr removes an extended attribute.
func (c *Client) Removexattr(ctx context.Context, path, name string) error {
	r, err := ref(ctx, path, false)
	if err == nil {
		err = checkXattr(name, nil)
	}
	if err != nil {
		return pathErr("removexattr", path, err)
	}
	req := &dfsv1.RemoveXattrRequest{Ref: r, Name: []byte(name)}
	return pathErr("removexattr", path, mutate(ctx, c, dfsv1.MasterClient.RemoveXattr, req, &req.Header))
}

func checkXattr(name string, value []byte) error {
	switch {
	case name == "":
		return dfserr.Errorf(dfserr.ErrInvalid, "the attribute's name is empty")
	case len(name) > dfs.XattrNameMax:
		return dfserr.Errorf(dfserr.ErrRange, "the attribute's name is %d bytes long, the limit is %d", len(name), dfs.XattrNameMax)
	case len(value) > dfs.XattrValueMax:
		return dfserr.Errorf(dfserr.ErrTooBig, "the attribute's value is %d bytes long, the limit is %d", len(value), dfs.XattrValueMax)
	}
	for i := range len(name) {
		if name[i] == 0 {
			return dfserr.Errorf(dfserr.ErrInvalid, "the attribute's name %q contains a NUL byte", name)
		}
	}
	return nil
}

// fitPage shortens a listing's page to what Config.ListBytesPerSecond allows. It leaves room for
// many concurrent listings.
func (c *Client) fitPage(entries uint32) uint32 {
	const minEntries, ratePerEntry = 64, 32 << 10
	if rate := c.cfg.ListBytesPerSecond; rate > 0 {
		return uint32(min(int64(entries), max(minEntries, rate/ratePerEntry)))
	}
	return entries
}
