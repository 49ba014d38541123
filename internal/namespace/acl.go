package namespace

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// AccessACL returns the inode's effective access ACL, or the empty ACL. The owner, mask and other
// entries come from the mode, not from the stored ACL, so that chmod can ignore ACLs.
func (n *Inode) AccessACL() permission.ACL { return n.ACL.WithMode(n.Mode) }

// inherit applies the parent's default ACL to a new inode. The default ACL replaces the umask, so
// the bits in masked are restored first.
func (n *Inode) inherit(def permission.ACL, masked uint32) {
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

// ACLNamed returns the access ACL or the default ACL, by attribute name.
func (n *Inode) ACLNamed(name string) permission.ACL {
	if name == permission.DefaultACLName {
		return n.DefaultACL
	}
	return n.AccessACL()
}

// setACL sets the access or default ACL, or removes it if value is empty. Only the owner and root
// may do so. Setting the access ACL also sets the permission bits.
func setACL(tx Txn, env Env, ref Ref, name string, value []byte) (dfs.InodeID, Inode, error) {
	id, n, err := resolve(tx, env, ref)
	if err != nil {
		return 0, Inode{}, err
	}
	acl, err := permission.ParseACL(value)
	if err == nil {
		err = maySetAttr(env.Caller, id, &n, AttrChange{Mode: &n.Mode})
	}
	switch {
	case err != nil:
		return 0, Inode{}, err
	case name == permission.DefaultACLName && acl != "" && !n.IsDir():
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrPermission, "only a directory can have a default ACL, and inode %d is not one", id)
	case name == permission.DefaultACLName:
		n.DefaultACL = acl
	case acl == "":
		n.ACL = ""
	default:
		n.chmod(&env.Caller, n.Mode&^0o777|acl.Mode())
		if n.ACL = ""; acl.Extended() {
			n.ACL = acl
		}
	}
	n.changed(env)
	tx.SetInode(id, n)
	t, err := tx.Totals()
	if err == nil && !t.ACLs && n.ACL+n.DefaultACL != "" {
		t.ACLs = true
		tx.SetTotals(t)
	}
	return id, n, err
}
