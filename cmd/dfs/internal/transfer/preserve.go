package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// This file copies attributes. If the destination refuses one, the copy still gets its bytes and
// the other attributes, and the command fails.

// Preserved selects the source attributes that a copy preserves.
type Preserved struct {
	Times, Owner, Mode bool
	Xattrs             bool // extended attributes other than ACLs
	ACL                bool // it requires mode
	// Basic narrows times and mode to what sync keeps without -p. The access time does not matter,
	// and a file loses its setuid and setgid bits, because its owner changes.
	Basic bool
}

// notKeptError says that a copy has its contents, but lacks an attribute.
type notKeptError struct{ error }

func (e notKeptError) Unwrap() error { return e.error }

// IsNotKept reports whether err says that a copy has its contents, but lacks an attribute.
func IsNotKept(err error) bool {
	_, ok := errors.AsType[notKeptError](err)
	return ok
}

// notKept returns the error for an attribute that dst has not got, or nil if err is nil. A failure
// of the cluster, or a full quota, says nothing about the attribute.
func notKept(dst, what string, err error) error {
	switch {
	case err == nil:
		return nil
	case Fatal(err), errors.Is(err, dfserr.ErrQuota):
		return cli.WithPath(dst, err)
	}
	return &cli.OperandError{Path: dst, Text: fmt.Sprintf("cannot %s: %s", what, cli.Describe(err)), Err: notKeptError{err}}
}

// preserveOwner gives a copy that has the attributes has the owner and the group of src. If that is
// refused, it may still get the group.
func preserveOwner(dst string, src, has SourceInfo, chown func(uid, gid int) error) error {
	err := chown(src.UID, src.GID)
	if err != nil && has.UID != src.UID && has.GID != src.GID {
		_ = chown(-1, src.GID) // the first error covers it
	}
	return notKept(dst, fmt.Sprintf("preserve the owner %d:%d", src.UID, src.GID), err)
}

// lacksOwner reports whether a copy needs preserveOwner.
func (k Preserved) lacksOwner(src, has SourceInfo) bool {
	return k.Owner && src.UID >= 0 && (has.UID != src.UID || has.GID != src.GID)
}

// matchACL gives a copy that keeps its group and mode the source's ACL, or none, if it could not
// have that mode otherwise. The caller must set the mode afterwards.
func (j *Job) matchACL(ctx context.Context, src SourceInfo, dst DestEntry) error {
	from := src.access()
	if !j.Keep.Owner || !j.Keep.Mode || j.Keep.ACL || !src.hasReaders() || !from.DependsOnGroup() {
		return nil
	}
	const name = permission.AccessACLName
	to := dst.access()
	if to.Mode = from.Mode; to.GID != from.GID || !from.Exposes(to) {
		return nil
	}
	if from.ACL == "" {
		return XattrError(dst, "remove", name, dst.RemoveXattr(ctx, name))
	}
	return XattrError(dst, "preserve", name, dst.SetXattr(ctx, name, []byte(from.ACLWith(from.Mode|0o700))))
}

// worst returns the first error that is not merely about an attribute, or else the first one.
func worst(errs ...error) error {
	for _, err := range errs {
		if err != nil && !IsNotKept(err) {
			return err
		}
	}
	return cmp.Or(errs...)
}

