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

func ownerNotKept(dst string, src SourceInfo, err error) error {
	return notKept(dst, fmt.Sprintf("preserve the owner %d:%d", src.UID, src.GID), err)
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
	if has := dst.Info(); j.Keep.Owner && (has.UID != info.UID || has.GID != info.GID) {
		ownerErr = ownerNotKept(at.shown, info, at.chown(info.UID, info.GID))
		if dst.info, err = at.lstat(); err != nil {
			return err
		}
	}
	if j.Keep.Xattrs { // after the owner, because a change of owner drops file capabilities
		xattrErr = j.copyXattrs(ctx, src, dst)
	}
	timesErr := notKept(at.shown, "preserve the times", at.excuse(at.setTimes(info.atime, info.Mtime)))
	if chmod != nil { // last, because the mode may lock this user out of a directory
		modeErr = notKept(at.shown, "preserve the permissions", at.setMode(j.ModeFor(info, dst), chmod))
	}
	return worst(ownerErr, xattrErr, timesErr, modeErr)
}

// preserveAttributes copies the attributes that the options select from src to the path at, which
// is target or will be renamed to it.
func (j *Job) preserveAttributes(ctx context.Context, src Source, target shell.Operand, at string) error {
	// A context pins directories by path, so the target's would misdirect calls to another cluster.
	unpinned := ctx
	ctx, info := j.sh.PinnedContext(ctx, target), src.Info()
	if done, err := j.commitAttributes(ctx, info, at); done || err != nil {
		return cli.WithPath(target.Shown, err)
	}
	isLink, mode := info.Mode&fs.ModeSymlink != 0, j.Keep.modeOf(info)
	// Whether the copy may have that mode depends on its owner and group.
	conditional := j.Keep.Mode && (info.access().DependsOnGroup() || mode&(fs.ModeSetuid|fs.ModeSetgid) != 0)
	var ownerErr, xattrErr, modeErr, timesErr error
	if j.Keep.Owner || j.Keep.Xattrs || j.Keep.ACL || conditional {
		now, err := j.sh.FS.Lstat(ctx, at)
		if err != nil {
			return cli.WithPath(target.Shown, err)
		}
		if j.Keep.Owner && info.UID >= 0 && (int(now.UID) != info.UID || int(now.GID) != info.GID) {
			if ownerErr = ownerNotKept(target.Shown, info, j.sh.FS.Chown(ctx, at, info.UID, info.GID)); ownerErr == nil {
				now.UID, now.GID = uint32(info.UID), uint32(info.GID)
			}
		}
		target.Path, target.Info = at, &now
		dst := j.ClusterDest(target)
		if j.Keep.Xattrs || j.Keep.ACL { // after the owner, because a change of owner drops file capabilities
			xattrErr = j.copyXattrs(unpinned, src, dst)
		}
		if j.Keep.ACL && conditional && now.ACL != info.acl {
			if now, err = j.sh.FS.Lstat(ctx, at); err != nil {
				return cli.WithPath(target.Shown, err)
			}
		}
		mode = j.ModeFor(info, dst)
	}
	mayDiffer := conditional || info.Mode.IsDir() || j.Keep.Basic || j.Keep.Xattrs || j.Keep.ACL // sync also updates existing files
	if j.Keep.Mode && !isLink && (mayDiffer || info.Mode&(fs.ModeSticky|j.sh.At.Umask) != 0) {
		modeErr = cli.WithPath(target.Shown, j.sh.FS.Chmod(ctx, at, mode))
	}
	if chtimes := j.sh.FS.Chtimes; j.Keep.Times {
		if isLink {
			chtimes = j.sh.FS.Lchtimes
		}
		timesErr = cli.WithPath(target.Shown, chtimes(ctx, at, info.atime, info.Mtime))
	}
	return worst(ownerErr, xattrErr, modeErr, timesErr)
}
