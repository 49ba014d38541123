package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/client/internal/pending"
	"dfs/internal/copymode"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/digest"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file rebuilds single inodes for Restore and Patcher. In all of it, from describes an inode
// in a snapshot, and live or made one in the live tree.

// attrCopier copies attributes from the snapshots of src to the live tree of c.
type attrCopier struct{ src, c *Client }

// unchanged reports whether a live file is as in the snapshot. It may be another inode, which an
// earlier restore has made. A write to a file that is still open changes no attribute, so unchanged
// compares the digests too.
func (r *restore) unchanged(ctx context.Context, from, live *Attr) bool {
	untouched := r.untouched(from, live)
	alike := sameAttributes(from, live) && from.Nlink == live.Nlink && from.Flags == live.Flags &&
		from.Target == live.Target && from.Rdev == live.Rdev && from.Replication == live.Replication
	if !untouched && !alike || from.Size != live.Size {
		return false
	}
	if !from.Mode.IsRegular() || untouched && from.Chunks == 0 {
		return true
	}
	then, err := r.digest(ctx, from)
	if err != nil {
		return false
	}
	now, err := r.digest(ctx, live)
	return err == nil && now == then
}

// untouched reports whether a live inode is the one in the snapshot, with the same metadata.
func (r *restore) untouched(from, live *Attr) bool {
	return r.c.Inodes().LiveInode(from.Inode) == live.Inode && from.Version == live.Version
}

// looksUnchanged replaces unchanged for a file in history whose contents the caller may not read.
func (r *restore) looksUnchanged(shown, live *Attr) bool {
	return r.untouched(shown, live) && shown.Size == live.Size && shown.Mtime.Equal(live.Mtime)
}

// sameAttributes reports whether restore.attributes would certainly change nothing but the access
// time.
func sameAttributes(from, live *Attr) bool {
	return from.SameAccess(live) && from.Mtime.Equal(live.Mtime) && from.DefaultACL == live.DefaultACL && from.Xattrs == 0 && live.Xattrs == 0
}

// changedAttributes is attributes for a directory that existed. It leaves one alone that has them
// already, because the caller may not be allowed to change it.
func (r *restore) changedAttributes(ctx context.Context, from, live *Attr) (*Attr, error) {
	a, err := r.c.getAttr(ctx, live.ref())
	if err != nil {
		return nil, err
	}
	now := attrOf(metacache.AttrOf(a))
	if sameAttributes(from, &now) || r.untouched(from, &now) {
		return live, nil
	}
	return r.attributes(ctx, from, live)
}

func (r *restore) digest(ctx context.Context, a *Attr) (digest.Sum, error) {
	f, _, err := r.c.openInode(ctx, a, os.O_RDONLY)
	if err != nil {
		return digest.Sum{}, err
	}
	defer func() { _ = f.Close() }() // reads only
	return f.Digest(ctx)
}

// openInode opens a file with O_RDONLY or O_RDWR.
func (c *Client) openInode(ctx context.Context, a *Attr, flag int) (*File, *dfsv1.OpenReply, error) {
	f, reply, err := c.files.Open(ctx, &dfsv1.OpenRequest{Caller: c.caller, Ref: a.ref(), Read: true, Write: flag == os.O_RDWR}, a.Inode)
	if err != nil {
		return nil, nil, err
	}
	return c.opened("", flag, f, reply).WithContext(ctx), reply, nil
}

// regular builds a file without a name, and links it when it is complete.
func (r *restore) regular(ctx context.Context, from *Attr, at place, replace bool) (_ *Attr, err error) {
	src, opened, err := r.c.openInode(ctx, from, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = src.Close() }() // reads only
	req := &dfsv1.CreateRequest{Parent: at.dir, Mode: namespace.TypeRegular | 0o600, Data: opened.GetInlineData()}
	r.c.layOut(req, CreateOptions{ChunkSize: from.ChunkSize, Replication: from.Replication, ReplicationSet: true})
	dst, created, err := r.c.createUnnamed(ctx, r.c.caller, at.path, req)
	if err != nil {
		return nil, err
	}
	dst = dst.WithContext(ctx)
	defer func() { _ = dst.Close() }() // a linked file is already synced
	r.count(func(t *RestoreTotals) { t.Copied += int64(len(req.GetData())) })
	if a := opened.GetAttr(); !a.GetInline() || a.GetLength() != created.Size {
		if err := r.content(ctx, src, dst, a); err != nil {
			return nil, err
		}
	}
	made, err := r.attributes(ctx, from, &created)
	if err != nil {
		return nil, err
	}
	return made, r.link(ctx, made.ref(), at, replace)
}

