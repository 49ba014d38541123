package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"dfs/client"
	"dfs/internal/namespace"
)

// clusterFS is the shell's client. It overrides the calls that the master can refuse for lack of
// permission, so that their errors say why. Paths are absolute. It is safe for concurrent use.
type clusterFS struct {
	*client.Client
	admin clusterAdmin
	env   *environ
	ids   identity // the identity that the cluster maps the user to
}

func newClusterFS(env *environ, c *client.Client) *clusterFS {
	as := c.CountsAs(client.Caller{UID: env.ids.uid, GID: env.ids.gid, Groups: env.ids.groups})
	fsys := &clusterFS{Client: c, admin: c, env: env, ids: identity{uid: as.UID, gid: as.GID, groups: as.Groups}}
	if env.wrapAdmin != nil {
		fsys.admin = env.wrapAdmin(c)
	}
	return fsys
}

// URI returns "dfs://host:port" of the cluster's first master.
func (c *clusterFS) URI() string { return scheme + c.Masters()[0] }

// may reports whether the mode and ACL of an inode grant the user an access: want is 4 to read, 2
// to write, 1 to execute.
func (c *clusterFS) may(info *fileInfo, want fs.FileMode) bool {
	who := namespace.Caller{UID: c.ids.uid, GID: c.ids.gid, Groups: c.ids.groups}
	inode := namespace.Inode{Mode: uint32(info.Mode.Perm()), UID: info.UID, GID: info.GID, ACL: info.ACL}
	return who.UID == 0 || namespace.Check(who, info.Inode, &inode, namespace.Access(want)) == nil
}

// fileInfo is what the shell prints about one inode. Name is the last name of the path asked for.
type fileInfo struct {
	client.Attr
	Name string
	dir  client.Dir // the same inode, for client.Below
}

// hasACL reports whether the inode has an access ACL or a default ACL.
func (i *fileInfo) hasACL() bool { return i.ACL != "" || i.DefaultACL != "" }

func infoOf(i *client.FileInfo, err error) (fileInfo, error) {
	if err != nil {
		return fileInfo{}, err
	}
	return fileInfo{i.Attr, i.Name(), i.Dir()}, nil
}

// stat and lstat do not explain errors, so explanations can use them.
func (c *clusterFS) stat(ctx context.Context, path string) (fileInfo, error) {
	return infoOf(c.Peek(ctx, path, false))
}

func (c *clusterFS) lstat(ctx context.Context, path string) (fileInfo, error) {
	return infoOf(c.Peek(ctx, path, true))
}

// The following methods wrap the client's calls, each with the access that it needs. Creating
// a name needs write access to the parent, which is the deepest existing inode on the path.

// Stat follows a final symbolic link. It does not wait long for an exact size; see
// client.Attr.SizeIsBound.
func (c *clusterFS) Stat(ctx context.Context, path string) (fileInfo, error) {
	info, err := c.stat(ctx, path)
	if errors.Is(err, fs.ErrPermission) && path != "/" {
		if parent, parentErr := c.stat(ctx, parentOf(path)); parentErr == nil {
			if text := c.protectedSymlink(ctx, path, &parent); text != "" {
				return info, &refusal{"Permission denied: " + text, err}
			}
		}
	}
	return info, c.explain(ctx, err, toSearch, parentOf(path))
}

// Lstat is like Stat, but does not follow a final symbolic link.
func (c *clusterFS) Lstat(ctx context.Context, path string) (fileInfo, error) {
	info, err := c.lstat(ctx, path)
	return info, c.explain(ctx, err, toSearch, parentOf(path))
}

// ReadDir calls each for every entry in byte order of name, until each returns an error.
func (c *clusterFS) ReadDir(ctx context.Context, path string, each func(fileInfo) error) error {
	err := c.ReadDirFunc(ctx, path, "", func(i *client.FileInfo) error { return each(fileInfo{i.Attr, i.Name(), i.Dir()}) })
	return c.explain(ctx, err, toList, path)
}

// Mkdir creates a directory and returns its attributes.
func (c *clusterFS) Mkdir(ctx context.Context, path string, perm fs.FileMode) (fileInfo, error) {
	info, err := infoOf(c.NewDir(ctx, path, perm))
	return info, c.explain(ctx, err, toWrite, path)
}

// MkdirAll also creates missing parents, and succeeds if the directory exists.
func (c *clusterFS) MkdirAll(ctx context.Context, path string, perm fs.FileMode) error {
	return c.explain(ctx, c.Client.MkdirAll(ctx, path, perm), toWrite, path)
}

// Symlink creates a symbolic link at path.
func (c *clusterFS) Symlink(ctx context.Context, target, path string) error {
	return c.explain(ctx, c.Client.Symlink(ctx, target, path), toWrite, path)
}

// Link creates a hard link.
func (c *clusterFS) Link(ctx context.Context, old, new string) error {
	err := c.Client.Link(ctx, old, new)
	if errors.Is(err, client.ErrNotPermitted) {
		if info, infoErr := c.lstat(ctx, old); infoErr == nil && !info.Mode.IsDir() {
			return &refusal{"Permission denied: only who owns a file, or may read and write it, makes a hard link to it: user=" +
				c.user() + ", inode=" + c.inode(old, info), err}
		}
	}
	return c.explain(ctx, err, toWrite, new)
}

// Remove removes one file, link or empty directory.
func (c *clusterFS) Remove(ctx context.Context, path string) error {
	return c.explainRename(ctx, c.Client.Remove(ctx, path), path)
}

