package shell

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// This file explains permission errors as HDFS does, by the user, the access and the inode. The
// master alone decides. The shell looks up the attributes afterwards, only for the message.

// access is a permission that an operation needs on an inode, with its name in HDFS.
type access struct {
	name string
	bits fs.FileMode // the argument for FS.may
}

// The kinds of access.
var (
	ToRead   = access{"READ", 4}
	toWrite  = access{"WRITE", 2}
	toSearch = access{"EXECUTE", 1}
	toList   = access{"READ_EXECUTE", 5}
)

func (c *FS) user() string {
	is := c.env.Names.User(c.env.IDs.UID)
	if c.IDs.UID == c.env.IDs.UID {
		return is
	}
	return fmt.Sprintf("%s (%s is mapped to this user: see 'dfs admin token --help')", c.env.Names.User(c.IDs.UID), is)
}

// inode describes an inode by path, owner, group and permissions.
func (c *FS) inode(path string, info FileInfo) string {
	return fmt.Sprintf("\"%s\":%s:%s:%s", path, c.env.Names.User(info.UID), c.env.Names.Group(info.GID), cli.ModeText(info.Mode))
}

// Explain replaces a permission error on one of the paths by an error that names the inode that
// denied access. It returns other errors unchanged.
func (c *FS) Explain(ctx context.Context, err error, need access, paths ...string) error {
	var known *cli.Refusal
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, client.ErrOutside) || errors.As(err, &known) {
		return err
	}
	if flagged := c.explainFlags(ctx, err, paths...); flagged != nil {
		return flagged
	}
	for _, path := range paths {
		if text := c.denied(ctx, need, path); text != "" {
			return &cli.Refusal{Text: "Permission denied: user=" + c.user() + ", " + text, Err: err}
		}
	}
	return &cli.Refusal{Text: fmt.Sprintf("Permission denied: user=%s, access=%s, path=\"%s\"", c.user(), need.name, paths[len(paths)-1]), Err: err}
}

// explainFlags returns an error that names the immutable or append-only flag on one of the paths or
// on its parent. It returns nil if there is no such flag.
func (c *FS) explainFlags(ctx context.Context, err error, paths ...string) error {
	if !errors.Is(err, client.ErrNotPermitted) {
		return nil
	}
	for _, path := range paths {
		for _, at := range []string{path, ParentOf(path)} {
			switch info, _ := c.stat(ctx, at); {
			case info.Flags&client.Immutable != 0:
				return &cli.Refusal{Text: "Operation not permitted: \"" + at + "\" is immutable; root can clear the flag with chattr -i on a mount", Err: err}
			case info.Flags&client.AppendOnly != 0:
				return &cli.Refusal{Text: "Operation not permitted: \"" + at + "\" is append-only; root can clear the flag with chattr -a on a mount", Err: err}
			}
		}
	}
	return nil
}

// denied describes the first inode along path that denies the user access, or returns "". If path
// does not exist, it checks need on the deepest existing directory.
func (c *FS) denied(ctx context.Context, need access, path string) string {
	last, lastPath := FileInfo{}, ""
	for at := range prefixes(path) {
		if lastPath != "" && !c.May(&last, toSearch.bits) {
			need = toSearch
			break
		}
		info, err := c.stat(ctx, at)
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return c.protectedSymlink(ctx, at, &last)
		}
		last, lastPath = info, at
	}
	if lastPath == "" || c.May(&last, need.bits) {
		return ""
	}
	return "access=" + need.name + ", inode=" + c.inode(lastPath, last)
}

// protectedSymlink describes the symbolic link at path if the master refuses to follow it, because
// another user may have planted it in a world-writable sticky directory such as /tmp.
func (c *FS) protectedSymlink(ctx context.Context, path string, parent *FileInfo) string {
	link, err := c.lstat(ctx, path)
	if err != nil || link.Mode&fs.ModeSymlink == 0 || parent.Mode&fs.ModeSticky == 0 || parent.Mode&0o002 == 0 ||
		link.UID == c.IDs.UID || link.UID == parent.UID {
		return ""
	}
	return "cannot follow another user's symbolic link in a sticky directory: " + c.inode(path, link)
}

// prefixes yields "/", "/a" and "/a/b" for /a/b.
func prefixes(path string) func(yield func(string) bool) {
	return func(yield func(string) bool) {
		if !yield("/") {
			return
		}
		for i := 1; i <= len(path); i++ {
			if (i == len(path) || path[i] == '/') && path[i-1] != '/' && !yield(path[:i]) {
				return
			}
		}
	}
}

// explainOwnerOnly is explain for operations that only the owner may do.
func (c *FS) explainOwnerOnly(ctx context.Context, err error, doing, path string) error {
	if !errors.Is(err, client.ErrNotPermitted) {
		return c.Explain(ctx, err, toWrite, path)
	}
	if info, _ := c.stat(ctx, path); info.Flags&(client.Immutable|client.AppendOnly) != 0 {
		return c.explainFlags(ctx, err, path)
	}
	return &cli.Refusal{Text: fmt.Sprintf("changing %s of '%s': Permission denied. user=%s is not the owner of inode=%s", doing, path, c.user(), path), Err: err}
}

// explainRename is explain for removals and renames. In a sticky directory only the owner of the
// entry or of the directory may do these.
func (c *FS) explainRename(ctx context.Context, err error, paths ...string) error {
	var parents []string
	for _, path := range paths {
		parents = append(parents, ParentOf(path))
	}
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	if !errors.Is(err, client.ErrNotPermitted) {
		asked := parents
		for _, path := range paths { // emptying or moving a directory needs write access to it, too
			if info, err := c.lstat(ctx, path); err == nil && info.Mode.IsDir() {
				asked = append(asked, path)
			}
		}
		return c.Explain(ctx, err, toWrite, asked...)
	}
	for i, path := range paths {
		info, infoErr := c.lstat(ctx, path)
		parent, parentErr := c.stat(ctx, parents[i])
		if infoErr == nil && parentErr == nil && parent.Mode&fs.ModeSticky != 0 && info.UID != c.IDs.UID && parent.UID != c.IDs.UID {
			return &cli.Refusal{Text: fmt.Sprintf("Permission denied by sticky bit: user=%s, path=%s, parent=%s", c.user(),
				c.inode(path, info), c.inode(parents[i], parent)), Err: err}
		}
	}
	return cmp.Or(c.explainFlags(ctx, err, paths...), err)
}
