// Package trashcan moves files into a user's trash, and finds them there (docs/admin/trash.md). The
// shell and the gateway share it. It is implementation and may change.
//
// A file only ever goes into a private directory: one that belongs to the user, has mode 700 and
// has no quota. The modes of the directories above do not suffice, because a removed directory
// keeps its inode, and other users may have it as their working directory.
package trashcan

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/accounts"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/trash"
)

// attempts bounds the names that are tried for one entry of the trash, and the retries after the
// leader has renamed Current.
const attempts = 100

// Refusal says in a sentence why the trash cannot be used.
type Refusal string

func (r Refusal) Error() string { return string(r) }

func refusef(format string, args ...any) error { return Refusal(fmt.Sprintf(format, args...)) }

// Can is one user's trash. It is not safe for concurrent use.
type Can struct {
	FS    *client.Client // acts as the user
	Root  string         // the trash's absolute path
	UID   uint32         // the id that the cluster gives the user
	Names *accounts.Names
	Now   func() time.Time

	// The directory of the latest file: as it was given, without symbolic links, and its
	// counterpart in the trash.
	givenDir, realDir string
	trashDir          directory

	made []string // the directories of the trash that the running Put has created
}

// directory is a directory of the trash. info is nil if it is unknown.
type directory struct {
	path string
	info *client.FileInfo
}

// Put moves the entry at an absolute path into the trash, and returns its new path. It returns ""
// and changes nothing if the entry is in this trash already. It never deletes or replaces a file.
func (c *Can) Put(ctx context.Context, p string) (to string, err error) {
	// The real path decides, because a path that begins with the trash can lead out of it.
	parent, name := path.Split(p)
	if parent != c.givenDir {
		dir, err := RealPath(ctx, c.FS, parent)
		if err != nil {
			return "", err
		}
		c.givenDir, c.realDir, c.trashDir = parent, dir, directory{}
	}
	switch resolved := path.Join(c.realDir, name); {
	case strings.HasPrefix(resolved+"/", c.Root+"/"):
		return "", nil
	case strings.HasPrefix(c.Root, resolved+"/"):
		return "", Refusal("it contains the trash")
	}
	if err := c.checkDiscard(ctx, p); err != nil {
		return "", err
	}
	c.made = nil
	if to, err = c.move(ctx, p, name); err != nil {
		for _, made := range slices.Backward(c.made) { // they would use up names of a quota
			_ = c.FS.Rmdir(ctx, made) // it fails if another command has used the directory
		}
	}
	return to, err
}

// ErrNotRemovable refuses a tree that its user could not delete either.
const ErrNotRemovable Refusal = "it contains files that you may not remove"

// checkDiscard refuses a tree with other users' files that the leader would delete, but that this
// user could not.
func (c *Can) checkDiscard(ctx context.Context, p string) error {
	err := c.FS.CheckDiscard(ctx, p)
	e, ok := errors.AsType[*fs.PathError](err)
	switch {
	case !ok || e.Op != "discard": // p itself is the problem
		return err
	case errors.Is(err, fs.ErrPermission), errors.Is(err, dfserr.ErrNotPermitted):
		return ErrNotRemovable
	case errors.Is(err, dfserr.ErrNotEmpty): // the rename names the snapshots
		return nil
	}
	return err
}

// move renames p, which has that name in realDir, into Current.
func (c *Can) move(ctx context.Context, p, name string) (string, error) {
	var err error
	for attempt := range attempts {
		taken := errors.Is(err, fs.ErrExist)
		var into directory
		if into, err = c.counterpart(ctx); err == nil {
			to := into.path + "/" + c.name(name, attempt, taken)
			// Below names the directory that was checked, even if its name has been replaced since.
			if err = c.FS.RenameNoReplace(client.Below(ctx, into.path, into.info.Dir()), p, to); err == nil {
				return to, nil
			}
		}
		switch {
		case errors.Is(err, fs.ErrExist):
		case dfserr.IsGone(err):
			// Either p is gone, or a directory of the trash has been renamed or deleted.
			if _, err := c.FS.Peek(ctx, p, true); err != nil {
				return "", err
			}
		default:
			return "", err
		}
	}
	return "", err
}

// counterpart returns the directory in Current for realDir, and creates it if necessary.
func (c *Can) counterpart(ctx context.Context) (directory, error) {
	if known := c.trashDir; known.info != nil { // it may be in a checkpoint by now, which expires earlier
		if info, err := c.FS.Peek(ctx, known.path, true); err == nil && info.Attr.Inode == known.info.Attr.Inode && c.private(info) {
			return known, nil
		}
	}
	at, err := c.current(ctx)
	for name := range strings.FieldsFuncSeq(c.realDir, func(r rune) bool { return r == '/' }) {
		if err == nil {
			at, err = c.subdir(ctx, at.path, name)
		}
	}
	if err == nil {
		c.trashDir = at
	}
	return at, err
}

// Open describes the trash's root, or returns ErrNotExist. It refuses a trash that the leader would
// not empty, and one that belongs to another user.
func (c *Can) Open(ctx context.Context) (*client.FileInfo, error) { return c.open(ctx, false) }

