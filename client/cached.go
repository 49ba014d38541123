package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// What Inodes answers from memory, and what its changes do to it. See metacache.Tree for when that
// is allowed.

// lease prepares a request for something that may be cached: the session to grant a lease to, 0
// when nothing is to be cached, and the moment.
func (c *Client) lease() (session uint64, m metacache.Mark) {
	if c.tree == nil {
		return 0, 0
	}
	c.masters.Wake()
	m = c.tree.Mark()
	return c.masters.SessionID(), m
}

// cachedLookup answers a lookup from memory, if it can: err is then nil or ErrNotExist.
func (c *Client) cachedLookup(who Caller, parent dfs.InodeID, name []byte) (a Attr, ok bool, err error) {
	if c.tree == nil || dfs.CheckName(name) != nil || !c.may(who, parent, 0o1) {
		return Attr{}, false, nil
	}
	a, absent, ok := c.tree.Lookup(metacache.Name{Dir: parent, Name: string(name)})
	if absent {
		err = dfserr.Errorf(dfserr.ErrNotExist, "%q in directory %d", name, parent)
	}
	return a, ok, err
}

// cachedPage lists a part of a directory from memory, if all of it is there.
func (c *Client) cachedPage(who Caller, dir dfs.InodeID, after string, limit int) (DirPage, bool) {
	if c.tree == nil || limit <= 0 || !c.may(who, dir, 0o4) {
		return DirPage{}, false
	}
	known, ok := c.tree.List(dir, after, limit)
	page := DirPage{Parent: known.Parent, End: known.End, Entries: make([]*FileInfo, len(known.Entries))}
	infos := make([]FileInfo, len(known.Entries))
	for i, e := range known.Entries {
		infos[i] = FileInfo{name: e.Name, Attr: *e.Attr}
		page.Entries[i] = &infos[i]
	}
	return page, ok
}

// may reports whether somebody is known to have a permission on a directory: 4 to list it, 1 to
// look up names in it.
func (c *Client) may(who Caller, dir dfs.InodeID, bit uint32) bool {
	if who = c.CountsAs(who); who.UID == 0 {
		return true
	}
	a, ok := c.tree.Attr(dir)
	return ok && permits(who, &a, bit)
}

// permits reports whether an inode's mode gives somebody other than root a permission: 4 to read, 2
// to write, 1 to search.
func permits(who Caller, a *Attr, bit uint32) bool {
	perm := permBits(a.Mode)
	switch {
	case who.UID == a.UID:
		return perm&(bit<<6) != 0
	case inGroup(who, a.GID):
		return perm&(bit<<3) != 0
	}
	return perm&bit != 0
}

// allSearch reports whether everybody is known to be allowed to look up names in a directory.
func (c *Client) allSearch(dir dfs.InodeID) bool {
	const search = 0o111
	a, ok := c.tree.Attr(dir)
	return ok && permBits(a.Mode)&search == search
}

func inGroup(who Caller, gid uint32) bool {
	if who.GID == gid {
		return true
	}
	for _, g := range who.Groups {
		if g == gid {
			return true
		}
	}
	return false
}

// keepAttr stores attributes that came under a lease.
func (c *Client) keepAttr(m metacache.Mark, a Attr) {
	if c.tree != nil {
		c.tree.PutAttr(m, a.Inode, a)
	}
}

// keepPage stores a page of a directory that came under leases.
func (c *Client) keepPage(m metacache.Mark, after []byte, reply *dfsv1.ReadDirReply, infos []*FileInfo) {
	if c.tree == nil || !reply.GetDirLeased() {
		return
	}
	dir := attrOf(reply.GetDir())
	entries := make([]metacache.Entry[Attr], len(infos))
	for i, info := range infos {
		entries[i] = metacache.Entry[Attr]{Name: info.name, Inode: info.Attr.Inode}
		if at(reply.GetEntries().GetLeased(), i) {
			entries[i].Attr = &info.Attr
		}
	}
	c.tree.PutPage(m, dir.Inode, string(after), metacache.Page[Attr]{Parent: dfs.InodeID(reply.GetParent()), Entries: entries, End: reply.GetEnd()})
	c.tree.PutAttr(m, dir.Inode, dir)
}

