package snapshots

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	"dfs/master/internal/service/snapdir"
	"dfs/master/internal/state/listing"
	dfsv1 "dfs/proto/dfs/v1"
)

// The calls that read. A .snapshot exists only where the live tree has no such name, so each call
// tries the live tree first, and a path that does not lead into a snapshot costs nothing extra.

// readRequest is a request that names what it reads.
type readRequest interface {
	GetCaller() *dfsv1.Caller
	GetRef() *dfsv1.Ref
}

// reading holds the two ways to answer a request.
type reading[R any] struct {
	hidden   bool // the client does not know .snapshot
	minIndex uint64
	// live answers from the live tree, for the given reference in place of the request's.
	live func(ref *dfsv1.Ref) (R, error)
	// past answers for an inode outside the live tree. Its view is closed when it returns.
	past func(found *snapdir.Found) (R, error)
}

func read[R any](ctx context.Context, s *Service, r readRequest, how reading[R]) (reply R, err error) {
	ref := r.GetRef()
	if ref.GetSnapshot() == 0 {
		if reply, err = how.live(ref); how.hidden || !errors.Is(err, dfserr.ErrNotExist) || !s.enters(r.GetCaller(), ref) {
			return reply, err
		}
	}
	v, err := s.Read(ctx, how.minIndex)
	if err != nil {
		return reply, err
	}
	found, err := snapdir.Resolve(v, r.GetCaller(), ref)
	if err == nil && found.Snapshot != 0 {
		defer v.Close()
		return how.past(&found)
	}
	if v.Close(); err != nil {
		return reply, err
	}
	return how.live(&dfsv1.Ref{Inode: uint64(found.Inode)}) // a symbolic link or ".." has led back out
}

// enters reports whether a reference leads into a .snapshot.
func (s *Service) enters(c *dfsv1.Caller, ref *dfsv1.Ref) bool {
	v, err := s.View()
	if err != nil {
		return false
	}
	defer v.Close()
	return snapdir.Enters(v, c, ref)
}

// with runs a handler of package meta on a request whose reference is replaced for that time. The
// audit log reads the request afterwards.
func with[Q, R any](ctx context.Context, r *Q, field **dfsv1.Ref, handle func(context.Context, *Q) (R, error)) func(*dfsv1.Ref) (R, error) {
	return func(ref *dfsv1.Ref) (R, error) {
		given := *field
		*field = ref
		defer func() { *field = given }()
		return handle(ctx, r)
	}
}

// GetAttr returns an inode's attributes.
func (s *Service) GetAttr(ctx context.Context, r *dfsv1.GetAttrRequest) (*dfsv1.AttrReply, error) {
	if r.GetSnapshots() && string(r.GetRef().GetPath()) == dfs.SnapshotDir {
		r.Lease = false // a snapshot makes the name appear without a recall
	}
	reply, err := read(ctx, s, r, reading[*dfsv1.AttrReply]{
		hidden: !r.GetSnapshots(), minIndex: r.GetMinIndex(), live: with(ctx, r, &r.Ref, s.meta.GetAttr),
		past: func(found *snapdir.Found) (_ *dfsv1.AttrReply, err error) {
			var settings *dfsv1.DirectorySettings
			if r.GetRecorded() && !found.IsList() {
				found.Node, err = found.View.Recorded(fsm.CallerOf(r.GetCaller()), found.Inode)
				if err == nil && found.Node.IsDir() {
					settings, err = found.View.LastSettings(found.Inode)
				}
			}
			return &dfsv1.AttrReply{Attr: found.Attr(), Settings: settings, Index: uint64(found.View.Index())}, err
		},
	})
	switch {
	case err != nil || reply.GetAttr().GetSnapshot() == 0:
		return reply, err
	case r.GetBoundOk():
		return reply, s.completeOrBound(ctx, reply.GetAttr())
	}
	return reply, s.complete(ctx, reply.GetAttr())
}