// RemoveAll removes a whole tree, on the master.
func (c *clusterFS) RemoveAll(ctx context.Context, path string) error {
	err := c.Client.RemoveAll(ctx, path)
	explained := c.explainRename(ctx, err, path)
	var known *refusal
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, client.ErrOutside) || errors.Is(err, client.ErrNotPermitted) && errors.As(explained, &known) ||
		c.denied(ctx, toWrite, parentOf(path)) != "" || c.denied(ctx, toWrite, path) != "" {
		return explained
	}
	if errors.Is(err, client.ErrNotPermitted) && c.ids.uid == 0 { // only an inode flag can stop root
		return &refusal{"Operation not permitted: something in \"" + path + "\" is immutable or append-only; lsattr -R on a mount shows what", err}
	}
	return &refusal{"Permission denied: user=" + c.user() + " may not remove all that is in \"" + path + "\"", err}
}

// Rename moves old to new. Without replace, an existing new is fs.ErrExist.
func (c *clusterFS) Rename(ctx context.Context, old, new string, replace bool) error {
	rename := c.RenameNoReplace
	if replace {
		rename = c.Client.Rename
	}
	return c.explainRename(ctx, rename(ctx, old, new), old, new)
}

// Chmod sets the permission bits.
func (c *clusterFS) Chmod(ctx context.Context, path string, mode fs.FileMode) error {
	return c.explainOwnerOnly(ctx, c.Client.Chmod(ctx, path, mode), "permissions", path)
}

// SetACL replaces the access ACL.
func (c *clusterFS) SetACL(ctx context.Context, path string, entries []client.ACLEntry) error {
	return c.explainOwnerOnly(ctx, c.Client.SetACL(ctx, path, entries), "ACL", path)
}

// SetDefaultACL replaces a directory's default ACL.
func (c *clusterFS) SetDefaultACL(ctx context.Context, path string, entries []client.ACLEntry) error {
	return c.explainOwnerOnly(ctx, c.Client.SetDefaultACL(ctx, path, entries), "ACL", path)
}

// Checksum returns the CRC-32C of a file's bytes.
func (c *clusterFS) Checksum(ctx context.Context, path string) (uint32, error) {
	sum, err := c.Client.Checksum(ctx, path)
	return sum, c.explain(ctx, err, toRead, path)
}

// Chown leaves an id of -1 as it is and does not follow a final symbolic link.
func (c *clusterFS) Chown(ctx context.Context, path string, uid, gid int) error {
	return c.explainOwnerOnly(ctx, c.Lchown(ctx, path, uid, gid), "ownership", path)
}

// Chtimes leaves a zero time as it is.
func (c *clusterFS) Chtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return c.explainOwnerOnly(ctx, c.Client.Chtimes(ctx, path, atime, mtime), "times", path)
}

// Lchtimes is like Chtimes, but does not follow a final symbolic link.
func (c *clusterFS) Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return c.explainOwnerOnly(ctx, c.Client.Lchtimes(ctx, path, atime, mtime), "times", path)
}

// Truncate sets a file's length.
func (c *clusterFS) Truncate(ctx context.Context, path string, length int64) error {
	return c.explain(ctx, c.Client.Truncate(ctx, path, length), toWrite, path)
}

// SetReplication sets the number of replicas of a file's chunks.
func (c *clusterFS) SetReplication(ctx context.Context, path string, n int) error {
	return c.explain(ctx, c.Client.SetReplication(ctx, path, n), toWrite, path)
}

// Open opens a file for reading.
func (c *clusterFS) Open(ctx context.Context, path string) (fileReader, error) {
	f, err := c.Client.Open(ctx, path)
	if err != nil {
		return fileReader{}, c.explain(ctx, err, toRead, path)
	}
	return fileReader{f.WithContext(ctx)}, nil
}

// Create creates a regular file, or fails with fs.ErrExist. large is a hint that the file will
// exceed dfs.InlineMax bytes.
func (c *clusterFS) Create(ctx context.Context, path string, perm fs.FileMode, large bool) (*fileWriter, error) {
	f, err := c.CreateFile(ctx, path, os.O_WRONLY|os.O_EXCL, perm, client.CreateOptions{Large: large})
	return writing(ctx, f, c.explain(ctx, err, toWrite, path))
}

// OpenAppend opens an existing file so that every write goes to its end.
func (c *clusterFS) OpenAppend(ctx context.Context, path string) (*fileWriter, error) {
	f, err := c.OpenFile(ctx, path, os.O_WRONLY|os.O_APPEND, 0)
	return writing(ctx, f, c.explain(ctx, err, toWrite, path))
}

// WriteSmall atomically creates a whole file of at most dfs.InlineMax bytes, or fails with
// fs.ErrExist.
func (c *clusterFS) WriteSmall(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	return c.explain(ctx, c.WriteNewFile(ctx, path, data, perm), toWrite, path)
}

// Chunks returns a file's chunks with their replicas.
func (c *clusterFS) Chunks(ctx context.Context, path string) ([]client.ChunkInfo, error) {
	chunks, err := c.admin.Chunks(ctx, path)
	return chunks, c.explain(ctx, err, toRead, path)
}

// Fsck calls each for every problem under path and returns the totals.
func (c *clusterFS) Fsck(ctx context.Context, path string, each func(client.Finding) error) (*client.FsckTotals, error) {
	t, err := c.admin.Fsck(ctx, path, each)
	return t, c.explain(ctx, err, toList, path)
}

func validReplicas(c client.ChunkInfo) int {
	n := 0
	for _, r := range c.Replicas {
		if r.State == "valid" {
			n++
		}
	}
	return n
}
