// Package permission decides whether a caller may read, write or search a file, from the file's
// owner, mode and ACL, and the caller's groups and capabilities. The rules are those of Linux.
// Package namespace applies them to each step of an operation, on the masters and in clients. The
// package has no state.
package permission

import "slices"

// Access is a set of requested permissions.
type Access uint32

// The permissions, with the values of access(2).
const (
	Exec  Access = 1 // search, for a directory
	Write Access = 2
	Read  Access = 4
)

// Caller is the identity on whose behalf an operation runs.
type Caller struct {
	UID, GID     uint32
	Groups       []uint32      // supplementary
	Capabilities *Capabilities // nil if it has none
	// Within is the path of the directory that the caller is confined to, even as root
	// (namespace.Limit), or "".
	Within string
}

// Root is the caller that passes permission checks.
func Root() Caller { return Caller{} }

// IsRoot reports whether the caller passes permission checks.
func (c Caller) IsRoot() bool { return c.UID == 0 }

// InGroup reports whether gid is the caller's group or one of its supplementary groups.
func (c Caller) InGroup(gid uint32) bool {
	if c.GID == gid {
		return true
	}
	return slices.Contains(c.Groups, gid)
}

// File is the part of an inode on which permissions depend.
type File struct {
	UID, GID uint32
	Mode     uint32 // as in stat(2)
	IsDir    bool
	ACL      ACL
}

// Allows reports whether the caller has all the wanted permissions on the file.
func (f File) Allows(c Caller, want Access) bool {
	if c.IsRoot() {
		return want&Exec == 0 || f.IsDir || f.Mode&0o111 != 0
	}
	bits := f.Mode
	switch {
	case c.UID == f.UID:
		bits >>= 6
	case f.ACL != "" && bits&0o070 != 0: // Linux ignores the ACL if the mask is empty
		return f.grants(&c, want) || c.overrides(f, want)
	case c.InGroup(f.GID):
		bits >>= 3
	}
	return Access(bits)&want == want || c.overrides(f, want)
}
