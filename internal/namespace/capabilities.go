package namespace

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

// The capabilities that this package checks, numbered as in linux/capability.h.
const (
	capChown         = 0
	capDACOverride   = 1
	capDACReadSearch = 2
	capFowner        = 3
	capFsetid        = 4
	capImmutable     = 9
	capSysAdmin      = 21
	capMknod         = 27
	capSetfcap       = 31
)

// OverrideModes is the capability set that overrides modes and ACLs, and nothing else.
const OverrideModes = 1 << capDACOverride

func (c *Caller) has(capability int) bool {
	return c.Capabilities != nil && c.Capabilities.Set&(1<<capability) != 0
}

// capable reports whether the caller is root, or has the capability and it applies to the inode.
func (c *Caller) capable(capability int, n *Inode) bool {
	return c.IsRoot() || c.has(capability) && among(c.Capabilities.Users, n.UID) && among(c.Capabilities.Groups, n.GID)
}

// mayAsRoot reports whether the caller is root, or has the capability over root's inodes. Creating
// anything that confers privileges on other machines requires this.
func (c *Caller) mayAsRoot(capability int) bool {
	return c.IsRoot() || c.has(capability) && among(c.Capabilities.Users, 0)
}

// mayAssignGroup reports whether the caller has the privilege to assign the inode to a group, or to
// set setgid for that group.
func (c *Caller) mayAssignGroup(capability int, n *Inode, gid uint32) bool {
	return c.IsRoot() || c.capable(capability, n) && among(c.Capabilities.Given, gid)
}

// mayAssignOwner reports whether the caller may make another user the owner of the inode.
func (c *Caller) mayAssignOwner(n *Inode, uid uint32) bool {
	return c.IsRoot() || c.capable(capChown, n) && among(c.Capabilities.Users, uid)
}

// overrides reports whether a capability grants the caller permissions that the inode's mode
// denies.
func (c *Caller) overrides(n *Inode, want Access) bool {
	switch {
	case want&Exec != 0 && !n.IsDir() && n.Mode&0o111 == 0:
		return false
	case c.capable(capDACOverride, n):
		return true
	}
	return want&Write == 0 && (n.IsDir() || want&Exec == 0) && c.capable(capDACReadSearch, n)
}

// maySetCapabilities reports whether the caller may set file capabilities on a program. Version 3
// of the attribute applies only in the user namespaces whose root is the user that it names, so it
// needs only a capability that covers that user.
func (c *Caller) maySetCapabilities(n *Inode, value []byte) bool {
	if c.mayAsRoot(capSetfcap) {
		return true
	}
	const version3, rootAt = 3, 20
	if len(value) != rootAt+4 || value[3] != version3 {
		return false
	}
	return c.capable(capSetfcap, n) && among(c.Capabilities.Users, binary.LittleEndian.Uint32(value[rootAt:]))
}
