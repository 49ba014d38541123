package objects

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"dfs/client"
)

// Conditions must hold for a key at the moment when it changes. The zero value has none.
type Conditions struct {
	Absent   bool     // there is no object
	ETags    []string // the object has one of these, without quotes; "*" matches any object
	Size     *int64
	Modified *time.Time // compared in whole seconds
}

func (c Conditions) needObject() bool { return c.ETags != nil || c.Size != nil || c.Modified != nil }

func (c Conditions) any() bool { return c.Absent || c.needObject() }

// check evaluates the conditions. o is nil if there is no object.
func (c Conditions) check(o *Object) error {
	switch {
	case o == nil && c.needObject():
		return errNoSuchKey()
	case o == nil:
	case c.Absent:
		return PreconditionFailed("If-None-Match")
	case c.ETags != nil && !slices.Contains(c.ETags, o.ETag) && !slices.Contains(c.ETags, "*"):
		return PreconditionFailed("If-Match")
	case c.Size != nil && *c.Size != o.Size:
		return PreconditionFailed("x-amz-if-match-size")
	case c.Modified != nil && c.Modified.Unix() != o.Modified.Unix():
		return PreconditionFailed("x-amz-if-match-last-modified-time")
	}
	return nil
}

// entry is what a key's path led to when it was looked up.
type entry struct {
	path string
	// info describes the target of a link, or the link itself if it is dangling. It is nil if the
	// name does not exist.
	info   *client.FileInfo
	isLink bool
	object *Object // nil unless info is the key's object
	empty  bool    // info is a directory without entries; set only for the key of a directory
	origin string  // from the record of such a directory
}

// lookUp finds out what is at a key.
func (b Bucket) lookUp(ctx context.Context, key string) (e entry, err error) {
	e.path = b.path(key)
	if e.info, err = b.lstat(ctx, e.path); isAbsent(err) {
		return e, nil
	} else if err != nil {
		return e, err
	}
	if e.isLink = e.info.Type() == fs.ModeSymlink; e.isLink {
		target, err := b.stat(ctx, e.path)
		if isAbsent(err) {
			return e, nil
		} else if err != nil {
			return e, err
		}
		e.info = target
	}
	switch {
	case isDirKey(key) && e.info.IsDir():
		page, err := b.readDir(ctx, e.path, "", 1)
		if isAbsent(err) {
			return entry{path: e.path}, nil
		} else if err != nil {
			return e, err
		}
		e.info, e.empty, e.origin = page.Dir.FileInfo, len(page.Entries) == 0, decodeRecord(page.Dir.Value).origin
		if o, ok := dirObject(key, &page); ok {
			e.object = &o
		}
	case !isDirKey(key) && e.info.Mode().IsRegular():
		value, err := b.readRecord(ctx, e.path, e.info)
		if err != nil {
			return e, err
		}
		e.object = new(fileObject(key, &e.info.Attr, value))
	}
	return e, nil
}

// readRecord returns the value of a file's recordAttr, or nil if there is none that the user may
// read. If the file was replaced since info, the record's size and time will not match.
func (s *Store) readRecord(ctx context.Context, path string, info *client.FileInfo) (value []byte, err error) {
	if info.Attr.Xattrs == 0 {
		return nil, nil
	}
	err = briefly(ctx, func(ctx context.Context) (err error) {
		value, err = s.FS.Getxattr(ctx, path, recordAttr)
		return err
	})
	if errors.Is(err, client.ErrNoAttr) || errors.Is(err, client.ErrPermission) || isAbsent(err) {
		return nil, nil
	}
	return value, err
}

// addUnchanged adds the condition that the entry is still as it was to a batch.
func (e *entry) addUnchanged(batch *client.Batch) error {
	switch {
	case e.info == nil:
		batch.If(client.Absent(e.path))
	case client.InSnapshot(e.info.Attr.Inode): // Commit would return the same error as for a file that is being written.
		return &fs.PathError{Op: "change", Path: e.path, Err: client.ErrReadOnly}
	default:
		batch.If(client.Unchanged(e.path, e.info))
	}
	return nil
}
