package namespace

import (
	"bytes"
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// XattrFlags are the flags of setxattr(2).
type XattrFlags struct {
	Create  bool // fail with ErrExist if the attribute exists
	Replace bool // fail with ErrNoAttr if it does not
}

// xattrOverhead is charged for each attribute in addition to its name and value, so that the size
// limit also bounds the number of attributes.
const xattrOverhead = 32

// checkXattrName validates an attribute name and returns its namespace: "user", "trusted" or
// "security". The only system attributes are ACLs, which are handled separately.
func checkXattrName(name []byte) (string, error) {
	if len(name) == 0 || len(name) > dfs.XattrNameMax {
		return "", dfserr.Errorf(dfserr.ErrRange, "attribute name of %d bytes", len(name))
	}
	if bytes.IndexByte(name, 0) >= 0 {
		return "", dfserr.Errorf(dfserr.ErrInvalid, "attribute name %q contains a NUL byte", name)
	}
	space, rest, found := strings.Cut(string(name), ".")
	switch {
	case !found || space != "user" && space != "trusted" && space != "security":
		return "", dfserr.Errorf(dfserr.ErrUnsupported, "attribute %q", name)
	case rest == "":
		return "", dfserr.Errorf(dfserr.ErrInvalid, "attribute %q", name)
	}
	return space, nil
}

// capability is the attribute that gives root privileges to any user who runs the program.
const capability = "security.capability"

// DropCapabilities removes the file capabilities of a file that is being changed. The caller must
// store n.
func DropCapabilities(tx Txn, env Env, id dfs.InodeID, n *Inode) error {
	if n.Xattrs == 0 || !env.Guards.Capabilities {
		return nil
	}
	value, ok, err := tx.Xattr(id, []byte(capability))
	if err == nil && ok {
		dropXattr(tx, id, n, []byte(capability), value)
	}
	return err
}

// dropXattr deletes an attribute and updates the counts in n, which the caller must store or
// delete.
func dropXattr(tx Txn, id dfs.InodeID, n *Inode, name, value []byte) {
	n.Xattrs--
	n.XattrBytes -= int64(len(name)+len(value)) + xattrOverhead
	tx.DeleteXattr(id, name)
}

// mayXattr checks the rules of xattr(7). User attributes exist only on regular files and
// directories and follow the inode's permissions; on a sticky directory only the owner may write
// them. Trusted attributes are for root only. Security attributes are readable by all and writable
// by root, except that SetXattr and RemoveXattr check writes to security.capability themselves.
func mayXattr(c permission.Caller, id dfs.InodeID, n *Inode, space string, name []byte, want permission.Access) error {
	denied := dfserr.ErrNotPermitted
	if want == permission.Read {
		denied = dfserr.ErrNoAttr
	}
	switch space {
	case "trusted":
		if !c.MayAsRoot(permission.CapSysAdmin) {
			return dfserr.Errorf(denied, "trusted attribute of inode %d", id)
		}
		return nil
	case "security":
		if want == permission.Write && string(name) != capability && !c.MayAsRoot(permission.CapSysAdmin) {
			return errSecurity(id)
		}
		return nil
	}
	if !n.IsRegular() && !n.IsDir() {
		return dfserr.Errorf(denied, "inode %d is neither a regular file nor a directory", id)
	}
	if n.IsDir() && n.Mode&Sticky != 0 && want == permission.Write && c.UID != n.UID && !c.Capable(permission.CapFowner, n.permissions()) {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "attribute of sticky directory %d", id)
	}
	return Check(c, id, n, want)
}

func errSecurity(id dfs.InodeID) error {
	return dfserr.Errorf(dfserr.ErrNotPermitted, "security attribute of inode %d", id)
}

// SetXattr sets one extended attribute and updates ctime. Errors: those of Resolve; ErrRange for a
// bad name length; ErrUnsupported outside user, trusted and security; ErrNotPermitted;
// ErrPermission; ErrTooBig if the value is too large; ErrNoSpace if all attributes together are;
// ErrExist or ErrNoAttr according to the flags; ErrInvalid for both flags.
func SetXattr(tx Txn, env Env, ref Ref, name, value []byte, flags XattrFlags) (dfs.InodeID, Inode, error) {
	if env.ACLs && permission.IsACLName(string(name)) {
		return setACL(tx, env, ref, string(name), value)
	}
	id, n, err := forXattr(tx, env, ref, name)
	if err != nil {
		return 0, Inode{}, err
	}
	if string(name) == capability && !env.Caller.MaySetCapabilities(n.permissions(), value) {
		return 0, Inode{}, errSecurity(id)
	}
	if flags.Create && flags.Replace {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrInvalid, "attribute %q: both create and replace", name)
	}
	if len(value) > dfs.XattrValueMax {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrTooBig, "attribute %q: %d bytes, the limit is %d", name, len(value), dfs.XattrValueMax)
	}
	old, exists, err := tx.Xattr(id, name)
	switch {
	case err != nil:
		return 0, Inode{}, err
	case exists && flags.Create:
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrExist, "attribute %q", name)
	case !exists && flags.Replace:
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrNoAttr, "attribute %q", name)
	}
	n.XattrBytes += int64(len(value))
	if exists {
		n.XattrBytes -= int64(len(old))
	} else {
		n.XattrBytes += int64(len(name)) + xattrOverhead
		n.Xattrs++
	}
	if n.XattrBytes > dfs.XattrTotalMax {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrNoSpace, "attribute %q: all attributes of inode %d would have %d bytes, the limit is %d",
			name, id, n.XattrBytes, dfs.XattrTotalMax)
	}
	n.changed(env)
	tx.SetXattr(id, name, value)
	tx.SetInode(id, n)
	return id, n, nil
}

