package namespace

import (
	"encoding/binary"
	"slices"
)

// Capabilities are what a process may do beyond its user and groups, as capabilities(7) has it,
// over the inodes of some owners: those as whom its machine could ask anyway
// (docs/adr/0050-capabilities.md).
type Capabilities struct {
	Set    uint64  // bits by the numbers of linux/capability.h
	Users  []Range // they count over inodes whose owner is among these,
	Groups []Range // and whose group is among these
	Given  []Range // groups that an inode may be given, or work for with setgid
}

// Range is the ids from First to Last.
type Range struct{ First, Last uint32 }

func among(list []Range, id uint32) bool {
	return slices.ContainsFunc(list, func(r Range) bool { return r.First <= id && id <= r.Last })
}

// The capabilities that matter here, by their numbers.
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

func (c *Caller) has(capability int) bool {
	return c.Capabilities != nil && c.Capabilities.Set&(1<<capability) != 0
}

// capable reports whether the caller is root, or has a capability that counts over an inode.
func (c *Caller) capable(capability int, n *Inode) bool {
	return c.IsRoot() || c.has(capability) && among(c.Capabilities.Users, n.UID) && among(c.Capabilities.Groups, n.GID)
}

// mayAsRoot reports whether the caller is root, or has a capability that counts for as much as
// root's. It takes that to make what gives rights on other machines.
func (c *Caller) mayAsRoot(capability int) bool {
	return c.IsRoot() || c.has(capability) && among(c.Capabilities.Users, 0)
}

// mayAssignGroup reports whether the caller may have an inode belong to a group, or work for it with
// setgid.
func (c *Caller) mayAssignGroup(capability int, n *Inode, gid uint32) bool {
	return c.IsRoot() || c.capable(capability, n) && among(c.Capabilities.Given, gid)
}

// mayAssignOwner reports whether the caller may make somebody else the owner of an inode.
func (c *Caller) mayAssignOwner(n *Inode, uid uint32) bool {
	return c.IsRoot() || c.capable(capChown, n) && among(c.Capabilities.Users, uid)
}

// overrides reports whether a capability gives the caller permissions that the mode of an inode
// denies him.
func (c *Caller) overrides(n *Inode, want Access) bool {
	switch {
	case want&Exec != 0 && !n.IsDir() && n.Mode&0o111 == 0:
		return false
	case c.capable(capDACOverride, n):
		return true
	}
	return want&Write == 0 && (n.IsDir() || want&Exec == 0) && c.capable(capDACReadSearch, n)
}

// maySetCapabilities reports whether the caller may give a program capabilities. Those that count
// in user namespaces of one user alone (version 3 of the attribute, with the user who is root
// there) are as good as his.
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