// ReadDir returns a page of a directory.
func (s *Service) ReadDir(ctx context.Context, r *dfsv1.ReadDirRequest) (*dfsv1.ReadDirReply, error) {
	var page listing.Page
	reply, err := read(ctx, s, r, reading[*dfsv1.ReadDirReply]{
		hidden: !r.GetSnapshots(), minIndex: r.GetMinIndex(), live: with(ctx, r, &r.Ref, s.meta.ReadDir),
		past: func(dir *snapdir.Found) (_ *dfsv1.ReadDirReply, err error) {
			limit := int(min(r.GetLimit(), maxPage))
			if dir.IsList() {
				page, err = listPage(dir, r, limit)
			} else if page, err = listing.ReadDir(dir.View.Records(), fsm.CallerOf(snapdir.Inside(r.GetCaller())), fsm.RefOf(refTo(dir)), r.GetAfter(), limit, r.GetNamesOnly()); err == nil {
				page.Entries.Snapshot = slices.Repeat([]uint64{uint64(dir.Snapshot)}, len(page.Entries.GetInode()))
			}
			var values [][]byte
			switch {
			case err != nil || len(r.GetXattr()) == 0:
			case dir.IsList(): // its entries are in different snapshots
				values = make([][]byte, 1+len(page.Entries.GetInode()))
			default:
				values, err = listing.PageXattrs(dir.View.Records(), fsm.CallerOf(snapdir.Inside(r.GetCaller())), &page, r.GetXattr())
			}
			return &dfsv1.ReadDirReply{
				XattrValues: values, Entries: page.Entries, End: page.End, Index: uint64(dir.View.Index()), Dir: dir.Attr(),
				Parent: uint64(dir.Parent.Inode), ParentSnapshot: uint64(dir.Parent.Snapshot), Total: page.Total,
			}, err
		},
	})
	if err != nil {
		return nil, err
	}
	return reply, s.completeEntries(ctx, dfs.Index(reply.GetDir().GetSnapshot()), &page)
}

// maxPage is the most entries in a page of a directory.
const maxPage = 4096

// refTo returns a reference to an inode in its own view.
func refTo(found *snapdir.Found) *dfsv1.Ref { return &dfsv1.Ref{Inode: uint64(found.Inode)} }

// listPage returns a page of a .snapshot.
func listPage(list *snapdir.Found, r *dfsv1.ReadDirRequest, limit int) (listing.Page, error) {
	caller := fsm.CallerOf(r.GetCaller())
	if err := namespace.Check(caller, list.Inode, &list.Node, permission.Read); err != nil {
		return listing.Page{}, err
	}
	namesOnly := r.GetNamesOnly() || namespace.Check(caller, list.Inode, &list.Node, permission.Exec) != nil
	all, err := snapdir.Entries(list.View, caller, list.Inode)
	if err != nil {
		return listing.Page{}, err
	}
	all = slices.DeleteFunc(all, func(e snapdir.Entry) bool { return bytes.Compare(e.Name, r.GetAfter()) <= 0 })
	slices.SortFunc(all, func(a, b snapdir.Entry) int { return bytes.Compare(a.Name, b.Name) })
	const longest = 256 // entries; each may have two ACLs
	if limit == 0 || limit > longest {
		limit = longest
	}
	n := min(len(all), limit)
	out := &dfsv1.DirEntries{Inode: make([]uint64, n)}
	for i, e := range all[:n] {
		out.Names, out.NameBytes = append(out.Names, e.Name...), append(out.NameBytes, uint32(len(e.Name)))
		out.Snapshot = append(out.Snapshot, uint64(e.Index))
		attr := &dfsv1.Attr{Inode: uint64(list.Inode), Mode: namespace.TypeDir}
		if !namesOnly {
			if attr, err = attrIn(list.View, e.Index, list.Inode); err != nil {
				return listing.Page{}, err
			}
		}
		listing.SetEntry(out, i, attr)
	}
	return listing.Page{Entries: out, End: n == len(all)}, nil
}

