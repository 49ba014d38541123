package namespace

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"dfs/internal/dfs"
)

// The record of an S3 object applies while it names the size and the mtime of its file. Only the
// master can tell a write from a change of times, so it keeps that rule true. It does so within the
// record, because copies take nothing else along (docs/design/s3-objects.md).

// ObjectRecord is the extended attribute in which S3 describes an object, a directory or an upload
// (docs/format/s3.md).
const ObjectRecord = "user.s3"

// The fields of an ObjectRecord that the master reads or writes.
const (
	ObjectSize  = "size"
	ObjectMtime = "mtime"
	ObjectStale = "stale" // replaces ObjectMtime once the file has been written
)

// retimeObject moves a file's record from the time was to the file's new mtime. The caller must
// store n.
func retimeObject(tx Txn, env Env, id dfs.InodeID, n *Inode, was int64) error {
	if n.Mtime == was || n.Unclosed && !n.TimeSet { // its writer may have changed it since was
		return nil
	}
	old := *n
	old.Mtime = was
	return replaceObjectTime(tx, env, id, &old, n, ObjectMtime+"="+strconv.FormatInt(n.Mtime, 10))
}

// Written records that a file is being written, or has been. old is the inode before that. The
// file's record then applies no more, whatever time the file gets. The caller must store n.
func Written(tx Txn, env Env, id dfs.InodeID, old, n *Inode) error {
	n.ActiveAt = 0
	return replaceObjectTime(tx, env, id, old, n, ObjectStale+"="+strconv.FormatInt(old.Mtime, 10))
}

// replaceObjectTime replaces the time in a file's record by a field, if the record applies to old.
// Any other record stays, because a copy may have set it before it has set the bytes and the time.
//
// It does not use package url, whose rules may change with a release of Go.
func replaceObjectTime(tx Txn, env Env, id dfs.InodeID, old, n *Inode, field string) error {
	if !env.Touches || n.Xattrs == 0 || !n.IsRegular() {
		return nil
	}
	value, ok, err := tx.Xattr(id, []byte(ObjectRecord))
	if err != nil || !ok {
		return err
	}
	fields := strings.Split(string(value), "&")
	_, size := findField(fields, ObjectSize)
	at, mtime := findField(fields, ObjectMtime)
	staleAt, _ := findField(fields, ObjectStale)
	if staleAt >= 0 || cmp.Or(size, "0") != strconv.FormatInt(old.Length, 10) || cmp.Or(mtime, "0") != strconv.FormatInt(old.Mtime, 10) {
		return nil
	}
	if at < 0 {
		fields = append(fields, field)
	} else {
		fields[at] = field
	}
	changed := []byte(strings.Join(fields, "&"))
	total := n.XattrBytes + int64(len(changed)-len(value))
	if len(changed) <= dfs.XattrValueMax && total <= dfs.XattrTotalMax {
		n.XattrBytes = total
		tx.SetXattr(id, []byte(ObjectRecord), changed)
	}
	return nil
}

// findField returns the position and the value of a record's first field with a name, or -1.
func findField(fields []string, name string) (at int, value string) {
	if at = slices.IndexFunc(fields, func(f string) bool { return strings.HasPrefix(f, name+"=") }); at >= 0 {
		value = fields[at][len(name)+1:]
	}
	return at, value
}
