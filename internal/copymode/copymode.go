// Package copymode decides which permissions a copy may have, so that nobody can read it who could
// not read its source. It leaves the owner's permissions alone, because whoever makes a copy has
// read the source. It is pure, and has no state.
package copymode

import (
	"io/fs"
	"slices"

	"dfs/internal/namespace"
	"dfs/internal/permission"
)

// Access is what decides who may use a file or directory.
type Access struct {
	Mode fs.FileMode // with the type
	UID  uint32      // only for ExposedByAppend
	GID  uint32
	ACL  permission.ACL // empty if there is none; Mode has its mask
}

// NewIn returns the group and the ACL of a new entry of dir, whose creator has the group gid.
func NewIn(dir Access, defaultACL permission.ACL, gid uint32) Access {
	made := Access{GID: gid}
	if dir.Mode&fs.ModeSetgid != 0 {
		made.GID = dir.GID
	}
	if defaultACL.Extended() {
		made.ACL = defaultACL
	}
	return made
}

// Limit returns the mode of a copy, without the permissions that would expose the source. If the
// copy's group, or the others, may read all that the mode lets them read, they keep their
// permission to write too.
func (src Access) Limit(copied Access) fs.FileMode {
	group, others := src.grantedTo(copied)
	limit := func(has, granted fs.FileMode) fs.FileMode {
		if has&src.reading()&^granted != 0 {
			return has & granted
		}
		return has
	}
	return copied.Mode&^0o077 | limit(copied.Mode>>3&7, group)<<3 | limit(copied.Mode&7, others)
}

// Exposes reports whether somebody could read a copy who cannot read the source.
func (src Access) Exposes(copied Access) bool { return src.Limit(copied) != copied.Mode }

// ExposedByAppend is Exposes for an existing file to which a user appends the source. Its owner may
// be a third user, who then counts as a member of its group.
func (src Access) ExposedByAppend(target Access, user uint32) bool {
	group, _ := src.grantedTo(target)
	return src.Exposes(target) || group&src.reading() == 0 && !slices.Contains([]uint32{0, user, src.UID}, target.UID)
}

// Uncovers reports whether somebody could reach the entries of dir who cannot reach those of the
// source, which is a directory too.
func (src Access) Uncovers(dir Access) bool {
	dir.Mode &^= 0o066
	return src.Exposes(dir)
}

// DependsOnGroup reports whether Limit needs the copy's group and ACL.
func (src Access) DependsOnGroup() bool {
	return src.ACL != "" || (src.Mode>>3^src.Mode)&src.reading() != 0
}

// ACLWith returns the ACL as it is after a chmod to mode.
func (src Access) ACLWith(mode fs.FileMode) permission.ACL {
	return (&namespace.Inode{Mode: uint32(mode.Perm()), ACL: src.ACL}).AccessACL()
}

// reading returns the permissions that reveal the source's contents.
func (src Access) reading() fs.FileMode {
	if src.Mode.IsDir() {
		return 0o5
	}
	return 0o4
}

// grantedTo returns what the source grants to all users whom the copy's bits for the group cover,
// and to all others.
func (src Access) grantedTo(copied Access) (group, others fs.FileMode) {
	mask, others := src.Mode>>3&7, src.Mode&7
	if src.GID == copied.GID && src.ACLWith(0) == copied.ACLWith(0) {
		return mask, others
	}
	group = mask
	for _, e := range src.ACL.Entries() {
		switch granted := fs.FileMode(e.Perm) & mask; e.Tag {
		case permission.ACLOwnerGroup:
			group &= granted
		case permission.ACLUser:
			group, others = group&granted, others&granted
		case permission.ACLGroup:
			others &= granted
		}
	}
	if src.GID != copied.GID || copied.namesOthers() { // anybody may be in either class
		return group & others, group & others
	}
	return group, others
}

// namesOthers reports whether the ACL grants something to a user, or to another group than GID.
func (src Access) namesOthers() bool {
	return slices.ContainsFunc(src.ACL.Entries(), func(e permission.ACLEntry) bool {
		return e.Named() && e.Perm != 0 && (e.Tag == permission.ACLUser || e.ID != src.GID)
	})
}