// progressBytes is how much of a file is copied between two reports of progress.
const progressBytes = 16 * dfs.MiB

// content gives dst the chunks and the length of src, whose attributes are a, and syncs it.
func (r *restore) content(ctx context.Context, src, dst *File, a *dfsv1.Attr) error {
	if a.GetLengthIsBound() {
		return errLengthUnknown()
	}
	adopted, err := r.adopt(ctx, src, dst, a)
	if err != nil {
		return err
	}
	w, written, next := dst.Buffered(), int64(0), int64(0) // next is the first index that is not done
	copyRange := func(from, to int64) error {
		if err := w.Skip(from - written); err != nil {
			return err
		}
		if _, err := src.Seek(from, io.SeekStart); err != nil {
			return err
		}
		for written = from; written < to; {
			n, err := io.CopyN(w, src, min(to-written, progressBytes))
			if r.count(func(t *RestoreTotals) { t.Copied += n }); err != nil {
				return err
			}
			written += n
		}
		return nil
	}
	for _, index := range append(adopted, a.GetChunks()) {
		if from, to := next*a.GetChunkSize(), min(index*a.GetChunkSize(), a.GetLength()); from < to {
			if err := src.EachData(ctx, from, to, copyRange); err != nil {
				return err
			}
		}
		next = index + 1
	}
	if err := dst.Sync(ctx); err != nil {
		return err
	}
	if err := dst.LowLevel().Record(ctx, func() time.Time { return time.Time{} }); err != nil {
		return err
	}
	if now, err := dst.Info(ctx); err != nil || now.Size() == a.GetLength() {
		return err
	}
	return dst.Truncate(ctx, a.GetLength()) // the file ends in a hole
}

func errLengthUnknown() error {
	return dfserr.Errorf(dfserr.ErrNoReplica, "no chunkserver that knows the file's length is available")
}

// adopt gives dst those chunks of src that need no copying, and returns their indexes in order.
func (r *restore) adopt(ctx context.Context, src, dst *File, a *dfsv1.Attr) (adopted []int64, err error) {
	for first := int64(0); first < a.GetChunks(); first += dfs.AdoptMax {
		some, err := dst.open.Adopt(ctx, src.ref(), first, uint32(min(dfs.AdoptMax, a.GetChunks()-first)))
		if err != nil {
			return nil, err
		}
		adopted = append(adopted, some...)
		r.count(func(t *RestoreTotals) {
			for _, index := range some {
				t.Adopted += max(0, min(a.GetChunkSize(), a.GetLength()-index*a.GetChunkSize()))
			}
		})
	}
	return adopted, nil
}

// special creates a symbolic link, a fifo, a socket or a device.
func (r *restore) special(ctx context.Context, from *Attr, at place, replace bool) (*Attr, error) {
	made, err := r.create(ctx, at, replace, &dfsv1.CreateRequest{
		Mode: namespace.StatMode(from.Mode.Type() | from.Mode.Perm()), Rdev: from.Rdev, SymlinkTarget: []byte(from.Target),
	})
	if err != nil {
		return nil, err
	}
	return r.attributes(ctx, from, made)
}

// discardTime bounds the removal of a temporary name, which runs even after the context has ended.
const discardTime = 5 * time.Second

// create completes and sends a request that creates an inode. To replace a file, it creates the
// inode under a temporary name first, so that a failure leaves that file. A batch could create it
// in place, but does not return the inode, and a lookup could find another user's.
func (r *restore) create(ctx context.Context, at place, replace bool, req *dfsv1.CreateRequest) (*Attr, error) {
	if req.Parent, req.Name, req.Exclusive = at.dir, at.name, true; !replace {
		return changeInode(ctx, r.c, dfsv1.MasterClient.Create, req, &req.Header)
	}
	req.Name = []byte(".restoring-" + rand.Text())
	made, err := changeInode(ctx, r.c, dfsv1.MasterClient.Create, req, &req.Header)
	if err == nil {
		swap := &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{
			{Change: &dfsv1.BatchChange_Remove{Remove: &dfsv1.RemoveRequest{Parent: at.dir, Name: at.name}}},
			{Change: &dfsv1.BatchChange_Rename{Rename: &dfsv1.RenameRequest{OldParent: at.dir, OldName: req.GetName(), NewParent: at.dir, NewName: at.name}}},
		}}
		err = mutate(ctx, r.c, dfsv1.MasterClient.Batch, swap, &swap.Header)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTime)
		defer cancel()
		_ = r.c.removeName(ctx, at.dir, req.GetName(), dfsv1.RemoveRequest_ANY) // it may not exist
	}
	return made, err
}