// Holder keeps copies, outside of the client, of what Inodes has answered from memory, for as long
// as it is told nothing else.
type Holder interface {
	// Forget returns once no copy of the inodes' attributes is in use that was made before the
	// call.
	Forget(inodes ...dfs.InodeID)
	// ForgetAll does so for all inodes.
	ForgetAll()
}

// HeldBy says who keeps copies of the attributes that Known returns. It is told to forget them
// before others' changes are acknowledged, and before methods return that have made changes. What
// Known returned must not be used any more a short while after it was asked: of the end of trust
// the holder is not told. Nil: nobody does any more.
func (t Inodes) HeldBy(h Holder) {
	if h == nil {
		t.c.holder.Store(nil)
		return
	}
	t.c.holder.Store(&h)
}

// forget has the holder of copies forget the attributes of inodes.
func (c *Client) forget(inodes ...dfs.InodeID) {
	if h := c.holder.Load(); h != nil {
		(*h).Forget(inodes...)
	}
}

// forgetAll has it forget all.
func (c *Client) forgetAll() {
	if h := c.holder.Load(); h != nil {
		(*h).ForgetAll()
	}
}

// ownChange is what a request of this client changes of what it may have cached.
type ownChange struct {
	attrs []dfs.InodeID // inodes whose attributes change, directories of names included
	names []metacache.Name
	// outcome says, after success, what the names stand for now (nil: not known) and what has
	// become of the attributes of attrs (nil: not known; it may be shorter). It may store what else
	// the answer tells, as of the moment.
	outcome func(m metacache.Mark) (targets []dfs.InodeID, attrs []*Attr)
	// keepsLength: the length of the file stays as it is, and what the answer says of it may be too
	// little while the tail is open.
	keepsLength bool
	// unlinks: inodes may be left without a name. Those that are open are not covered, so that the
	// master hears of all handles first (masters.Handles).
	unlinks bool
}

// attrKind tells the cache what attributes mean.
var attrKind = metacache.Kind[Attr]{
	Bare: func(a Attr) bool { return a.Xattrs == 0 },
	Open: func(a Attr) bool { return a.tailOpen },
	Size: func(a Attr) int64 { return a.Size },
	Resize: func(a Attr, n int64) Attr {
		a.Size = n
		return a
	},
	Later: func(a, b Attr) bool { return a.Version > b.Version },
}

// mutateOwn is mutate for a change that concerns the cache. What it changes is not answered from
// memory before it is over, so that the master need not recall it from us.
func (c *Client) mutateOwn(ctx context.Context, o ownChange, do masters.Change) error {
	if c.tree == nil {
		return c.mutate(ctx, do)
	}
	begin := c.tree.Begin
	if o.keepsLength {
		begin = c.tree.BeginKeeping
	}
	concerned := o.attrs
	for _, name := range o.names {
		if _, known := c.tree.Target(name); !known {
			concerned = nil // whatever it stands for is concerned too
		}
	}
	change := begin(o.attrs, o.names...)
	if len(o.names) > 0 {
		c.names.shown(concerned...)
	}
	r, err := c.masters.Await(ctx, concerned...) // after Begin: none of them is changed behind until it is over
	if err != nil {
		change.Cancel()
		return err
	}
	stream := c.masters.Stream() // after Begin: what a later stream grants is recalled from us too
	covers := make([]uint64, 0, len(o.attrs))
	for _, inode := range o.attrs {
		if !o.unlinks || !c.masters.Handles.IsOpen(inode) {
			covers = append(covers, uint64(inode))
		}
	}
	err = r.Change(ctx, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		h.Cache, h.Covers = stream, covers
		return do(ctx, m, h)
	})
	switch {
	case err == nil && o.outcome != nil:
		change.End(o.outcome(change.Mark()))
	case err == nil:
		change.End(nil, nil)
	case masters.Refused(err) && len(o.names) > 0:
		change.Cancel()
		return err
	case masters.Refused(err), errors.Is(err, dfserr.ErrStaleVersion): // versions only grow: what comes too late once always does
		change.End(nil, nil) // a truncation may have done a part
	default:
		// It may be carried out at any time from now on, and we would not be told.
		c.masters.DropCache()
		change.End(nil, nil)
	}
	c.forget(o.attrs...)
	return err
}

// known returns attributes for the cache, unless the length is not known.
func known(a *dfsv1.Attr) *Attr {
	if a == nil || a.GetLengthIsBound() {
		return nil
	}
	out := attrOf(a)
	return &out
}

