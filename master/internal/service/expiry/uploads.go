package expiry

import (
	"context"
	"regexp"
	"strconv"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// S3's multipart uploads are directories (docs/format/s3.md). The leader removes an upload that two
// searches in a row have found idle and unchanged, so even a wrong clock that nothing reveals ends
// none that is in use.

const (
	uploadLifetime = 7 * 24 * time.Hour
	maxAbandoned   = 100_000 // that one search remembers
)

// uploadName matches the id of an upload. One that has ended begins with a dot.
var uploadName = regexp.MustCompile(`^\.?[0-9a-f]{32}-[0-9]{1,5}$`)

// Remover is what RunUploads needs besides its term. Its methods are like those of Leader.
type Remover interface {
	SafeMode() bool
	Remove(context.Context, *dfsv1.RemoveRequest) error
	EndSession(context.Context)
}

// upload is one version of an idle upload.
type upload struct {
	parent   dfs.InodeID
	name     string
	version  dfs.Index
	uid, gid uint32
}

// RunUploads removes abandoned uploads until ctx ends.
func (s *Service) RunUploads(ctx context.Context) {
	var idle map[upload]bool
	for async.Sleep(ctx, s.cfg.SearchEvery) == nil {
		var err error
		if idle, err = s.searchUploads(ctx, idle); err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot search for abandoned uploads; trying again later", "error", err)
		}
	}
}

// searchUploads reads the names of all directories, at the pace of a rule's scan. It removes the
// idle uploads that are in before, and returns the others.
func (s *Service) searchUploads(ctx context.Context, before map[upload]bool) (map[upload]bool, error) {
	defer s.cfg.Remover.EndSession(ctx)
	idle := map[upload]bool{}
	for after := dfs.InodeID(0); ; {
		began := time.Now()
		found, next, err := s.idleUploads(after)
		if err == nil {
			err = async.Sleep(ctx, restFor(began))
		}
		if err != nil {
			return nil, err
		}
		for _, u := range found {
			if before[u] && !s.cfg.Remover.SafeMode() {
				s.removeUpload(ctx, u)
			} else if len(idle) < maxAbandoned {
				idle[u] = true
			}
		}
		if after = next; after == 0 {
			return idle, nil
		}
	}
}

// removeUpload acts as the upload's user, so it removes nothing that this user could not.
func (s *Service) removeUpload(ctx context.Context, u upload) {
	if err := s.cfg.Remover.Remove(ctx, &dfsv1.RemoveRequest{
		Header: &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Uid: u.uid, Gid: u.gid}},
		Parent: inodeRef(u.parent), Name: []byte(u.name), What: dfsv1.RemoveRequest_TREE,
	}); err != nil && !hasChanged(err) && ctx.Err() == nil {
		s.Log.Warn("cannot remove an abandoned upload", "directory", uint64(u.parent), "upload", u.name, "error", err)
	}
}

// idleUploads examines a page of directories. next is 0 after the last page.
func (s *Service) idleUploads(after dfs.InodeID) (found []upload, next dfs.InodeID, _ error) {
	v, err := s.View()
	if err != nil {
		return nil, 0, err
	}
	defer v.Close()
	v.BypassCache()
	names, next, err := v.DirsByPrefix(dfs.UploadsPrefix, after, pageEntries)
	for dir, name := range names {
		if err == nil {
			found, err = s.appendIdle(found, v, dir, name)
		}
	}
	return found, next, err
}

// appendIdle adds the uploads in dir that are due. It takes only what has the
// names, the owner and the mode that a gateway gives.
func (s *Service) appendIdle(found []upload, v *fsm.View, dir dfs.InodeID, dirName string) ([]upload, error) {
	if m, err := v.MirrorAbove(dir); m.Protected() || err != nil {
		return found, err
	}
	parent, err := v.GetInode(dir)
	if err != nil || dirName != dfs.UploadsPrefix+"-"+strconv.FormatUint(uint64(parent.UID), 10) {
		return found, err
	}
	var inner error
	err = v.Dentries(dir, nil, func(name []byte, d namespace.Dentry) bool {
		if d.Type != namespace.TypeDir || !uploadName.Match(name) {
			return true
		}
		e, due := entry{id: d.Inode}, false
		if e.inode, inner = v.GetInode(d.Inode); inner == nil && e.isPrivate(parent.UID) && e.inode.Subdirs == 0 {
			due, inner = s.isDue(v, e, string(name))
		}
		if due {
			found = append(found, upload{dir, string(name), e.inode.Version, e.inode.UID, e.inode.GID})
		}
		return inner == nil && len(found) < maxAbandoned
	})
	if err == nil {
		err = inner
	}
	return found, err
}