func (r *restore) link(ctx context.Context, file *dfsv1.Ref, at place, replace bool) error {
	link := &dfsv1.BatchChange_Link{Link: &dfsv1.LinkRequest{Target: file, Parent: at.dir, Name: at.name}}
	req := &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{{Replace: replace, Change: link}}}
	return mutate(ctx, r.c, dfsv1.MasterClient.Batch, req, &req.Header)
}

// changeInode is mutate for a request whose reply describes an inode.
func changeInode[Q any, R pending.Reply](
	ctx context.Context, c *Client, method func(dfsv1.MasterClient, context.Context, Q, ...grpc.CallOption) (R, error),
	req Q, header **dfsv1.MutationHeader,
) (*Attr, error) {
	var reply R
	err := c.pending.ByPath(ctx, c.caller, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		*header = h
		reply, err = method(m, ctx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	return new(attrOf(metacache.AttrOf(reply.GetAttr()))), nil
}

// attributes gives an inode all attributes but the flags, as far as the caller may set them, and
// returns the result.
func (r *restore) attributes(ctx context.Context, from, live *Attr) (*Attr, error) {
	live, err := r.owner(ctx, from, live) // first, because a change of owner drops privileges
	if err != nil {
		return nil, err
	}
	complete, err := r.xattrs(ctx, from, live)
	if err != nil {
		return nil, err
	}
	if !complete || live.UID != from.UID || live.GID != from.GID {
		r.count(func(t *RestoreTotals) { t.Incomplete++ })
	}
	return r.modeAndTimes(ctx, from, live)
}

// owner sets the owner and the group, or else only the group, or else neither.
func (r attrCopier) owner(ctx context.Context, from, live *Attr) (*Attr, error) {
	for _, uid := range []uint32{from.UID, live.UID} {
		if uid == live.UID && from.GID == live.GID {
			break
		}
		req := &dfsv1.SetAttrRequest{Ref: live.ref(), Uid: &uid, Gid: new(from.GID)}
		if a, err := changeInode(ctx, r.c, dfsv1.MasterClient.SetAttr, req, &req.Header); !errors.Is(err, ErrPermission) {
			return a, err
		}
	}
	return live, nil
}

// modeAndTimes sets the permission bits and the times. As cp does, it omits setuid and setgid
// unless the inode has got the owner or group to which they refer. Another group gets no more
// than its members had as others.
func (r attrCopier) modeAndTimes(ctx context.Context, from, live *Attr) (*Attr, error) {
	mode := from.Mode
	if live.UID != from.UID {
		mode &^= fs.ModeSetuid
	}
	if live.GID != from.GID {
		mode &^= fs.ModeSetgid | (0o007&^mode)<<3
		mode = from.access().Limit(copymode.Access{Mode: mode, GID: live.GID, ACL: from.ACL})
	}
	req := &dfsv1.SetAttrRequest{Ref: live.ref(), AtimeNs: nanos(&from.Atime), MtimeNs: nanos(&from.Mtime)}
	if mode&fs.ModeSymlink == 0 {
		req.Mode = new(namespace.PermBits(mode))
	}
	return changeInode(ctx, r.c, dfsv1.MasterClient.SetAttr, req, &req.Header)
}

// xattrs makes an inode's extended attributes and ACLs equal to those in the snapshot. complete is
// false if the caller may not change some extended attribute.
func (r attrCopier) xattrs(ctx context.Context, from, live *Attr) (complete bool, err error) {
	wanted, err := r.src.xattrsOf(ctx, from)
	if err != nil {
		return false, err
	}
	present, err := r.c.xattrsOf(ctx, live)
	if err != nil {
		return false, err
	}
	complete = len(wanted) == from.Xattrs // only root sees all
	for _, name := range differingXattrs(wanted, present) {
		if err := r.copyXattr(ctx, wanted, live, name); errors.Is(err, ErrPermission) {
			complete = false
		} else if err != nil {
			return false, err
		}
	}
	// The ACLs come last, because they can take away the permission to set the others. An empty
	// value removes an ACL that the inode has inherited.
	for name, acl := range map[string][2]ACL{
		permission.AccessACLName: {from.ACL, live.ACL}, permission.DefaultACLName: {from.DefaultACL, live.DefaultACL},
	} {
		if acl[0] != acl[1] {
			req := &dfsv1.SetXattrRequest{Ref: live.ref(), Name: []byte(name), Value: []byte(acl[0])}
			err = cmp.Or(err, mutate(ctx, r.c, dfsv1.MasterClient.SetXattr, req, &req.Header))
		}
	}
	return complete, err
}

// xattrValues has an inode's extended attributes other than ACLs. A value is nil if the caller may
// not read it.
type xattrValues map[string][]byte

func (c *Client) xattrsOf(ctx context.Context, a *Attr) (xattrValues, error) {
	values, total := xattrValues{}, 0
	if a.Xattrs == 0 {
		return values, nil
	}
	list, err := ask(ctx, c, dfsv1.MasterClient.ListXattr, &dfsv1.ListXattrRequest{Caller: c.caller, Ref: a.ref(), MinIndex: c.masters.Seen()})
	for _, name := range list.GetNames() {
		if permission.IsACLName(string(name)) {
			continue
		}
		req := &dfsv1.GetXattrRequest{Caller: c.caller, Ref: a.ref(), Name: name, MinIndex: c.masters.Seen()}
		reply, err := ask(ctx, c, dfsv1.MasterClient.GetXattr, req)
		switch total += len(name) + len(reply.GetValue()); {
		case total > dfs.XattrTotalMax:
			return nil, dfserr.Errorf(dfserr.ErrTooBig, "the extended attributes have more than %d bytes", dfs.XattrTotalMax)
		case err == nil:
			values[string(name)] = append([]byte{}, reply.GetValue()...)
		case errors.Is(err, ErrPermission):
			values[string(name)] = nil
		case !errors.Is(err, ErrNoAttr):
			return nil, err
		}
	}
	return values, err
}

// differingXattrs returns the names to remove, and then those to set. The values that shrink come
// first, so that no step exceeds the limit on an inode's attributes.
func differingXattrs(wanted, present xattrValues) []string {
	extra := slices.DeleteFunc(slices.Sorted(maps.Keys(present)), func(name string) bool { _, ok := wanted[name]; return ok })
	set := slices.DeleteFunc(slices.Sorted(maps.Keys(wanted)), func(name string) bool {
		return wanted[name] != nil && present[name] != nil && bytes.Equal(wanted[name], present[name])
	})
	growth := func(name string) int { return len(wanted[name]) - len(present[name]) }
	slices.SortStableFunc(set, func(a, b string) int { return growth(a) - growth(b) })
	return append(extra, set...)
}

// copyXattr sets one extended attribute as wanted, or removes it if it is not wanted.
func (r attrCopier) copyXattr(ctx context.Context, wanted xattrValues, live *Attr, name string) error {
	value, ok := wanted[name]
	if !ok {
		req := &dfsv1.RemoveXattrRequest{Ref: live.ref(), Name: []byte(name)}
		return mutate(ctx, r.c, dfsv1.MasterClient.RemoveXattr, req, &req.Header)
	}
	if value == nil {
		return ErrPermission
	}
	req := &dfsv1.SetXattrRequest{Ref: live.ref(), Name: []byte(name), Value: value}
	return mutate(ctx, r.c, dfsv1.MasterClient.SetXattr, req, &req.Header)
}

func (r *restore) setFlags(ctx context.Context, f flagged) error {
	req := &dfsv1.SetAttrRequest{Ref: f.ref, Flags: new(uint32(f.flags))}
	err := mutate(ctx, r.c, dfsv1.MasterClient.SetAttr, req, &req.Header)
	if errors.Is(err, ErrPermission) {
		r.count(func(t *RestoreTotals) { t.Incomplete++ })
		return nil
	}
	return err
}
