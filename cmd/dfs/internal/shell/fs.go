package shell

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// FS is the shell's client. It overrides the calls that the master can refuse for lack of
// permission, so that their errors say why. Paths are absolute. It is safe for concurrent use.
type FS struct {
	*client.Client
	Cluster    cli.ClusterAdmin
	env        *cli.Env
	properties cli.Properties
	IDs        cli.Identity // the identity that the cluster maps the user to
}

// clusterAdmin is the cli.ClusterAdmin of a real cluster.
type clusterAdmin struct {
	client.Admin
	c *client.Client
}

func (a clusterAdmin) StatFS(ctx context.Context) (client.FSStats, error) { return a.c.StatFS(ctx) }

func callerOf(ids cli.Identity) client.Caller {
	return client.Caller{UID: ids.UID, GID: ids.GID, Groups: ids.Groups}
}

func newClusterFS(env *cli.Env, c *client.Client, properties cli.Properties) *FS {
	as := c.CountsAs(callerOf(env.IDs))
	fsys := &FS{Client: c, Cluster: clusterAdmin{c.Admin(), c}, env: env, properties: properties, IDs: cli.Identity{UID: as.UID, GID: as.GID, Groups: as.Groups}}
	if env.WrapAdmin != nil {
		fsys.Cluster = env.WrapAdmin(c)
	}
	return fsys
}

// URI returns "dfs://host:port" of the cluster's first master.
func (c *FS) URI() string { return cli.Scheme + c.Masters()[0] }

// May reports whether the mode and ACL of an inode grant the user an access: want is 4 to read, 2
// to write, 1 to execute.
func (c *FS) May(info *FileInfo, want fs.FileMode) bool {
	return c.IDs.UID == 0 || info.CheckAccess(callerOf(c.IDs), client.ACLPerm(want)) == nil
}

// FileInfo is what the shell prints about one inode. Name is the last name of the path asked for.
type FileInfo struct {
	client.Attr
	Name string
	dir  client.Dir // the same inode, for client.Below
}

// HasACL reports whether the inode has an access ACL or a default ACL.
func (i *FileInfo) HasACL() bool { return i.ACL != "" || i.DefaultACL != "" }

func infoOf(i *client.FileInfo, err error) (FileInfo, error) {
	if err != nil {
		return FileInfo{}, err
	}
	return FileInfo{i.Attr, i.Name(), i.Dir()}, nil
}

// stat and lstat do not explain errors, so explanations can use them.
func (c *FS) stat(ctx context.Context, path string) (FileInfo, error) {
	return infoOf(c.Peek(ctx, path, false))
}

func (c *FS) lstat(ctx context.Context, path string) (FileInfo, error) {
	return infoOf(c.Peek(ctx, path, true))
}

// The following methods wrap the client's calls, each with the access that it needs. Creating
// a name needs write access to the parent, which is the deepest existing inode on the path.

// Stat follows a final symbolic link. It does not wait long for an exact size; see
// client.Attr.SizeIsBound.
func (c *FS) Stat(ctx context.Context, path string) (FileInfo, error) {
	info, err := c.stat(ctx, path)
	if errors.Is(err, fs.ErrPermission) && path != "/" {
		if parent, parentErr := c.stat(ctx, ParentOf(path)); parentErr == nil {
			if text := c.protectedSymlink(ctx, path, &parent); text != "" {
				return info, &cli.Refusal{Text: "Permission denied: " + text, Err: err}
			}
		}
	}
	return info, c.Explain(ctx, err, toSearch, ParentOf(path))
}

// Lstat is like Stat, but does not follow a final symbolic link.
func (c *FS) Lstat(ctx context.Context, path string) (FileInfo, error) {
	info, err := c.lstat(ctx, path)
	return info, c.Explain(ctx, err, toSearch, ParentOf(path))
}

// ReadDir calls each for every entry in byte order of name, until each returns an error. It needs
// search permission too, without which the master lists only names.
func (c *FS) ReadDir(ctx context.Context, path string, each func(FileInfo) error) error {
	err := c.ReadDirFunc(ctx, path, "", func(i *client.FileInfo) error {
		if i.Attr.Nlink == 0 {
			return client.ErrPermission
		}
		return each(FileInfo{i.Attr, i.Name(), i.Dir()})
	})
	return c.Explain(ctx, err, toList, path)
}

