package namespace

import (
	"cmp"
	"encoding/binary"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// POSIX ACLs, as acl(5) and Linux have them. They are read and set as two extended attributes, and
// kept in the inode, so that a decision reads nothing else.
const (
	AccessACLName  = "system.posix_acl_access"
	DefaultACLName = "system.posix_acl_default"
)

// MaxACLEntries is how many entries one ACL may have, as in HDFS.
const MaxACLEntries = 32

// ACL is the value of one of those attributes: a version, and eight bytes for each entry. The empty
// string is none.
type ACL string

const (
	aclVersion = 2
	aclHeader  = 4
	aclEntry   = 8
	noID       = 1<<32 - 1 // of entries that name nobody
)

// ACLTag says whom an entry is for. Entries stand in the order of their tags.
type ACLTag uint16

// The tags, with the values of linux/posix_acl.h.
const (
	ACLOwner      ACLTag = 0x01
	ACLUser       ACLTag = 0x02
	ACLOwnerGroup ACLTag = 0x04
	ACLGroup      ACLTag = 0x08
	ACLMask       ACLTag = 0x10 // the most that ACLUser, ACLOwnerGroup and ACLGroup give
	ACLOther      ACLTag = 0x20
)

// ACLEntry gives somebody permissions.
type ACLEntry struct {
	Tag  ACLTag
	ID   uint32 // of an ACLUser or an ACLGroup
	Perm Access
}

// Named reports whether the entry is for the user or group with its ID.
func (e ACLEntry) Named() bool { return e.Tag == ACLUser || e.Tag == ACLGroup }

// NewACL returns the ACL of some entries, in any order; of none, none. It needs one each for owner,
// owning group and others, and a mask if it names anybody. Errors: ErrInvalid; ErrTooBig.
func NewACL(entries []ACLEntry) (ACL, error) {
	if len(entries) == 0 {
		return "", nil
	}
	if len(entries) > MaxACLEntries {
		return "", dfserr.Errorf(dfserr.ErrTooBig, "an ACL of %d entries, the limit is %d", len(entries), MaxACLEntries)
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
			return "", dfserr.Errorf(dfserr.ErrInvalid, "an ACL with the entry %+v", e)
		case i > 0 && order(entries[i-1], e) == 0:
			return "", dfserr.Errorf(dfserr.ErrInvalid, "an ACL with two entries for the same user or group")
		}
		has |= e.Tag
	}
	const needed = ACLOwner | ACLOwnerGroup | ACLOther
	if has&needed != needed || has&(ACLUser|ACLGroup) != 0 && has&ACLMask == 0 {
		return "", dfserr.Errorf(dfserr.ErrInvalid, "an ACL needs entries for user, group and other, and a mask if it names anybody")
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

// ParseACL checks the value of an attribute. Errors as of NewACL.
func ParseACL(value []byte) (ACL, error) {
	if len(value) > 0 && (len(value)%aclEntry != aclHeader || binary.LittleEndian.Uint32(value) != aclVersion) {
		return "", dfserr.Errorf(dfserr.ErrInvalid, "%d bytes that are no ACL", len(value))
	}
	return NewACL(ACL(value).Entries())
}

func (a ACL) len() int { return len(a) / aclEntry }

func (a ACL) entry(i int) ACLEntry {
	b, le := []byte(a[aclHeader+aclEntry*i:][:aclEntry]), binary.LittleEndian
	return ACLEntry{Tag: ACLTag(le.Uint16(b)), Perm: Access(le.Uint16(b[2:])), ID: le.Uint32(b[4:])}
}

// Entries returns them in their order.
func (a ACL) Entries() (entries []ACLEntry) {
	for i := range a.len() {
		entries = append(entries, a.entry(i))
	}
	return entries
}

// Extended reports whether it says more than permission bits can: it has a mask.
func (a ACL) Extended() bool { return a.len() > 3 }

// Mode returns the permission bits that stand for an ACL: those of the group are its mask, if it
// has one. That is the last entry but one in either case.
func (a ACL) Mode() uint32 {
	n := a.len()
	return uint32(a.entry(0).Perm<<6 | a.entry(n-2).Perm<<3 | a.entry(n-1).Perm)
}

// AccessACL returns the ACL that decides about an inode, or none. What its mode says is not taken
// from the field, so that chmod need not know of ACLs.
func (n *Inode) AccessACL() ACL {
	e := n.ACL.Entries()
	if len(e) == 0 {
		return ""
	}
	e[0].Perm, e[len(e)-2].Perm, e[len(e)-1].Perm = Access(n.Mode>>6&7), Access(n.Mode>>3&7), Access(n.Mode&7)
	return encodeACL(e)
}

// grants reports whether an inode's ACL gives permissions to somebody who is not its owner.
func (n *Inode) grants(c *Caller, want Access) bool {
	mask, inGroup := Access(n.Mode>>3), false
	for i := range n.ACL.len() {
		switch e := n.ACL.entry(i); {
		case e.Tag == ACLUser && e.ID == c.UID:
			return e.Perm&mask&want == want
		case e.Tag == ACLOwnerGroup && c.InGroup(n.GID), e.Tag == ACLGroup && c.InGroup(e.ID):
			if inGroup = true; e.Perm&mask&want == want {
				return true
			}
		}
	}
	return !inGroup && Access(n.Mode)&want == want
}

// inherit gives a new inode what its directory's default ACL says, in place of what the umask has.
func (n *Inode) inherit(def ACL, masked uint32) {
	if def == "" || n.IsSymlink() {
		return
	}
	n.Mode = (n.Mode | masked&0o777) &^ (0o777 &^ def.Mode())
	if def.Extended() {
		n.ACL = def
	}
	if n.IsDir() {
		n.DefaultACL = def
	}
}

// IsACLName reports whether an extended attribute is one of the two.
func IsACLName(name string) bool { return name == AccessACLName || name == DefaultACLName }

// ACLNamed returns the ACL that one of the two attributes stands for.
func (n *Inode) ACLNamed(name string) ACL {
	if name == DefaultACLName {
		return n.DefaultACL
	}
	return n.AccessACL()
}

// setACL sets one of the two, and with an empty value removes it, which the owner and root may. The
// access ACL sets the permission bits.
func setACL(tx Txn, env Env, ref Ref, name string, value []byte) (dfs.InodeID, Inode, error) {
	id, n, err := resolve(tx, env, ref)
	if err != nil {
		return 0, Inode{}, err
	}
	acl, err := ParseACL(value)
	if err == nil {
		err = maySetAttr(env.Caller, id, &n, AttrChange{Mode: &n.Mode})
	}
	switch {
	case err != nil:
		return 0, Inode{}, err
	case name == DefaultACLName && acl != "" && !n.IsDir():
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrPermission, "only a directory has a default ACL, and inode %d is none", id)
	case name == DefaultACLName:
		n.DefaultACL = acl
	case acl == "":
		n.ACL = ""
	default:
		n.chmod(&env.Caller, n.Mode&^0o777|acl.Mode())
		if n.ACL = ""; acl.Extended() {
			n.ACL = acl
		}
	}
	n.Ctime, n.Version = env.Now, env.Index
	tx.SetInode(id, n)
	t, err := tx.Totals()
	if err == nil && !t.ACLs && n.ACL+n.DefaultACL != "" {
		t.ACLs = true
		tx.SetTotals(t)
	}
	return id, n, err
}
