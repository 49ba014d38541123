package permission

import (
	"encoding/binary"
	"slices"
)

// Capabilities are a process's privileges beyond its user and groups, as in capabilities(7). They
// apply only to inodes of users that the process's machine may act for anyway
// (docs/design/security.md).
type Capabilities struct {
	Set    uint64  // bit set, numbered as in linux/capability.h
	Users  []Range // the capabilities apply to an inode if its owner is in Users
	Groups []Range // and its group is in Groups
	Given  []Range // groups that the process may assign to an inode, or set setgid for
}

// Range is an inclusive range of ids.
type Range struct{ First, Last uint32 }

func among(list []Range, id uint32) bool {
	return slices.ContainsFunc(list, func(r Range) bool { return r.First <= id && id <= r.Last })
}

// The capabilities that dfs checks, numbered as in linux/capability.h.
const (
	CapChown         = 0
	CapDACOverride   = 1
	CapDACReadSearch = 2
	CapFowner        = 3
	CapFsetid        = 4
	CapImmutable     = 9
	CapSysAdmin      = 21
	CapMknod         = 27
	CapSetfcap       = 31
)

// OverrideModes is the capability set that overrides modes and ACLs, and nothing else.
const OverrideModes = 1 << CapDACOverride

func (c *Caller) has(capability int) bool {
	return c.Capabilities != nil && c.Capabilities.Set&(1<<capability) != 0
}

// Capable reports whether the caller is root, or has the capability and it applies to the inode.
func (c *Caller) Capable(capability int, f File) bool {
	return c.IsRoot() || c.has(capability) && among(c.Capabilities.Users, f.UID) && among(c.Capabilities.Groups, f.GID)
}

// MayAsRoot reports whether the caller is root, or has the capability over root's inodes. Creating
// anything that confers privileges on other machines requires this.
func (c *Caller) MayAsRoot(capability int) bool {
	return c.IsRoot() || c.has(capability) && among(c.Capabilities.Users, 0)
}

// MayAssignGroup reports whether the caller has the privilege to assign the inode to a group, or to
// set setgid for that group.
func (c *Caller) MayAssignGroup(capability int, f File, gid uint32) bool {
	return c.IsRoot() || c.Capable(capability, f) && among(c.Capabilities.Given, gid)
}

// MayAssignOwner reports whether the caller may make another user the owner of the inode.
func (c *Caller) MayAssignOwner(f File, uid uint32) bool {
	return c.IsRoot() || c.Capable(CapChown, f) && among(c.Capabilities.Users, uid)
}

// overrides reports whether a capability grants the caller permissions that the inode's mode
// denies.
func (c *Caller) overrides(f File, want Access) bool {
	switch {
	case want&Exec != 0 && !f.IsDir && f.Mode&0o111 == 0:
		return false
	case c.Capable(CapDACOverride, f):
		return true
	}
	return want&Write == 0 && (f.IsDir || want&Exec == 0) && c.Capable(CapDACReadSearch, f)
}

// MaySetCapabilities reports whether the caller may set file capabilities on a program. Version 3
// of the attribute applies only in the user namespaces whose root is the user that it names, so it
// needs only a capability that covers that user.
func (c *Caller) MaySetCapabilities(f File, value []byte) bool {
	if c.MayAsRoot(CapSetfcap) {
		return true
	}
	const version3, rootAt = 3, 20
	if len(value) != rootAt+4 || value[3] != version3 {
		return false
	}
	return c.Capable(CapSetfcap, f) && among(c.Capabilities.Users, binary.LittleEndian.Uint32(value[rootAt:]))
}