// changed returns what has become of inodes, as far as an answer tells. Of a file whose tail is
// open it does not tell the length.
func changed(inodes []dfs.InodeID, told []*dfsv1.Attr) []*Attr {
	out := make([]*Attr, len(inodes))
	for _, a := range told {
		if i := slices.Index(inodes, dfs.InodeID(a.GetInode())); i >= 0 && !a.GetTailOpen() {
			out[i] = known(a)
		}
	}
	return out
}

// changeOwn is change for an inode whose attributes the answer tells.
func (t Inodes) changeOwn(ctx context.Context, who Caller, inode dfs.InodeID, do func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (*dfsv1.AttrReply, error)) (Attr, error) {
	var reply *dfsv1.AttrReply
	own := ownChange{attrs: []dfs.InodeID{inode}, outcome: func(metacache.Mark) ([]dfs.InodeID, []*Attr) {
		return nil, []*Attr{known(reply.GetAttr())}
	}}
	return t.changeAs(ctx, who, own, &reply, do)
}

// changeAs makes a mutation on behalf of who that is answered with attributes, by way of reply.
func (t Inodes) changeAs(ctx context.Context, who Caller, own ownChange, reply **dfsv1.AttrReply, do func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (*dfsv1.AttrReply, error)) (Attr, error) {
	err := t.c.mutateOwn(ctx, own, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		h.Caller = callerMessage(who)
		*reply, err = do(ctx, m, h)
		return err
	})
	if err != nil {
		return Attr{}, err
	}
	return attrOf((*reply).GetAttr()), nil
}

// record tells the master about the file, which changes nothing of its length, and is answered with
// its attributes.
func (f *file) record(ctx context.Context, do func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (*dfsv1.AttrReply, error)) error {
	return f.c.Inodes().record(ctx, *f.c.cfg.Caller, f.inode, do)
}

func (t Inodes) record(ctx context.Context, who Caller, inode dfs.InodeID, do func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (*dfsv1.AttrReply, error)) error {
	var reply *dfsv1.AttrReply
	own := ownChange{
		attrs: []dfs.InodeID{inode}, keepsLength: true,
		outcome: func(metacache.Mark) ([]dfs.InodeID, []*Attr) { return nil, []*Attr{known(reply.GetAttr())} },
	}
	_, err := t.changeAs(ctx, who, own, &reply, do)
	return err
}

// target adds to attrs what a name stands for, if that is known.
func (t Inodes) target(attrs []dfs.InodeID, name metacache.Name) (list []dfs.InodeID, inode dfs.InodeID, ok bool) {
	if t.c.tree == nil {
		return attrs, 0, false
	}
	inode, ok = t.c.tree.Target(name)
	if inode != 0 {
		attrs = append(attrs, inode)
	}
	return attrs, inode, ok
}

// openLeased opens a file for reading under the lease on its attributes; nil when the master has to
// be asked.
func (t Inodes) openLeased(who Caller, inode dfs.InodeID, read bool) (*File, Attr) {
	c := t.c
	if c.tree == nil || c.masters.Handles.Full() {
		return nil, Attr{}
	}
	who = c.CountsAs(who)
	if a, ok := c.tree.Attr(inode); !ok || !opensLeased(who, &a, read) {
		return nil, Attr{}
	}
	handle := randomID()
	c.masters.Handles.OpenedUntold(inode, handle)
	// Again, now that the handle is listed: who takes the lease away after this tells the master of
	// it.
	a, ok := c.tree.Attr(inode)
	if !ok || !opensLeased(who, &a, read) {
		c.masters.Handles.Release(c.ctx, inode, handle, false)
		return nil, Attr{}
	}
	f := c.newHandle(fmt.Sprintf("inode %d", inode), os.O_RDONLY, &dfsv1.Attr{
		Inode: uint64(inode), Mode: modeRegular, ChunkSize: a.ChunkSize, Inline: a.Inline, Chunks: a.Chunks, Length: a.Size,
	}, handle, false)
	return f, a
}

// opensLeased reports whether a file with these attributes may be opened without the master, which
// keeps no file that has no name only because it is read.
func opensLeased(who Caller, a *Attr, read bool) bool {
	return a.Mode.IsRegular() && a.Nlink > 0 && !a.tailOpen && !a.SizeIsBound && (!read || who.UID == 0 || permits(who, a, 0o4))
}
