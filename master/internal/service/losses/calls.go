package losses

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// A file does not know its name, so a listing reads the directories that have listed files. The
// cursor is a position in one of them, so that all pages together read each directory once.

// A page ends when its costs reach pageBudget. A listed name also costs the length of its path, so
// the budget bounds both the work and the reply's size in bytes.
const (
	pageBudget = 1 << 20
	dirCost    = 64 // for each directory that has listed files
	nameCost   = 4  // for each name that is read
	lossCost   = 64 // for each that is listed
)

// A scope is the file or directory that a request names, with a copy of Service.listed.
type scope struct {
	*fsm.View
	top    dfs.InodeID
	isDir  bool
	listed map[dfs.InodeID][]dfs.InodeID
}

// withScope calls fn with the scope of a request.
func (s *Service) withScope(ctx context.Context, c *dfsv1.Caller, ref *dfsv1.Ref, fn func(scope) error) error {
	v, err := s.term.Read(ctx, 0)
	if err != nil {
		return err
	}
	defer v.Close()
	id, n, err := v.Resolve(fsm.CallerOf(c), fsm.RefOf(ref))
	if err != nil {
		return err
	}
	in := scope{View: v, top: id, isDir: n.IsDir()}
	err = s.withFiles(func(dfs.Index) {
		if in.isDir {
			in.listed = maps.Clone(s.listed)
		} else if dirs, ok := s.listed[id]; ok {
			in.listed = map[dfs.InodeID][]dfs.InodeID{id: dirs}
		}
	})
	if err != nil {
		return err
	}
	for _, dirs := range in.listed {
		if dirs == nil {
			return dfserr.Errorf(dfserr.ErrBusy, "the master is still counting the names of files, as it does after a restore")
		}
	}
	return fn(in)
}

// dirs returns the directories that have listed files, from an inode on and in ascending order.
// They need not be below the top.
func (in scope) dirs(from dfs.InodeID) (list []dfs.InodeID) {
	for _, dirs := range in.listed {
		for _, dir := range dirs {
			if dir >= from {
				list = append(list, dir)
			}
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// ClearLosses acknowledges the losses of a file, or of those below a directory.
func (s *Service) ClearLosses(ctx context.Context, r *dfsv1.ClearLossesRequest) (*dfsv1.ClearLossesReply, error) {
	var ids []dfs.InodeID
	var upTo dfs.Index
	err := s.withScope(ctx, r.GetCaller(), r.GetRef(), func(in scope) (err error) {
		below := map[dfs.InodeID]bool{}
		for _, dir := range in.dirs(0) {
			if below[dir], err = in.IsBelow(dir, in.top); err != nil {
				return err
			}
		}
		for id, dirs := range in.listed {
			if id == in.top || slices.ContainsFunc(dirs, func(dir dfs.InodeID) bool { return below[dir] }) {
				ids = append(ids, id)
			}
		}
		upTo = in.Index()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &dfsv1.ClearLossesReply{Files: int64(len(ids))}, s.forget(ctx, ids, upTo, true)
}

// ListLosses returns a page of the names of the listed files.
func (s *Service) ListLosses(ctx context.Context, r *dfsv1.ListLossesRequest) (*dfsv1.ListLossesReply, error) {
	reply := &dfsv1.ListLossesReply{}
	return reply, s.withScope(ctx, r.GetCaller(), r.GetRef(), func(in scope) error {
		p := page{scope: in, reply: reply}
		if in.isDir {
			return p.addDirs(r.GetAfter())
		}
		return p.add(in.top, nil, nil)
	})
}

// A page builds one reply.
type page struct {
	scope
	reply *dfsv1.ListLossesReply
	cost  int
}

func (p *page) addDirs(after *dfsv1.LossCursor) error {
	for _, dir := range p.dirs(dfs.InodeID(after.GetDir())) {
		if uint64(dir) != after.GetDir() {
			after = &dfsv1.LossCursor{Dir: uint64(dir)}
		}
		if p.cost += dirCost; p.cost >= pageBudget {
			p.reply.Next = after
			return nil
		}
		if err := p.addDir(dir, after.GetName()); err != nil || p.reply.Next != nil {
			return err
		}
	}
	return nil
}

// addDir adds a directory's listed files that follow a name, if it is below the top.
func (p *page) addDir(dir dfs.InodeID, after []byte) error {
	if below, err := p.IsBelow(dir, p.top); err != nil || !below {
		return err
	}
	path, err := p.DirPath(dir)
	if err != nil {
		return err
	}
	prefix := append(bytes.TrimSuffix(path, []byte("/")), '/')
	var addErr error
	err = p.Dentries(dir, after, func(name []byte, d namespace.Dentry) bool {
		addErr = p.add(d.Inode, prefix, name)
		if p.cost += nameCost; p.cost >= pageBudget {
			p.reply.Next = &dfsv1.LossCursor{Dir: uint64(dir), Name: bytes.Clone(name)}
		}
		return addErr == nil && p.reply.Next == nil
	})
	return cmp.Or(err, addErr)
}

// add adds a name of a file, if that is listed.
func (p *page) add(id dfs.InodeID, prefix, name []byte) error {
	if p.listed[id] == nil {
		return nil
	}
	loss, err := p.LossOf(id)
	if loss == nil { // the loss is newer than the view
		return err
	}
	p.cost += lossCost + len(prefix) + len(name)
	p.reply.Losses = append(p.reply.Losses, &dfsv1.ListLossesReply_Loss{
		Path: slices.Concat(prefix, name), Inode: uint64(id), TimeNs: loss.GetTimeNs(),
		OldLength: loss.GetOldLength(), Length: loss.GetLength(), Inside: loss.GetInside(),
	})
	return err
}
