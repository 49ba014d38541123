package client

import (
	"context"
	"strings"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Dir is a directory that was described, whatever its names lead to by now.
type Dir struct {
	inode  dfs.InodeID
	permit uint64
}

// Dir returns the directory that i describes.
func (i *FileInfo) Dir() Dir { return Dir{i.Attr.Inode, i.Attr.permit} }

// dirKey is under which a context has the Dir that a path stands for.
type dirKey string

// Below returns a context for going through a tree that others may change, as openat(2) does for a
// local one. In calls under it, path is dir, and the entries of path are those of dir, whatever has
// taken the place of one of the names in path since dir was described. A symbolic link that is such
// an entry is not followed: what needs a file or a directory fails. Paths further down are not
// affected. Contexts for several directories can be nested.
func Below(ctx context.Context, path string, dir Dir) context.Context {
	return context.WithValue(ctx, dirKey(strings.TrimRight(path, "/")), dir)
}

// pinnedDir returns a reference to the directory that a path stands for under ctx, nil if it is to be
// looked up.
func pinnedDir(ctx context.Context, path string) *dfsv1.Ref {
	dir, ok := ctx.Value(dirKey(strings.TrimRight(path, "/"))).(Dir)
	if !ok {
		return nil
	}
	return &dfsv1.Ref{Inode: uint64(dir.inode), Permit: dir.permit, NoFollow: true}
}
