package transfer

import (
	"context"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/copymode"
	"dfs/internal/permission"
)

// This file chooses the modes of copies. At no moment is a copy more readable than its source.

// unknownGroup stands for the group of a copy if that cannot be found out.
const unknownGroup = math.MaxUint32

// readByOthers is the permission to read for all but the owner.
const readByOthers fs.FileMode = 0o044

func (i SourceInfo) access() copymode.Access {
	return copymode.Access{Mode: i.Mode, UID: uint32(i.UID), GID: uint32(i.GID), ACL: i.acl}
}

// hasReaders reports whether the source's permissions say who may read its data. Those of a pipe or
// a device do not.
func (i SourceInfo) hasReaders() bool { return i.Mode.IsRegular() || i.Mode.IsDir() || i.redirected }

// limit returns mode without the permissions that would expose the source. It calls copied for the
// copy's group and ACL only if they matter.
func (i SourceInfo) limit(mode fs.FileMode, copied func() copymode.Access) fs.FileMode {
	if !i.hasReaders() {
		return mode
	}
	src := i.access()
	to := copymode.Access{GID: src.GID}
	if src.DependsOnGroup() {
		to = copied()
	}
	to.Mode = mode
	return src.Limit(to)
}

// modeOf returns the permission, setuid, setgid and sticky bits that a copy keeps at most.
func (k Preserved) modeOf(info SourceInfo) fs.FileMode {
	mode := cli.BitsMode(cli.ModeBits(info.Mode))
	if k.Basic && !info.Mode.IsDir() {
		mode &^= fs.ModeSetuid | fs.ModeSetgid
	}
	return mode
}

// ModeFor returns the bits of a source's mode that the existing dst may have, with its present
// owner, group and ACL.
func (j *Job) ModeFor(src SourceInfo, dst DestEntry) fs.FileMode {
	mode, has := j.Keep.modeOf(src), dst.Info()
	if has.UID != src.UID && !src.Mode.IsDir() {
		mode &^= fs.ModeSetuid
	}
	if has.GID != src.GID && !src.Mode.IsDir() {
		mode &^= fs.ModeSetgid
	}
	return src.limit(mode, dst.access)
}

// inPlaceOf returns perm for a file that replaces old. A private file stays private.
func inPlaceOf(old, perm fs.FileMode) fs.FileMode {
	if old.IsRegular() && old&readByOthers == 0 {
		return perm &^ 0o077
	}
	return perm
}

// filePerm returns the mode for a new file in the cluster. It warns once if only the owner gets
// what the source's group, or the readers of a replaced file, have had.
func (j *Job) filePerm(ctx context.Context, src Source, target shell.Operand) fs.FileMode {
	info, perm := src.Info(), j.sh.NewPerm(0o666)
	if j.Keep.Mode {
		perm = info.Mode.Perm()
	} else if target.Exists() {
		perm = inPlaceOf(target.Info.Mode, perm)
	}
	limited := info.limit(perm, newInCluster(ctx, j.sh, target))
	wasShared := info.Mode&readByOthers != 0 || target.Exists() && target.Info.Mode&readByOthers != 0
	if wasShared && limited != perm && limited&readByOthers == 0 && !j.Keep.Owner {
		j.lockedOut.Do(func() {
			j.sh.Notify("%s: warning: `%s' is only for its owner, because its group or others could not read the source; "+
				"further copies may be too, so run dfs chmod to share them", j.sh.As, target.Shown)
		})
	}
	return limited
}

// newInCluster predicts the group and the ACL of a new inode at target.
func newInCluster(ctx context.Context, sh *shell.Shell, target shell.Operand) func() copymode.Access {
	return func() copymode.Access {
		dir := target.In
		if dir == nil {
			dir = &shell.Operand{Path: shell.ParentOf(target.Path)}
			if sh.Fill(ctx, dir, true) != nil || !dir.Exists() {
				return copymode.Access{GID: unknownGroup}
			}
		}
		return copymode.NewIn(copymode.Access{Mode: dir.Info.Mode, GID: dir.Info.GID}, dir.Info.DefaultACL, sh.FS.IDs.GID)
	}
}

// newAccess predicts the group and the ACL of a new inode with the entry's name.
func (e localEntry) newAccess() copymode.Access {
	info, err := os.Stat(e.parentPath())
	if err != nil {
		return copymode.Access{GID: unknownGroup}
	}
	return copymode.NewIn(localSource{info: info}.Info().access(), e.inheritedACL(), uint32(os.Getegid()))
}

// newPerm returns what the default ACL of the entry's directory, or else the umask, leaves of all.
func (e localEntry) newPerm(all fs.FileMode) fs.FileMode {
	if acl := e.inheritedACL(); acl != "" {
		return all & fs.FileMode(acl.Mode())
	}
	return all &^ e.disks.sh.Env.Umask
}

// inheritedACL returns the default ACL of the entry's directory.
func (e localEntry) inheritedACL() permission.ACL {
	if e.dir != nil {
		return e.dir.defaultACL()
	}
	return localACL(e.parentPath(), permission.DefaultACLName)
}

func (e localEntry) parentPath() string { return filepath.Dir(e.pinnedPath()) + "/." }

// access returns the group and the ACL of an existing entry.
func (e localEntry) access() copymode.Access {
	info, err := e.lstat()
	if err != nil {
		return copymode.Access{GID: unknownGroup}
	}
	return localSource{info: info, acl: localACL(e.pinnedPath(), permission.AccessACLName)}.Info().access()
}

// localACL returns an ACL of a local file, or "" if it has none.
func localACL(path, name string) permission.ACL {
	n, err := unix.Getxattr(path, name, nil)
	if err != nil {
		return ""
	}
	value := make([]byte, n)
	n, _ = unix.Getxattr(path, name, value) // it fails only if the ACL has just changed
	return permission.ACL(value[:max(n, 0)])
}

// Cover keeps the items of the directory src from users who can enter the existing dir, but not
// src. A copy that keeps modes closes dir to them, leaves it writable for its owner, and returns
// true. Otherwise only their owner can use the copies of the items.
func (j *Job) Cover(ctx context.Context, src Source, dir DestEntry, items []Source) (closed bool) {
	info, mode := src.Info(), dir.Info().Mode
	if searchable := mode &^ 0o066; info.limit(searchable, dir.access) == searchable { // Uncovers, without needless lookups
		return false
	}
	if j.Keep.Mode && dir.Chmod(ctx, info.limit(mode, dir.access)|0o700) == nil {
		return true
	}
	for i, item := range items {
		items[i] = denying(item, 0o077)
	}
	return false
}

// KeepClosed returns the source for the attributes of a directory that has entries of its own, such
// as a private home. Those must not become more readable. narrowed says that this changes anything.
func (j *Job) KeepClosed(src Source, dir DestEntry) (_ Source, narrowed bool) {
	from, has := src.Info().access(), dir.access()
	next := has
	if next.Mode = from.Mode; j.Keep.Owner {
		next.GID, next.ACL = from.GID, from.ACL
	}
	denied := next.Mode &^ has.Limit(next)
	return denying(src, denied), denied != 0
}

// denying returns a source whose copy lacks some permissions.
func denying(src Source, denied fs.FileMode) Source {
	switch s := src.(type) {
	case localSource:
		s.denied |= denied
		return s
	case remoteSource:
		s.denied |= denied
		return s
	}
	return src
}