// open is Open. With create, it makes the missing directories.
func (c *Can) open(ctx context.Context, create bool) (info *client.FileInfo, err error) {
	home := path.Dir(c.Root)
	for _, dir := range []string{path.Dir(home), home, c.Root} {
		switch {
		case !create:
			info, err = c.FS.Peek(ctx, dir, true)
		case dir == trash.Homes:
			info, _, err = c.lstatOrMkdir(ctx, dir, 0o755) // all users need it
		default:
			info, _, err = c.lstatOrMkdir(ctx, dir, 0o700)
		}
		switch {
		case err != nil:
			return nil, err
		case info.Mode()&fs.ModeSymlink != 0:
			return nil, refusef("%q is a symbolic link, but the trash needs a directory there", dir)
		case !info.IsDir():
			return nil, refusef("%q is a file, but the trash needs a directory there", dir)
		}
	}
	if info.Attr.UID != c.UID && info.Attr.UID != 0 {
		return nil, refusef("%q belongs to another user, %s", c.Root, c.Names.User(info.Attr.UID))
	}
	return info, nil
}

// current returns Current, after making it private. The leader would not empty a directory of
// another name, so current cannot avoid one that belongs to another user.
func (c *Can) current(ctx context.Context) (directory, error) {
	if _, err := c.open(ctx, true); err != nil {
		return directory{}, err
	}
	p := c.Root + "/" + trash.Current
	info, made, err := c.lstatOrMkdir(ctx, p, 0o700)
	switch {
	case err != nil || made:
	case !info.IsDir():
		err = refusef("%q is not a directory", p)
	case info.Attr.UID != c.UID:
		err = refusef("%q belongs to another user, %s", p, c.Names.User(info.Attr.UID))
	case !c.private(info):
		err = c.FS.Chmod(client.Below(ctx, p, info.Dir()), p, 0o700)
	}
	return directory{p, info}, err
}

// subdir returns a private directory in dir. It has the given name, unless something else is there.
func (c *Can) subdir(ctx context.Context, dir, name string) (directory, error) {
	for attempt := range attempts {
		p := dir + "/" + c.name(name, attempt, attempt > 0)
		info, made, err := c.lstatOrMkdir(ctx, p, 0o700)
		if made {
			// Only a plain creation may exceed a limit on names, so this is a second call. Its
			// failure must not prevent the removal: readers allow for unmarked directories.
			_ = c.FS.Setxattr(client.Below(ctx, p, info.Dir()), p, trash.Mark, []byte(name), client.XattrCreate)
		}
		if err != nil || made {
			return directory{p, info}, err
		}
		if !c.private(info) {
			continue
		}
		if s, _, err := c.FS.Sums(ctx, p); err != nil || !s.Quota.IsSet() {
			return directory{p, info}, err
		}
	}
	return directory{}, refusef("%q has no free name for the directory %q", dir, name)
}

// private reports whether only the user has access to a directory. If it has an ACL, the group's
// bits are the mask, so the named users and groups have no access either.
func (c *Can) private(info *client.FileInfo) bool {
	return info.IsDir() && info.Attr.UID == c.UID && info.Mode().Perm() == 0o700
}

// lstatOrMkdir describes what is at p, after creating a directory there if there is nothing.
func (c *Can) lstatOrMkdir(ctx context.Context, p string, perm fs.FileMode) (info *client.FileInfo, made bool, err error) {
	if info, err = c.FS.Peek(ctx, p, true); !errors.Is(err, fs.ErrNotExist) {
		return info, false, err
	}
	if info, err = c.FS.NewDir(ctx, p, perm); errors.Is(err, fs.ErrExist) {
		info, err = c.FS.Peek(ctx, p, true)
		return info, false, err
	}
	if err == nil && len(p) >= len(c.Root) {
		c.made = append(c.made, p)
	}
	return info, err == nil, err
}

// name returns the name for an entry of the trash. If the original is taken, it appends the time in
// milliseconds, as HDFS does.
func (c *Can) name(original string, attempt int, taken bool) string {
	if !taken {
		return original
	}
	return trash.Suffixed(original, c.Now().UnixMilli()+int64(attempt-1))
}

// RealPath resolves the symbolic links and ".." in an absolute path, as realpath(3) does.
// It keeps a name whose lookup fails with one of the errors in passed.
func RealPath(ctx context.Context, c *client.Client, p string, passed ...error) (string, error) {
	resolved, links := "/", 0
	for p != "" {
		var name string
		name, p, _ = strings.Cut(p, "/")
		next := path.Join(resolved, name)
		if len(next) <= len(resolved) { // "", "." or ".."
			resolved = next
			continue
		}
		info, err := c.Peek(ctx, next, true)
		if err != nil && !slices.ContainsFunc(passed, func(e error) bool { return errors.Is(err, e) }) {
			return "", err
		}
		if err != nil || info.Mode()&fs.ModeSymlink == 0 {
			resolved = next
			continue
		}
		if links++; links > dfs.SymlinkDepth {
			return "", dfserr.ErrLoop
		}
		if p = info.Attr.Target + "/" + p; path.IsAbs(p) {
			resolved = "/"
		}
	}
	return resolved, nil
}

// RealParents is RealPath that does not follow a final symbolic link. It keeps the names that are
// missing, and those above the directory to which the client is confined.
func RealParents(ctx context.Context, c *client.Client, p string) (string, error) {
	parents, name := path.Split(strings.TrimRight(p, "/"))
	dir, err := RealPath(ctx, c, parents, fs.ErrNotExist, client.ErrOutside)
	return path.Join(dir, name), err
}
