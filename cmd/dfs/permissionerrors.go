package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"dfs/client"
)

// explainingRemote wraps a remote so that permission errors name the user, the access and the
// inode, as in HDFS. The master alone decides. The wrapper looks up the attributes afterwards, only
// for the message.
type explainingRemote struct {
	remote
	env *environ
	ids identity // the identity that the cluster maps the user to
}

// refusal is an error whose text is a complete message, so the shell adds no path to it.
type refusal struct {
	text string
	err  error
}

func (r *refusal) Error() string { return r.text }
func (r *refusal) Unwrap() error { return r.err }

// access is a permission that an operation needs on an inode, with its name in HDFS.
type access struct {
	name string
	bits fs.FileMode // the argument for identity.may
}

// The kinds of access.
var (
	toRead   = access{"READ", 4}
	toWrite  = access{"WRITE", 2}
	toSearch = access{"EXECUTE", 1}
	toList   = access{"READ_EXECUTE", 5}
)

func (r explainingRemote) user() string {
	is := r.env.names.User(r.env.ids.uid)
	if r.ids.uid == r.env.ids.uid {
		return is
	}
	return fmt.Sprintf("%s (as %s counts here: see 'dfs admin token --help')", r.env.names.User(r.ids.uid), is)
}

// inode describes an inode by path, owner, group and permissions.
func (r explainingRemote) inode(path string, info fileInfo) string {
	return fmt.Sprintf("\"%s\":%s:%s:%s", path, r.env.names.User(info.UID), r.env.names.Group(info.GID), modeText(info.Mode))
}

// explain replaces a permission error on one of the paths by an error that names the inode that
// denied access. It returns other errors unchanged.
func (r explainingRemote) explain(ctx context.Context, err error, need access, paths ...string) error {
	var known *refusal
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, client.ErrOutside) || errors.As(err, &known) {
		return err
	}
	if flagged := r.explainFlags(ctx, err, paths...); flagged != nil {
		return flagged
	}
	for _, path := range paths {
		if text := r.denied(ctx, need, path); text != "" {
			return &refusal{"Permission denied: user=" + r.user() + ", " + text, err}
		}
	}
	return &refusal{fmt.Sprintf("Permission denied: user=%s, access=%s, path=\"%s\"", r.user(), need.name, paths[len(paths)-1]), err}
}

// explainFlags returns an error that names the immutable or append-only flag on one of the paths or
// on its parent. It returns nil if there is no such flag.
func (r explainingRemote) explainFlags(ctx context.Context, err error, paths ...string) error {
	if !errors.Is(err, client.ErrNotPermitted) {
		return nil
	}
	for _, path := range paths {
		for _, at := range []string{path, parentOf(path)} {
			switch info, _ := r.remote.Stat(ctx, at); {
			case info.Flags&client.Immutable != 0:
				return &refusal{"Operation not permitted: \"" + at + "\" is immutable; root ends that on a mount, with chattr -i", err}
			case info.Flags&client.AppendOnly != 0:
				return &refusal{"Operation not permitted: \"" + at + "\" is append-only; root ends that on a mount, with chattr -a", err}
			}
		}
	}
	return nil
}

// denied describes the first inode along path that denies the user access, or returns "". If path
// does not exist, it checks need on the deepest existing directory.
func (r explainingRemote) denied(ctx context.Context, need access, path string) string {
	last, lastPath := fileInfo{}, ""
	for at := range prefixes(path) {
		if lastPath != "" && !r.ids.may(&last, toSearch.bits) {
			need = toSearch
			break
		}
		info, err := r.remote.Stat(ctx, at)
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return r.protectedSymlink(ctx, at, &last)
		}
		last, lastPath = info, at
	}
	if lastPath == "" || r.ids.may(&last, need.bits) {
		return ""
	}
	return "access=" + need.name + ", inode=" + r.inode(lastPath, last)
}