// preserveLocal copies the attributes that the options select from src to a local entry. chmod sets
// the entry's mode; it is nil for a symbolic link, which has none.
func (j *Job) preserveLocal(ctx context.Context, src Source, at localEntry, chmod func(fs.FileMode) error) error {
	if j.Keep == (Preserved{}) {
		return nil
	}
	info, dst := src.Info(), localDest{at: at, job: j}
	var ownerErr, xattrErr, modeErr, err error
	if dst.info, err = at.lstat(); err != nil {
		return err
	}
	if j.Keep.lacksOwner(info, dst.Info()) {
		ownerErr = preserveOwner(at.shown, info, dst.Info(), at.chown)
		if dst.info, err = at.lstat(); err != nil {
			return err
		}
	}
	if j.Keep.Xattrs { // after the owner, because a change of owner drops file capabilities
		xattrErr = j.copyXattrs(ctx, src, dst)
	}
	aclErr := j.matchACL(ctx, info, dst)
	timesErr := notKept(at.shown, "preserve the times", at.excuse(at.setTimes(info.atime, info.Mtime)))
	if chmod != nil { // last, because the mode may lock this user out of a directory
		modeErr = notKept(at.shown, "preserve the permissions", at.setMode(j.ModeFor(info, dst), chmod))
	}
	return worst(ownerErr, xattrErr, aclErr, timesErr, modeErr)
}

// preserveAttributes copies the attributes that the options select from src to the path at, which
// is target or will be renamed to it.
func (j *Job) preserveAttributes(ctx context.Context, src Source, target shell.Operand, at string) error {
	// A context pins directories by path, so the target's would misdirect calls to another cluster.
	pinned, info := j.sh.PinnedContext(ctx, target), src.Info()
	if done, err := j.commitAttributes(pinned, info, at); done || err != nil {
		return cli.WithPath(target.Shown, err)
	}
	isLink := info.Mode&fs.ModeSymlink != 0
	var accessErr, timesErr error
	if j.Keep.Owner || !isLink && (j.Keep.Mode || j.Keep.Xattrs) {
		if accessErr = j.preserveAccess(ctx, src, target, at); accessErr != nil && !IsNotKept(accessErr) {
			return accessErr
		}
	}
	if chtimes := j.sh.FS.Chtimes; j.Keep.Times {
		if isLink {
			chtimes = j.sh.FS.Lchtimes
		}
		timesErr = cli.WithPath(target.Shown, chtimes(pinned, at, info.atime, info.Mtime))
	}
	return worst(accessErr, timesErr)
}

// preserveAccess is the part of preserveAttributes for the owner, the extended attributes and the
// mode. Each step can change what the next one finds.
func (j *Job) preserveAccess(ctx context.Context, src Source, target shell.Operand, at string) error {
	pinned, info := j.sh.PinnedContext(ctx, target), src.Info()
	target.Path, target.Info = at, new(shell.FileInfo)
	dst := j.ClusterDest(target)
	refresh := func() (err error) {
		*target.Info, err = j.sh.FS.Lstat(pinned, at)
		return cli.WithPath(target.Shown, err)
	}
	if err := refresh(); err != nil {
		return err
	}
	// Whether the copy may have the source's mode depends on its owner, group and ACL.
	conditional := j.Keep.Mode && (info.access().DependsOnGroup() || j.Keep.modeOf(info)&(fs.ModeSetuid|fs.ModeSetgid) != 0)
	var ownerErr, xattrErr, modeErr error
	if j.Keep.lacksOwner(info, dst.Info()) {
		ownerErr = preserveOwner(target.Shown, info, dst.Info(), func(uid, gid int) error { return j.sh.FS.Chown(pinned, at, uid, gid) })
		if conditional {
			if err := refresh(); err != nil {
				return err
			}
		}
	}
	copiesXattrs := j.Keep.Xattrs || j.Keep.ACL
	if copiesXattrs { // after the owner, because a change of owner drops file capabilities
		xattrErr = j.copyXattrs(ctx, src, dst)
	}
	aclErr := j.matchACL(ctx, info, dst)
	if conditional && target.Info.ACL != info.acl {
		if err := refresh(); err != nil {
			return err
		}
	}
	mode := j.ModeFor(info, dst)
	if j.Keep.Mode && info.Mode&fs.ModeSymlink == 0 && (copiesXattrs || cli.ModeBits(mode) != cli.ModeBits(target.Info.Mode)) {
		modeErr = cli.WithPath(target.Shown, j.sh.FS.Chmod(pinned, at, mode))
	}
	return worst(ownerErr, xattrErr, aclErr, modeErr)
}
