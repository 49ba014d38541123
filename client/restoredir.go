package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"dfs/internal/copymode"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file creates the directories of a restore, with their settings, and prepares those that
// exist.

func (a *Attr) access() copymode.Access { return copymode.Access{Mode: a.Mode, GID: a.GID, ACL: a.ACL} }

// without returns the attributes without some permissions.
func (a *Attr) without(denied fs.FileMode) *Attr {
	if a.Mode&denied == 0 || a.Mode&fs.ModeSymlink != 0 {
		return a
	}
	less := *a
	less.Mode &^= denied
	less.ACL = a.access().ACLWith(less.Mode)
	return &less
}

// mkdir creates a directory with all attributes at once, so that it has them even if the restore is
// interrupted. Only the owner's permissions are wider, so that the owner can fill it.
func (r *restore) mkdir(ctx context.Context, from *Attr, at place, replace bool) (*Attr, error) {
	recorded, err := r.c.statRecorded(ctx, from)
	if err != nil {
		return nil, err
	}
	made, err := r.create(ctx, at, replace, &dfsv1.CreateRequest{Mode: namespace.TypeDir | 0o700})
	if err != nil {
		return nil, err
	}
	r.count(func(t *RestoreTotals) { t.Directories++ })
	if r.inPlace {
		r.restoreSettings(ctx, recorded.GetSettings(), made, at.path)
	}
	open := *from
	open.Mode |= 0o700
	if made, err = r.attributes(ctx, &open, made); err == nil && made.UID != from.UID {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.foreign = append(r.foreign, at)
	}
	return made, err
}

// limitedDir is a new directory whose quota is set at the end, because its files may exceed it.
type limitedDir struct {
	path   string
	ref    *dfsv1.Ref
	limits *dfsv1.QuotaLimits
}

// restoreSettings gives a new directory the settings of the one that it stands for. An expiry rule
// and schedules act in the name of whoever sets them, and delete data, so those are left to the
// user.
func (r *restore) restoreSettings(ctx context.Context, s *dfsv1.DirectorySettings, made *Attr, path string) {
	if p := s.GetPolicy(); p != nil {
		if err := orRefusal(ask(ctx, r.c, dfsv1.MasterClient.SetPolicy, &dfsv1.SetPolicyRequest{Caller: r.c.caller, Ref: made.ref(), Policy: p})); err != nil {
			r.notRestored(path, "its storage policy was not restored: "+whyNotSet(err))
		}
	}
	if s.GetExpires() {
		r.notRestored(path, "its expiry rule was not restored; set it again")
	}
	if s.GetTakesSnapshots() {
		r.notRestored(path, "its schedules of snapshots, or its owner's permission to take them, were not restored; set them again")
	}
	if s.GetLimits() != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.limited = append(r.limited, limitedDir{path, made.ref(), s.GetLimits()})
	}
}

func whyNotSet(err error) string {
	if errors.Is(err, ErrPermission) || errors.Is(err, dfserr.ErrNoAccess) {
		return "only an administrator can set it"
	}
	return err.Error()
}

// finishDirs sets the quotas, even after an interrupt. After a failure it also removes the empty
// directories that belong to the wrong user, so that the right one can restore them.
func (r *restore) finishDirs(ctx context.Context, failure error) {
	step := func(do func(ctx context.Context) error) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTime)
		defer cancel()
		return do(ctx)
	}
	for _, d := range r.limited {
		err := step(func(ctx context.Context) error {
			_, err := ask(ctx, r.c, dfsv1.MasterClient.SetQuota, &dfsv1.SetQuotaRequest{Caller: r.c.caller, Ref: d.ref, Limits: d.limits})
			return err
		})
		if err != nil {
			r.notRestored(d.path, fmt.Sprintf("its quota (%s) was not restored: %s", describeLimits(d.limits), whyNotSet(err)))
		}
	}
	if failure == nil && !r.failed {
		return
	}
	for _, at := range slices.Backward(r.foreign) {
		err := step(func(ctx context.Context) error {
			return r.c.removeName(ctx, at.dir, at.name, dfsv1.RemoveRequest_DIRECTORY)
		})
		if err == nil {
			r.count(func(t *RestoreTotals) { t.Directories, t.Incomplete = t.Directories-1, t.Incomplete-1 })
		} else if errors.Is(err, context.DeadlineExceeded) {
			return
		}
	}
}

func describeLimits(l *dfsv1.QuotaLimits) string {
	switch names, space := fmt.Sprint(l.GetNames(), " names"), fmt.Sprint(l.GetSpace(), " bytes"); {
	case l.Names == nil:
		return space
	case l.Space == nil:
		return names
	default:
		return names + " and " + space
	}
}

func (r *restore) notRestored(path, what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.o.NotRestored != nil {
		r.o.NotRestored(path, what)
	}
}

// replaces reports whether a live directory is not the one of the snapshot, but another.
func (r *restore) replaces(from, live *Attr) bool {
	return r.c.Inodes().LiveInode(from.Inode) != live.Inode
}

// checkOwner reports a directory that another user has created in the place of the snapshot's.
func (r *restore) checkOwner(from, live *Attr, path string) {
	if r.inPlace && from.UID != live.UID && r.replaces(from, live) {
		r.notRestored(path, fmt.Sprintf("its owner was not restored: the directory exists, and belongs to user %d instead of %d", live.UID, from.UID))
	}
}

// deniedBelow returns the permissions that the restored entries of a directory must not have,
// because it lets in users whom the snapshot's kept out. If it is the same directory, its owner has
// opened it on purpose.
func (r *restore) deniedBelow(from, live *Attr, path string) fs.FileMode {
	if !r.replaces(from, live) || !from.access().Uncovers(live.access()) {
		return 0
	}
	r.notRestored(path, "more users can enter the directory than in the snapshot, so its entries are restored only for their owners")
	return 0o077
}

// openToOwner lets the owner change a directory's entries, closes it to those whom the snapshot's
// kept out, and returns the result. If it fails and that matters, those changes fail and say why.
func (r *restore) openToOwner(ctx context.Context, from, live *Attr) *Attr {
	mode := from.access().Limit(live.access()) | 0o700
	if mode == live.Mode {
		return live
	}
	req := &dfsv1.SetAttrRequest{Ref: live.ref(), Mode: new(namespace.PermBits(mode))}
	if opened, err := changeInode(ctx, r.c, dfsv1.MasterClient.SetAttr, req, &req.Header); err == nil {
		return opened
	}
	return live
}