// RemoveXattr removes one extended attribute and updates ctime. A caller that could drop file
// capabilities by writing the file may also remove them, because the kernel does so on behalf of
// the writer. Errors: those of SetXattr, and ErrNoAttr.
func RemoveXattr(tx Txn, env Env, ref Ref, name []byte) (dfs.InodeID, Inode, error) {
	if env.ACLs && permission.IsACLName(string(name)) {
		return setACL(tx, env, ref, string(name), nil)
	}
	id, n, err := forXattr(tx, env, ref, name)
	if err != nil {
		return 0, Inode{}, err
	}
	if c := env.Caller; string(name) == capability && !c.Capable(permission.CapSetfcap, n.permissions()) && !(env.Guards.Capabilities && (c.UID == n.UID || allowed(c, &n, permission.Write))) {
		return 0, Inode{}, errSecurity(id)
	}
	old, exists, err := tx.Xattr(id, name)
	if err != nil {
		return 0, Inode{}, err
	}
	if !exists {
		return 0, Inode{}, dfserr.Errorf(dfserr.ErrNoAttr, "attribute %q", name)
	}
	dropXattr(tx, id, &n, name, old)
	n.changed(env)
	tx.SetInode(id, n)
	return id, n, nil
}

// GetXattr reads one extended attribute. Errors: those of SetXattr, and ErrNoAttr.
func GetXattr(r Reader, c permission.Caller, ref Ref, name []byte) ([]byte, error) {
	id, n, err := Resolve(r, c, ref)
	if err != nil {
		return nil, err
	}
	if permission.IsACLName(string(name)) {
		if acl := n.ACLNamed(string(name)); acl != "" {
			return []byte(acl), nil
		}
		return nil, dfserr.Errorf(dfserr.ErrNoAttr, "attribute %q", name)
	}
	space, err := checkXattrName(name)
	if err == nil {
		err = mayXattr(c, id, &n, space, name, permission.Read)
	}
	if err != nil {
		return nil, err
	}
	value, ok, err := r.Xattr(id, name)
	if err != nil {
		return nil, err
	}
	if !ok || n.Xattrs == 0 { // Xattrs is 0 if Limit.Shown hides the attributes
		return nil, dfserr.Errorf(dfserr.ErrNoAttr, "attribute %q", name)
	}
	return value, nil
}

// ListXattr returns the names of an inode's extended attributes, in byte order. Only root sees
// trusted attributes.
func ListXattr(r Reader, c permission.Caller, ref Ref) ([][]byte, error) {
	id, n, err := Resolve(r, c, ref)
	if err != nil {
		return nil, err
	}
	var names [][]byte
	for _, name := range []string{permission.AccessACLName, permission.DefaultACLName} {
		if n.ACLNamed(name) != "" {
			names = append(names, []byte(name))
		}
	}
	if n.Xattrs == 0 {
		return names, nil
	}
	err = r.XattrNames(id, func(name []byte) bool {
		if c.MayAsRoot(permission.CapSysAdmin) || !bytes.HasPrefix(name, []byte("trusted.")) {
			names = append(names, append([]byte(nil), name...))
		}
		return true
	})
	slices.SortFunc(names, bytes.Compare)
	return names, err
}

// forXattr resolves an inode and checks that the caller may change the named attribute.
func forXattr(r Reader, env Env, ref Ref, name []byte) (dfs.InodeID, Inode, error) {
	id, n, err := resolve(r, env, ref)
	if err != nil {
		return 0, Inode{}, err
	}
	space, err := checkXattrName(name)
	if err == nil {
		err = CheckFlags(id, &n, protectionFlags)
	}
	if err != nil {
		return 0, Inode{}, err
	}
	return id, n, mayXattr(env.Caller, id, &n, space, name, permission.Write)
}

// HoldPrefix begins the names of the extended attributes by which an upload keeps S3 from pruning
// its directory.
const HoldPrefix = "user.s3.hold."
