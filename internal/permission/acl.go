package permission

import (
	"cmp"
	"encoding/binary"
	"slices"

	"dfs/internal/dfserr"
)

// The extended attributes through which POSIX ACLs are read and set, as in acl(5) and Linux. The
// ACLs themselves are stored in the inode, so that a permission check reads nothing else.
const (
	AccessACLName  = "system.posix_acl_access"
	DefaultACLName = "system.posix_acl_default"
)

// IsACLName reports whether name is AccessACLName or DefaultACLName.
func IsACLName(name string) bool { return name == AccessACLName || name == DefaultACLName }

// MaxACLEntries is the maximum number of entries in one ACL, as in HDFS.
const MaxACLEntries = 32

// ACL is the value of an ACL attribute: a version followed by eight bytes for each entry. The empty
// string means no ACL.
type ACL string

const (
	aclVersion = 2
	aclHeader  = 4
	aclEntry   = 8
	noID       = 1<<32 - 1 // the ID of entries that name no user or group
)

// ACLTag is the kind of an ACL entry. Entries are sorted by tag.
type ACLTag uint16

// The tags, with the values of linux/posix_acl.h.
const (
	ACLOwner      ACLTag = 0x01
	ACLUser       ACLTag = 0x02
	ACLOwnerGroup ACLTag = 0x04
	ACLGroup      ACLTag = 0x08
	ACLMask       ACLTag = 0x10 // the upper bound on what ACLUser, ACLOwnerGroup and ACLGroup grant
	ACLOther      ACLTag = 0x20
)

// ACLEntry grants permissions to one user, group or class of users.
type ACLEntry struct {
	Tag  ACLTag
	ID   uint32 // the user or group, for ACLUser and ACLGroup
	Perm Access
}

// Named reports whether the entry applies to the user or group given by its ID.
func (e ACLEntry) Named() bool { return e.Tag == ACLUser || e.Tag == ACLGroup }

// NewACL builds an ACL from entries in any order; no entries give the empty ACL. An ACL needs one
// entry each for the owner, the owning group and others, and a mask if it has named entries.
// Errors: ErrInvalid; ErrTooBig.
func NewACL(entries []ACLEntry) (ACL, error) {
	if len(entries) == 0 {
		return "", nil
	}
	if len(entries) > MaxACLEntries {
		return "", dfserr.Errorf(dfserr.ErrTooBig, "ACL has %d entries, the limit is %d", len(entries), MaxACLEntries)
	}
	entries = slices.Clone(entries)
	for i := range entries {
		if !entries[i].Named() {
			entries[i].ID = noID
		}
	}
	order := func(a, b ACLEntry) int { return cmp.Or(cmp.Compare(a.Tag, b.Tag), cmp.Compare(a.ID, b.ID)) }
	slices.SortFunc(entries, order)
	var has ACLTag
	for i, e := range entries {
		switch {
		case e.Tag == 0 || e.Tag > ACLOther || e.Tag&(e.Tag-1) != 0 || e.Perm > Read|Write|Exec || e.Named() && e.ID == noID:
			return "", dfserr.Errorf(dfserr.ErrInvalid, "ACL has the invalid entry %+v", e)
		case i > 0 && order(entries[i-1], e) == 0:
			return "", dfserr.Errorf(dfserr.ErrInvalid, "ACL has two entries for the same user or group")
		}
		has |= e.Tag
	}
	const needed = ACLOwner | ACLOwnerGroup | ACLOther
	if has&needed != needed || has&(ACLUser|ACLGroup) != 0 && has&ACLMask == 0 {
		return "",
			dfserr.Errorf(dfserr.ErrInvalid, "an ACL needs entries for user, group and other, and a mask if it has named users or groups")
	}
	return encodeACL(entries), nil
}

func encodeACL(entries []ACLEntry) ACL {
	le := binary.LittleEndian
	b := le.AppendUint32(make([]byte, 0, aclHeader+aclEntry*len(entries)), aclVersion)
	for _, e := range entries {
		b = le.AppendUint32(le.AppendUint16(le.AppendUint16(b, uint16(e.Tag)), uint16(e.Perm)), e.ID)
	}
	return ACL(b)
}

// ParseACL validates the value of an ACL attribute. It returns the same errors as NewACL.
func ParseACL(value []byte) (ACL, error) {
	if len(value) > 0 && (len(value)%aclEntry != aclHeader || binary.LittleEndian.Uint32(value) != aclVersion) {
		return "", dfserr.Errorf(dfserr.ErrInvalid, "value of %d bytes is not an ACL", len(value))
	}
	return NewACL(ACL(value).Entries())
}

func (a ACL) len() int { return len(a) / aclEntry }

func (a ACL) entry(i int) ACLEntry {
	b, le := []byte(a[aclHeader+aclEntry*i:][:aclEntry]), binary.LittleEndian
	return ACLEntry{Tag: ACLTag(le.Uint16(b)), Perm: Access(le.Uint16(b[2:])), ID: le.Uint32(b[4:])}
}

// Entries returns the ACL's entries in their stored order.
func (a ACL) Entries() (entries []ACLEntry) {
	for i := range a.len() {
		entries = append(entries, a.entry(i))
	}
	return entries
}

// Extended reports whether the ACL has a mask, and so says more than permission bits can.
func (a ACL) Extended() bool { return a.len() > 3 }

// Mode returns the permission bits that correspond to the ACL. The group bits come from the mask if
// there is one, else from the owning group. Either way that is the second to last entry.
func (a ACL) Mode() uint32 {
	n := a.len()
	return uint32(a.entry(0).Perm<<6 | a.entry(n-2).Perm<<3 | a.entry(n-1).Perm)
}

// WithMode returns the ACL with the entries for the owner, the mask and others that permission
// bits give. The empty ACL stays empty.
func (a ACL) WithMode(mode uint32) ACL {
	e := a.Entries()
	if len(e) == 0 {
		return ""
	}
	e[0].Perm, e[len(e)-2].Perm, e[len(e)-1].Perm = Access(mode>>6&7), Access(mode>>3&7), Access(mode&7)
	return encodeACL(e)
}

// grants reports whether the file's ACL grants the permissions to a caller other than the owner.
func (f File) grants(c *Caller, want Access) bool {
	mask, inGroup := Access(f.Mode>>3), false
	for i := range f.ACL.len() {
		switch e := f.ACL.entry(i); {
		case e.Tag == ACLUser && e.ID == c.UID:
			return e.Perm&mask&want == want
		case e.Tag == ACLOwnerGroup && c.InGroup(f.GID), e.Tag == ACLGroup && c.InGroup(e.ID):
			if inGroup = true; e.Perm&mask&want == want {
				return true
			}
		}
	}
	return !inGroup && Access(f.Mode)&want == want
}