// protectedSymlink describes the symbolic link at path if the master refuses to follow it, because
// another user may have planted it in a world-writable sticky directory such as /tmp.
func (r explainingRemote) protectedSymlink(ctx context.Context, path string, parent *fileInfo) string {
	link, err := r.remote.Lstat(ctx, path)
	if err != nil || link.Mode&fs.ModeSymlink == 0 || parent.Mode&fs.ModeSticky == 0 || parent.Mode&0o002 == 0 ||
		link.UID == r.ids.uid || link.UID == parent.UID {
		return ""
	}
	return "a symbolic link of somebody else's is not followed in a directory with the sticky bit: " + r.inode(path, link)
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
func (r explainingRemote) explainOwnerOnly(ctx context.Context, err error, doing, path string) error {
	if !errors.Is(err, client.ErrNotPermitted) {
		return r.explain(ctx, err, toWrite, path)
	}
	if info, _ := r.remote.Stat(ctx, path); info.Flags&(client.Immutable|client.AppendOnly) != 0 {
		return r.explainFlags(ctx, err, path)
	}
	return &refusal{fmt.Sprintf("changing %s of '%s': Permission denied. user=%s is not the owner of inode=%s", doing, path, r.user(), path), err}
}

// explainRename is explain for removals and renames. In a sticky directory only the owner of the
// entry or of the directory may do these.
func (r explainingRemote) explainRename(ctx context.Context, err error, paths ...string) error {
	var parents []string
	for _, path := range paths {
		parents = append(parents, parentOf(path))
	}
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	if !errors.Is(err, client.ErrNotPermitted) {
		asked := parents
		for _, path := range paths { // emptying or moving a directory needs write access to it, too
			if info, err := r.remote.Lstat(ctx, path); err == nil && info.Mode.IsDir() {
				asked = append(asked, path)
			}
		}
		return r.explain(ctx, err, toWrite, asked...)
	}
	for i, path := range paths {
		info, infoErr := r.remote.Lstat(ctx, path)
		parent, parentErr := r.remote.Stat(ctx, parents[i])
		if infoErr == nil && parentErr == nil && parent.Mode&fs.ModeSticky != 0 && info.UID != r.ids.uid && parent.UID != r.ids.uid {
			return &refusal{fmt.Sprintf("Permission denied by sticky bit: user=%s, path=%s, parent=%s", r.user(),
				r.inode(path, info), r.inode(parents[i], parent)), err}
		}
	}
	return cmp.Or(r.explainFlags(ctx, err, paths...), err)
}

// The following methods wrap the remote's operations, each with the access that it needs. Creating
// a name needs write access to the parent, which is the deepest existing inode on the path.

func (r explainingRemote) Stat(ctx context.Context, path string) (fileInfo, error) {
	info, err := r.remote.Stat(ctx, path)
	if errors.Is(err, fs.ErrPermission) && path != "/" {
		if parent, parentErr := r.remote.Stat(ctx, parentOf(path)); parentErr == nil {
			if text := r.protectedSymlink(ctx, path, &parent); text != "" {
				return info, &refusal{"Permission denied: " + text, err}
			}
		}
	}
	return info, r.explain(ctx, err, toSearch, parentOf(path))
}

func (r explainingRemote) Lstat(ctx context.Context, path string) (fileInfo, error) {
	info, err := r.remote.Lstat(ctx, path)
	return info, r.explain(ctx, err, toSearch, parentOf(path))
}

func (r explainingRemote) ReadDir(ctx context.Context, path string, each func(fileInfo) error) error {
	return r.explain(ctx, r.remote.ReadDir(ctx, path, each), toList, path)
}

func (r explainingRemote) Mkdir(ctx context.Context, path string, perm fs.FileMode) (fileInfo, error) {
	info, err := r.remote.Mkdir(ctx, path, perm)
	return info, r.explain(ctx, err, toWrite, path)
}

func (r explainingRemote) MkdirAll(ctx context.Context, path string, perm fs.FileMode) error {
	return r.explain(ctx, r.remote.MkdirAll(ctx, path, perm), toWrite, path)
}

func (r explainingRemote) Symlink(ctx context.Context, target, path string) error {
	return r.explain(ctx, r.remote.Symlink(ctx, target, path), toWrite, path)
}

func (r explainingRemote) Link(ctx context.Context, old, new string) error {
	err := r.remote.Link(ctx, old, new)
	if errors.Is(err, client.ErrNotPermitted) {
		if info, infoErr := r.remote.Lstat(ctx, old); infoErr == nil && !info.Mode.IsDir() {
			return &refusal{"Permission denied: only who owns a file, or may read and write it, makes a hard link to it: user=" +
				r.user() + ", inode=" + r.inode(old, info), err}
		}
	}
	return r.explain(ctx, err, toWrite, new)
}

func (r explainingRemote) Remove(ctx context.Context, path string) error {
	return r.explainRename(ctx, r.remote.Remove(ctx, path), path)
}

func (r explainingRemote) RemoveAll(ctx context.Context, path string) error {
	err := r.remote.RemoveAll(ctx, path)
	explained := r.explainRename(ctx, err, path)
	var known *refusal
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, client.ErrOutside) || errors.Is(err, client.ErrNotPermitted) && errors.As(explained, &known) ||
		r.denied(ctx, toWrite, parentOf(path)) != "" || r.denied(ctx, toWrite, path) != "" {
		return explained
	}
	if errors.Is(err, client.ErrNotPermitted) && r.ids.uid == 0 { // only an inode flag can stop root
		return &refusal{"Operation not permitted: something in \"" + path + "\" is immutable or append-only; lsattr -R on a mount shows what", err}
	}
	return &refusal{"Permission denied: user=" + r.user() + " may not remove all that is in \"" + path + "\"", err}
}

