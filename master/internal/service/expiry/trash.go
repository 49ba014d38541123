package expiry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/trash"
	dfsv1 "dfs/proto/dfs/v1"
)

// An expired file goes where package trashcan would put it for the rule's user, and likewise only
// into a private directory. If that fails, the file stays.

// maxSuffixes bounds the names that are tried for one directory of the trash.
const maxSuffixes = 100

// errNoTrash ends a pass, because no file at all can go into the trash.
var errNoTrash = errors.New("cannot use the trash")

// entry is what a name leads to. id is 0 if the name does not exist.
type entry struct {
	id       dfs.InodeID
	inode    namespace.Inode
	hasQuota bool
}

func (e *entry) isPrivate(uid uint32) bool {
	return e.inode.IsDir() && e.inode.UID == uid && e.inode.Mode&0o777 == 0o700
}

// movesToTrash returns the renames that move files of one directory into the trash.
func (p *pass) movesToTrash(ctx context.Context, files []file) (moves []*dfsv1.BatchChange, _ error) {
	dir, err := p.current(ctx, p.rule)
	if err != nil {
		return nil, fmt.Errorf("%w %q: %w", errNoTrash, trash.Root(string(p.rule.GetHome())), err)
	}
	for name := range strings.FieldsFuncSeq(p.top+"/"+files[0].dirPath, func(r rune) bool { return r == '/' }) {
		if dir, err = p.privateSubdir(ctx, dir, name); err != nil {
			return nil, fmt.Errorf("create a directory in the trash: %w", err)
		}
	}
	for i, f := range files {
		name := f.name
		if taken, err := p.lookUp(dir, name); err != nil {
			return nil, err
		} else if taken.id != 0 {
			name = trash.Suffixed(name, p.Now().UnixMilli()+int64(i))
		}
		moves = append(moves, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Rename{Rename: &dfsv1.RenameRequest{
			OldParent: inodeRef(f.parent), OldName: []byte(f.name), NewParent: inodeRef(dir), NewName: []byte(name), NoReplace: true,
		}}})
	}
	return moves, nil
}

// current returns Current in the trash of a rule's user, and creates the missing directories. A
// confined caller gets no home directory in that way.
func (j *job) current(ctx context.Context, rule *dfsv1.ExpiryRecord) (dfs.InodeID, error) {
	uid, confined := rule.GetCaller().GetUid(), len(rule.GetCaller().GetWithin()) > 0
	dir, path := dfs.RootInode, ""
	for depth, name := range []string{trash.Homes[1:], string(rule.GetHome()), trash.Dir, trash.Current} {
		path += "/" + name
		e, err := j.lookUp(dir, name)
		if err == nil && e.id == 0 && (depth > 1 || !confined) {
			perm := uint32(0o700)
			if depth == 0 {
				perm = 0o755 // all users need it
			}
			e, err = j.mkdir(ctx, rule, dir, name, perm)
		}
		switch {
		case err != nil:
			return 0, dfserr.Errorf(err, "create %q", path)
		case !e.inode.IsDir():
			return 0, dfserr.Errorf(dfserr.ErrNotDir, "%q is missing, or is a file or a symbolic link", path)
		case depth == 2 && e.inode.UID != uid && e.inode.UID != 0, depth == 3 && !e.isPrivate(uid):
			return 0, dfserr.Errorf(dfserr.ErrPermission, "%q must belong to user %d and have mode 700", path, uid)
		}
		dir = e.id
	}
	return dir, nil
}

// privateSubdir returns a private directory in dir. It has the given name, unless something else is
// there.
func (p *pass) privateSubdir(ctx context.Context, dir dfs.InodeID, name string) (dfs.InodeID, error) {
	for attempt := range maxSuffixes {
		candidate := name
		if attempt > 0 { // the rule's time, so that all batches choose the same directory
			candidate = trash.Suffixed(name, p.rule.GetSetNs()/1e6+int64(attempt))
		}
		e, err := p.lookUp(dir, candidate)
		if err == nil && e.id == 0 {
			if e, err = p.mkdir(ctx, p.rule, dir, candidate, 0o700); err == nil {
				p.created = append(p.created, &dfsv1.RemoveRequest{
					Header: headerOf(p.rule), Parent: inodeRef(dir), Name: []byte(candidate), What: dfsv1.RemoveRequest_DIRECTORY,
				})
				p.mark(ctx, e, name)
			}
		}
		if err != nil || e.isPrivate(p.rule.GetCaller().GetUid()) && !e.hasQuota {
			return e.id, err
		}
	}
	return 0, dfserr.Errorf(dfserr.ErrPermission, "there is no private directory for %q", name)
}

// mark records the name for which a new directory stands. Only a plain creation may exceed a limit
// on names, so this is a command of its own. Its failure must not keep files from expiring: readers
// allow for unmarked directories.
func (p *pass) mark(ctx context.Context, dir entry, name string) {
	if dir.isPrivate(p.rule.GetCaller().GetUid()) { // the user may have removed it already
		_ = p.cfg.Leader.SetXattr(ctx, &dfsv1.SetXattrRequest{
			Header: headerOf(p.rule), Ref: inodeRef(dir.id), Name: []byte(trash.Mark), Value: []byte(name), Create: true,
		})
	}
}

// removeCreated removes the directories that were created for files which have stayed. A failure,
// such as that the user has put something there, only leaves them to the trash's own expiry.
func (p *pass) removeCreated(ctx context.Context) {
	for _, remove := range slices.Backward(p.created) {
		if p.cfg.Leader.Remove(ctx, remove) != nil {
			return
		}
	}
}

func (j *job) mkdir(ctx context.Context, rule *dfsv1.ExpiryRecord, dir dfs.InodeID, name string, perm uint32) (entry, error) {
	create := &dfsv1.CreateRequest{Header: headerOf(rule), Parent: inodeRef(dir), Name: []byte(name), Mode: namespace.TypeDir | perm, Exclusive: true}
	if err := j.cfg.Leader.Create(ctx, create); err != nil {
		return entry{}, err
	}
	return j.lookUp(dir, name)
}

// lookUp follows no symbolic link.
func (j *job) lookUp(dir dfs.InodeID, name string) (e entry, _ error) {
	v, err := j.View()
	if err != nil {
		return e, err
	}
	defer v.Close()
	d, ok, err := v.Dentry(dir, []byte(name))
	if !ok {
		return e, err
	}
	e.id = d.Inode
	if e.inode, err = v.GetInode(e.id); err != nil || !e.inode.IsDir() {
		return e, err
	}
	_, sums, err := v.Summary(permission.Root(), namespace.Ref{Inode: e.id})
	e.hasQuota = sums.GetQuota().GetLimits() != nil
	return e, err
}