// Mkdir creates a directory and returns its attributes.
func (c *FS) Mkdir(ctx context.Context, path string, perm fs.FileMode) (FileInfo, error) {
	info, err := infoOf(c.NewDir(ctx, path, perm))
	return info, c.Explain(ctx, err, toWrite, path)
}

// MkdirAll also creates missing parents, and succeeds if the directory exists.
func (c *FS) MkdirAll(ctx context.Context, path string, perm fs.FileMode) error {
	return c.Explain(ctx, c.Client.MkdirAll(ctx, path, perm), toWrite, path)
}

// Symlink creates a symbolic link at path.
func (c *FS) Symlink(ctx context.Context, target, path string) error {
	return c.Explain(ctx, c.Client.Symlink(ctx, target, path), toWrite, path)
}

// Link creates a hard link.
func (c *FS) Link(ctx context.Context, old, new string) error {
	err := c.Client.Link(ctx, old, new)
	if errors.Is(err, client.ErrNotPermitted) {
		if info, infoErr := c.lstat(ctx, old); infoErr == nil && !info.Mode.IsDir() {
			return &cli.Refusal{Text: "Permission denied: to create a hard link, you must own the file or have read and write access to it: user=" +
				c.user() + ", inode=" + c.inode(old, info), Err: err}
		}
	}
	return c.Explain(ctx, err, toWrite, new)
}

// Remove removes one file, link or empty directory.
func (c *FS) Remove(ctx context.Context, path string) error {
	return c.explainRename(ctx, c.Client.Remove(ctx, path), path)
}

// RemoveAll removes a whole tree, on the master.
func (c *FS) RemoveAll(ctx context.Context, path string) error {
	err := c.Client.RemoveAll(ctx, path)
	explained := c.explainRename(ctx, err, path)
	var known *cli.Refusal
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, client.ErrOutside) || errors.Is(err, client.ErrNotPermitted) && errors.As(explained, &known) ||
		c.denied(ctx, toWrite, ParentOf(path)) != "" || c.denied(ctx, toWrite, path) != "" {
		return explained
	}
	if errors.Is(err, client.ErrNotPermitted) && c.IDs.UID == 0 { // only an inode flag can stop root
		return &cli.Refusal{Text: "Operation not permitted: an entry below \"" + path + "\" is immutable or append-only; find it with lsattr -R on a mount", Err: err}
	}
	return &cli.Refusal{Text: "Permission denied: user=" + c.user() + " lacks permission to remove some entries below \"" + path + "\"", Err: err}
}

// Rename moves old to new. Without replace, an existing new is fs.ErrExist.
func (c *FS) Rename(ctx context.Context, old, new string, replace bool) error {
	rename := c.RenameNoReplace
	if replace {
		rename = c.Client.Rename
	}
	return c.explainRename(ctx, rename(ctx, old, new), old, new)
}

// Chmod sets the permission bits.
func (c *FS) Chmod(ctx context.Context, path string, mode fs.FileMode) error {
	return c.explainOwnerOnly(ctx, c.Client.Chmod(ctx, path, mode), "permissions", path)
}

// SetACL replaces the access ACL.
func (c *FS) SetACL(ctx context.Context, path string, entries []client.ACLEntry) error {
	return c.explainOwnerOnly(ctx, c.Client.SetACL(ctx, path, entries), "ACL", path)
}

// SetDefaultACL replaces a directory's default ACL.
func (c *FS) SetDefaultACL(ctx context.Context, path string, entries []client.ACLEntry) error {
	return c.explainOwnerOnly(ctx, c.Client.SetDefaultACL(ctx, path, entries), "ACL", path)
}

// XattrNames lists the extended attributes, except those that hold ACLs.
func (c *FS) XattrNames(ctx context.Context, path string) ([]string, error) {
	names, err := c.Listxattr(ctx, path)
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "system.") }), c.Explain(ctx, err, ToRead, path)
}

// SetXattr creates or replaces an extended attribute.
func (c *FS) SetXattr(ctx context.Context, path, name string, value []byte) error {
	return c.Explain(ctx, c.Setxattr(ctx, path, name, value, client.XattrSet), toWrite, path)
}

// RemoveXattr removes an extended attribute.
func (c *FS) RemoveXattr(ctx context.Context, path, name string) error {
	return c.Explain(ctx, c.Removexattr(ctx, path, name), toWrite, path)
}

// Checksum returns the CRC-32C of a file's bytes.
func (c *FS) Checksum(ctx context.Context, path string) (uint32, error) {
	sum, err := c.Client.Checksum(ctx, path)
	return sum, c.Explain(ctx, err, ToRead, path)
}