func (r explainingRemote) Rename(ctx context.Context, old, new string, replace bool) error {
	return r.explainRename(ctx, r.remote.Rename(ctx, old, new, replace), old, new)
}

func (r explainingRemote) Chmod(ctx context.Context, path string, mode fs.FileMode) error {
	return r.explainOwnerOnly(ctx, r.remote.Chmod(ctx, path, mode), "permissions", path)
}

func (r explainingRemote) SetACL(ctx context.Context, path string, entries []client.ACLEntry) error {
	return r.explainOwnerOnly(ctx, r.remote.SetACL(ctx, path, entries), "ACL", path)
}

func (r explainingRemote) SetDefaultACL(ctx context.Context, path string, entries []client.ACLEntry) error {
	return r.explainOwnerOnly(ctx, r.remote.SetDefaultACL(ctx, path, entries), "ACL", path)
}

func (r explainingRemote) Checksum(ctx context.Context, path string) (uint32, error) {
	sum, err := r.remote.Checksum(ctx, path)
	return sum, r.explain(ctx, err, toRead, path)
}

func (r explainingRemote) Chown(ctx context.Context, path string, uid, gid int) error {
	return r.explainOwnerOnly(ctx, r.remote.Chown(ctx, path, uid, gid), "ownership", path)
}

func (r explainingRemote) Chtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return r.explainOwnerOnly(ctx, r.remote.Chtimes(ctx, path, atime, mtime), "times", path)
}

func (r explainingRemote) Truncate(ctx context.Context, path string, length int64) error {
	return r.explain(ctx, r.remote.Truncate(ctx, path, length), toWrite, path)
}

func (r explainingRemote) SetReplication(ctx context.Context, path string, n int) error {
	return r.explain(ctx, r.remote.SetReplication(ctx, path, n), toWrite, path)
}

func (r explainingRemote) Open(ctx context.Context, path string) (reader, error) {
	f, err := r.remote.Open(ctx, path)
	return f, r.explain(ctx, err, toRead, path)
}

func (r explainingRemote) Create(ctx context.Context, path string, perm fs.FileMode, large bool) (writer, error) {
	f, err := r.remote.Create(ctx, path, perm, large)
	return f, r.explain(ctx, err, toWrite, path)
}

func (r explainingRemote) OpenAppend(ctx context.Context, path string) (writer, error) {
	f, err := r.remote.OpenAppend(ctx, path)
	return f, r.explain(ctx, err, toWrite, path)
}

func (r explainingRemote) WriteSmall(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	return r.explain(ctx, r.remote.WriteSmall(ctx, path, data, perm), toWrite, path)
}

func (r explainingRemote) Chunks(ctx context.Context, path string) ([]client.ChunkInfo, error) {
	chunks, err := r.remote.Chunks(ctx, path)
	return chunks, r.explain(ctx, err, toRead, path)
}

func (r explainingRemote) Fsck(ctx context.Context, path string, each func(finding) error) (client.FsckTotals, error) {
	t, err := r.remote.Fsck(ctx, path, each)
	return t, r.explain(ctx, err, toList, path)
}