// GetXattr returns an extended attribute.
func (s *Service) GetXattr(ctx context.Context, r *dfsv1.GetXattrRequest) (*dfsv1.GetXattrReply, error) {
	return read(ctx, s, r, reading[*dfsv1.GetXattrReply]{
		minIndex: r.GetMinIndex(), live: with(ctx, r, &r.Ref, s.meta.GetXattr),
		past: func(found *snapdir.Found) (*dfsv1.GetXattrReply, error) {
			reply := &dfsv1.GetXattrReply{Index: uint64(found.View.Index())}
			if !found.IsList() {
				var err error
				reply.Value, err = found.View.GetXattr(snapdir.Inside(r.GetCaller()), refTo(found), r.GetName())
				return reply, err
			}
			if reply.Value = []byte(found.Node.ACLNamed(string(r.GetName()))); len(reply.GetValue()) == 0 {
				return nil, dfserr.Errorf(dfserr.ErrNoAttr, "attribute %q", r.GetName())
			}
			return reply, nil
		},
	})
}

// ListXattr returns the names of an inode's extended attributes.
func (s *Service) ListXattr(ctx context.Context, r *dfsv1.ListXattrRequest) (*dfsv1.ListXattrReply, error) {
	return read(ctx, s, r, reading[*dfsv1.ListXattrReply]{
		minIndex: r.GetMinIndex(), live: with(ctx, r, &r.Ref, s.meta.ListXattr),
		past: func(found *snapdir.Found) (reply *dfsv1.ListXattrReply, err error) {
			reply = &dfsv1.ListXattrReply{Index: uint64(found.View.Index())}
			if !found.IsList() {
				reply.Names, err = found.View.ListXattr(snapdir.Inside(r.GetCaller()), refTo(found))
			} else if found.Node.ACL != "" {
				reply.Names = [][]byte{[]byte(permission.AccessACLName)}
			}
			return reply, err
		},
	})
}

// Summary returns the totals of a tree. Snapshots do not keep the sums, so there the client walks.
func (s *Service) Summary(ctx context.Context, r *dfsv1.SummaryRequest) (*dfsv1.SummaryReply, error) {
	return read(ctx, s, r, reading[*dfsv1.SummaryReply]{
		live: with(ctx, r, &r.Ref, s.meta.Summary),
		past: func(found *snapdir.Found) (*dfsv1.SummaryReply, error) { return &dfsv1.SummaryReply{}, checkDir(found) },
	})
}

func checkDir(found *snapdir.Found) error {
	if !found.Node.IsDir() {
		return dfserr.Errorf(dfserr.ErrNotDir, "inode %d", found.Inode)
	}
	return nil
}

// StatFs runs the handler for the totals. No quota applies in a snapshot.
func (s *Service) StatFs(
	ctx context.Context, r *dfsv1.StatFsRequest, handle func(context.Context, *dfsv1.StatFsRequest) (*dfsv1.StatFsReply, error),
) (*dfsv1.StatFsReply, error) {
	live := with(ctx, r, &r.Ref, handle)
	reply, err := read(ctx, s, r, reading[*dfsv1.StatFsReply]{
		live: live, past: func(*snapdir.Found) (*dfsv1.StatFsReply, error) { return nil, nil },
	})
	if reply == nil && err == nil {
		return live(nil)
	}
	return reply, err
}

// watchPoll is how long a watch outside the live tree waits.
const watchPoll = 2 * time.Second

// Watch waits for a change of a directory. One in a snapshot has none, and the client lists a
// .snapshot again at intervals.
func (s *Service) Watch(ctx context.Context, r *dfsv1.WatchRequest) (*dfsv1.WatchReply, error) {
	wait := false
	reply, err := read(ctx, s, r, reading[*dfsv1.WatchReply]{
		minIndex: r.GetAfter(), live: with(ctx, r, &r.Ref, s.meta.Watch),
		past: func(found *snapdir.Found) (*dfsv1.WatchReply, error) {
			wait = true
			return &dfsv1.WatchReply{Changed: found.IsList()}, checkDir(found)
		},
	})
	if wait && err == nil {
		err = async.Sleep(ctx, watchPoll)
	}
	return reply, err
}
