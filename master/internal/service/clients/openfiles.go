package clients

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/state/locks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A file does not know its name, so a page reads the directories of its files, each only once.

const (
	// A page examines at most filesPerPage files. It ends early once it has pageBytes, or has read
	// searchedNames names. That also bounds the search of one directory.
	filesPerPage  = 4096
	pageBytes     = 256 * dfs.KiB
	searchedNames = 1 << 20
)

// ListOpenFiles returns a page of the files that are open or locked.
func (s *Service) ListOpenFiles(ctx context.Context, r *dfsv1.ListOpenFilesRequest) (*dfsv1.ListOpenFilesReply, error) {
	v, err := s.read(ctx, r.GetCaller())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	top, n, err := v.Resolve(fsm.CallerOf(r.GetCaller()), fsm.RefOf(r.GetRef()))
	if err != nil {
		return nil, err
	}
	p := page{Service: s, View: v, reply: &dfsv1.ListOpenFilesReply{}, wanted: map[dfs.InodeID]map[dfs.InodeID]bool{}, paths: map[dfs.InodeID][]byte{}}
	if !n.IsDir() {
		return p.reply, p.add([]place{{inode: top, named: true}})
	}
	used, err := s.usedInodes(v, dfs.InodeID(r.GetAfter()))
	if err != nil {
		return nil, err
	}
	if len(used) == filesPerPage {
		p.reply.Next = uint64(used[len(used)-1])
	}
	places, err := p.locate(used, top)
	if err != nil {
		return nil, err
	}
	return p.reply, p.add(places)
}

// usedInodes returns the next inodes that are open or locked. A session that has not reached this
// leader yet has locks, but no handles.
func (s *Service) usedInodes(v *fsm.View, after dfs.InodeID) ([]dfs.InodeID, error) {
	used, locked := s.sessions.OpenInodes(after, filesPerPage), 0
	err := v.Records().ScanIDs([]byte{schema.KindLocks, '/'}, uint64(after), func(id uint64, _ any) bool {
		used, locked = append(used, dfs.InodeID(id)), locked+1
		return locked < filesPerPage
	})
	slices.Sort(used)
	used = slices.Compact(used)
	return used[:min(len(used), filesPerPage)], err
}

// A place is a file that belongs in the list.
type place struct {
	inode dfs.InodeID
	dir   dfs.InodeID // has a name of it; 0 if it needs none
	named bool
}

// A page builds one reply.
type page struct {
	*Service
	*fsm.View
	reply *dfsv1.ListOpenFilesReply

	wanted   map[dfs.InodeID]map[dfs.InodeID]bool // the files in each directory that has not been read
	paths    map[dfs.InodeID][]byte               // of the files in the other directories
	searched int                                  // names
}

// locate returns the places of those inodes that are below a directory.
func (p *page) locate(inodes []dfs.InodeID, top dfs.InodeID) (places []place, err error) {
	for _, id := range inodes {
		n, exists, err := p.Inode(id)
		if err != nil {
			return nil, err
		}
		if !exists {
			continue
		}
		dir, err := p.dirBelow(id, &n, top)
		if err != nil {
			return nil, err
		}
		if dir != 0 {
			if p.wanted[dir] == nil {
				p.wanted[dir] = map[dfs.InodeID]bool{}
			}
			p.wanted[dir][id] = true
		}
		if dir != 0 || top == dfs.RootInode {
			places = append(places, place{inode: id, dir: dir, named: dir != 0})
		}
	}
	return places, nil
}

// dirBelow returns a directory at or below top that has a name of an inode, or 0.
func (p *page) dirBelow(id dfs.InodeID, n *namespace.Inode, top dfs.InodeID) (dfs.InodeID, error) {
	if n.Nlink == 0 {
		return 0, nil
	}
	dirs, known := p.Records().DirsWithNames(id, n, dfs.LinkMax)
	if !known {
		return 0, cmp.Or(p.Records().Err(), dfserr.Errorf(dfserr.ErrBusy, "the master is still counting the names of files, as it does after a restore"))
	}
	for _, dir := range dirs {
		if below, err := p.IsBelow(dir, top); err != nil || below {
			return dir, err
		}
	}
	return 0, nil
}

// add lists files in ascending order, until the page is full.
func (p *page) add(places []place) error {
	if len(places) == 0 {
		return nil
	}
	handles, size := p.sessions.HandlesBetween(places[0].inode, places[len(places)-1].inode), 0
	for _, at := range places {
		if size >= pageBytes || p.searched >= searchedNames {
			p.reply.Next = uint64(at.inode - 1)
			return nil
		}
		if err := p.search(at.dir); err != nil {
			return err
		}
		f := &dfsv1.ListOpenFilesReply_File{Inode: uint64(at.inode), Path: p.paths[at.inode], Unlinked: !at.named, Handles: handles[at.inode]}
		slices.SortFunc(f.Handles, func(a, b *dfsv1.ListOpenFilesReply_Handles) int { return cmp.Compare(a.GetSession(), b.GetSession()) })
		if err := p.addLocks(f); err != nil {
			return err
		}
		if k, ok := p.sessions.KeptOrphan(at.inode); ok {
			n, _, err := p.Inode(at.inode)
			if err != nil {
				return err
			}
			f.Kept = &dfsv1.ListOpenFilesReply_Kept{Machine: k.Machine, WaitedMs: time.Since(k.Since).Milliseconds(), Length: n.Length}
		}
		if len(f.GetHandles())+len(f.GetLocks())+len(f.GetWaiters()) > 0 || f.GetKept() != nil {
			p.reply.Files, size = append(p.reply.Files, f), size+proto.Size(f)
		}
	}
	return nil
}

// search finds the paths of the wanted files in a directory, unless it has done so before.
func (p *page) search(dir dfs.InodeID) error {
	wanted := p.wanted[dir]
	if wanted == nil {
		return nil
	}
	delete(p.wanted, dir)
	path, err := p.DirPath(dir)
	if err != nil {
		return err
	}
	prefix, limit := append(bytes.TrimSuffix(path, []byte("/")), '/'), p.searched+searchedNames
	err = p.Dentries(dir, nil, func(name []byte, d namespace.Dentry) bool {
		if wanted[d.Inode] {
			delete(wanted, d.Inode)
			p.paths[d.Inode] = slices.Concat(prefix, name)
		}
		p.searched++
		return len(wanted) > 0 && p.searched < limit
	})
	for id := range wanted {
		p.paths[id] = prefix
	}
	return err
}

func (p *page) addLocks(f *dfsv1.ListOpenFilesReply_File) error {
	id := dfs.InodeID(f.GetInode())
	held, _, err := p.Locks(id)
	for _, kind := range []locks.Kind{locks.Flock, locks.Posix} {
		for _, l := range held.Of(kind) {
			f.Locks = append(f.Locks, lockMessage(kind, l, 0))
		}
	}
	for _, w := range p.queues.Waiting(id) {
		f.Waiters = append(f.Waiters, lockMessage(w.Kind, w.Want, time.Since(w.Arrived)))
	}
	return err
}

func lockMessage(kind locks.Kind, l locks.Lock, waited time.Duration) *dfsv1.ListOpenFilesReply_Lock {
	return &dfsv1.ListOpenFilesReply_Lock{
		Session: uint64(l.Owner.Session), Pid: l.PID, Posix: kind == locks.Posix, Exclusive: l.Mode == locks.Exclusive,
		First: l.First, Last: l.Last, WaitedMs: waited.Milliseconds(),
	}
}