// Chown leaves an id of -1 as it is and does not follow a final symbolic link.
func (c *FS) Chown(ctx context.Context, path string, uid, gid int) error {
	return c.explainOwnerOnly(ctx, c.Lchown(ctx, path, uid, gid), "ownership", path)
}

// Chtimes leaves a zero time as it is.
func (c *FS) Chtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return c.explainOwnerOnly(ctx, c.Client.Chtimes(ctx, path, atime, mtime), "times", path)
}

// Lchtimes is like Chtimes, but does not follow a final symbolic link.
func (c *FS) Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return c.explainOwnerOnly(ctx, c.Client.Lchtimes(ctx, path, atime, mtime), "times", path)
}

// Truncate sets a file's length.
func (c *FS) Truncate(ctx context.Context, path string, length int64) error {
	return c.Explain(ctx, c.Client.Truncate(ctx, path, length), toWrite, path)
}

// SetReplication sets the number of replicas of a file's chunks.
func (c *FS) SetReplication(ctx context.Context, path string, n int) error {
	return c.Explain(ctx, c.Client.SetReplication(ctx, path, n), toWrite, path)
}

// Open opens a file for reading.
func (c *FS) Open(ctx context.Context, path string) (FileReader, error) {
	f, err := c.Client.Open(ctx, path)
	if err != nil {
		return FileReader{}, c.Explain(ctx, err, ToRead, path)
	}
	return FileReader{f.WithContext(ctx)}, nil
}

// Create creates a regular file, or fails with fs.ErrExist. large is a hint that the file will
// exceed dfs.InlineMax bytes.
func (c *FS) Create(ctx context.Context, path string, perm fs.FileMode, large bool) (*Writer, error) {
	layout, err := c.properties.Layout()
	if err != nil {
		return nil, err
	}
	layout.Large = large
	f, err := c.CreateFile(ctx, path, os.O_WRONLY|os.O_EXCL, perm, layout)
	return NewWriter(ctx, f, c.Explain(ctx, err, toWrite, path))
}

// OpenAppend opens an existing file so that every write goes to its end.
func (c *FS) OpenAppend(ctx context.Context, path string) (*Writer, error) {
	f, err := c.OpenFile(ctx, path, os.O_WRONLY|os.O_APPEND, 0)
	return NewWriter(ctx, f, c.Explain(ctx, err, toWrite, path))
}

// WriteSmall atomically creates a whole file of at most dfs.InlineMax bytes, or fails with
// fs.ErrExist.
func (c *FS) WriteSmall(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	layout, err := c.properties.Layout()
	switch {
	case err != nil:
	case layout == client.CreateOptions{}:
		err = c.WriteNewFile(ctx, path, data, perm)
	default:
		err = c.publishSmall(ctx, path, data, perm, layout)
	}
	return c.Explain(ctx, err, toWrite, path)
}

// publishSmall is WriteNewFile for a file with its own layout.
func (c *FS) publishSmall(ctx context.Context, path string, data []byte, perm fs.FileMode, layout client.CreateOptions) error {
	f, err := c.CreateUnnamedFile(ctx, ParentOf(path), perm, layout)
	if err != nil {
		return err
	}
	f = f.WithContext(ctx)
	defer func() { _ = f.Close() }() // a published file is already synced
	if _, err := f.Write(data); err != nil {
		return err
	}
	var b client.Batch
	b.If(client.Absent(path))
	b.Publish(f, path)
	if err = c.Commit(ctx, &b); errors.Is(err, client.ErrConflict) {
		return fs.ErrExist
	}
	return err
}

// Chunks returns a file's chunks with their replicas.
func (c *FS) Chunks(ctx context.Context, path string) ([]client.ChunkInfo, error) {
	chunks, err := c.Cluster.Chunks(ctx, path)
	return chunks, c.Explain(ctx, err, ToRead, path)
}

// Fsck calls each for every problem under path and returns the totals.
func (c *FS) Fsck(ctx context.Context, path string, o client.FsckOptions, each func(client.Finding) error) (*client.FsckTotals, error) {
	t, err := c.Cluster.Fsck(ctx, path, o, each)
	return t, c.Explain(ctx, err, toList, path)
}

// ValidReplicas counts the valid replicas or fragments of a chunk.
func ValidReplicas(c client.ChunkInfo) int {
	n := 0
	for _, r := range c.Replicas {
		if r.State == "valid" {
			n++
		}
	}
	return n
}
