package client

import (
	"context"
	"errors"
	"io/fs"
	"path"
)

// Walk calls fn for root and everything below it, as fs.WalkDir does: in byte order of names, each
// directory before its entries, and honouring fs.SkipDir and fs.SkipAll. It follows no symbolic
// link, not even one that replaces a directory during the walk. Each entry is a *FileInfo.
// Directories of any size are read a page at a time.
func (c *Client) Walk(ctx context.Context, root string, fn fs.WalkDirFunc) error {
	info, err := c.Lstat(ctx, root)
	if err != nil {
		err = fn(root, nil, err)
	} else {
		err = c.walk(ctx, root, info, fn)
	}
	if errors.Is(err, fs.SkipDir) || errors.Is(err, fs.SkipAll) {
		return nil
	}
	return err
}

func (c *Client) walk(ctx context.Context, name string, info *FileInfo, fn fs.WalkDirFunc) error {
	err := fn(name, info, nil)
	if !info.IsDir() {
		return err
	}
	if err == nil {
		c.masters.Permits.Keep(info.Attr.Inode)
		defer c.masters.Permits.Drop(info.Attr.Inode)
		listed := c.ReadDirFunc(Below(ctx, name, info.Dir()), name, "", func(i *FileInfo) error {
			if err = c.walk(ctx, path.Join(name, i.name), i, fn); err != nil {
				return fs.SkipAll
			}
			return nil
		})
		if listed != nil {
			err = fn(name, info, listed)
		}
	}
	if errors.Is(err, fs.SkipDir) {
		return nil
	}
	return err
}
