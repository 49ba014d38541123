package client

import (
	"context"
	"strings"

	dfsv1 "dfs/proto/dfs/v1"
)

// Dir identifies a directory by its inode, regardless of later renames.
type Dir struct {
	inode  InodeID
	permit uint64
}

// Dir returns the directory that i describes.
func (i *FileInfo) Dir() Dir { return Dir{i.Attr.Inode, i.Attr.permit} }

// dirKey is the context key of the Dir that is pinned at a path.
type dirKey string

// Below returns a context for safely traversing a tree that other clients may change, as openat(2)
// does locally. In calls under that context, path refers to dir, and the entries of path to those
// of dir, even if an element of path has been replaced since. An entry that is a symbolic link is
// not followed, so calls that need a file or directory fail on it. Deeper paths are not affected.
// Contexts for several directories can be nested.
func Below(ctx context.Context, path string, dir Dir) context.Context {
	return context.WithValue(ctx, dirKey(strings.TrimRight(path, "/")), dir)
}

// pinnedDir returns a reference to the directory that ctx pins at path, or nil.
func pinnedDir(ctx context.Context, path string) *dfsv1.Ref {
	dir, ok := ctx.Value(dirKey(strings.TrimRight(path, "/"))).(Dir)
	if !ok {
		return nil
	}
	return &dfsv1.Ref{Inode: uint64(dir.inode), Permit: dir.permit, NoFollow: true}
}
