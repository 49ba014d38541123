package webhdfs

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"

	"dfs/client"
)

// modes are the permission bits of something new, with and without the client's umask.
type modes struct{ masked, unmasked fs.FileMode }

func (q *request) modes(masked, unmasked fs.FileMode) modes {
	return modes{q.mode("permission", masked), q.mode("unmaskedpermission", q.mode("permission", unmasked))}
}

// in returns the bits that count in a directory: a default ACL takes the place of the umask.
func (m modes) in(dir *client.Attr) fs.FileMode {
	if dir.DefaultACL != "" {
		return m.unmasked
	}
	return m.masked
}

// nearest returns what is there of a path, and the rest that is not.
func (q *request) nearest(ctx context.Context, whole string) (there *client.Attr, rest string, _ error) {
	for p := whole; ; p = path.Dir(p) {
		info, err := q.FS.Stat(ctx, p)
		if err == nil {
			return &info.Attr, whole[len(p):], nil
		}
		if !errors.Is(err, client.ErrNotExist) || p == "/" {
			return nil, "", err
		}
	}
}

// parent returns the directory of the request's path. If it makes that, it returns the one from
// which that has inherited.
func (q *request) parent(ctx context.Context, create bool) (*client.Attr, error) {
	dir := path.Dir(q.path)
	there, rest, err := q.nearest(ctx, dir)
	switch {
	case err != nil || rest == "":
		return there, err
	case !create:
		return nil, notFound.saying("Parent directory doesn't exist: %s", dir)
	}
	if err := q.checkNew(q.path, rest); err != nil {
		return nil, err
	}
	return there, q.FS.MkdirAll(ctx, dir, modes{0o755, 0o777}.in(there))
}

func (q *request) mkdirs(ctx context.Context) error {
	m := q.modes(0o755, 0o777)
	if q.bad != nil {
		return q.bad
	}
	there, rest, err := q.nearest(ctx, q.path)
	switch {
	case err != nil:
	case rest == "" && !there.Mode.IsDir():
		err = alreadyExists.saying("Path is not a directory: %s", q.path)
	case rest != "":
		if err = q.checkNew(q.path, rest); err == nil {
			err = q.FS.MkdirAll(ctx, q.path, m.in(there))
		}
	}
	if err != nil {
		return err
	}
	return q.replyBool(true)
}

func (q *request) symlink(ctx context.Context) error {
	target, parents := stored(q.required("destination")), q.boolean("createparent", false)
	q.refuse(q.checkNew(q.path, path.Base(q.path)))
	if q.bad != nil {
		return q.bad
	}
	if _, err := q.parent(ctx, parents); err != nil {
		return err
	}
	return q.done(q.FS.Symlink(ctx, target, q.path))
}

// rename is two operations: that of Hadoop's FileContext has options, and fails by exceptions.
func (q *request) rename(ctx context.Context) error {
	options := q.words("renameoptions", "NONE", "OVERWRITE", "TO_TRASH")
	to, err := clusterPath(q.required("destination"))
	q.refuse(err)
	if q.bad != nil {
		return q.bad
	}
	there, err := q.FS.Stat(ctx, to)
	if absent(err) {
		err = q.checkNew(to, path.Base(to))
	}
	switch {
	case err != nil:
		return err
	case len(options) == 0 && there != nil && there.IsDir():
		return q.move(ctx, path.Join(to, path.Base(q.path)))
	case len(options) == 0:
		return q.move(ctx, to)
	case to == q.path && there != nil:
		return alreadyExists.saying("The source %s and destination %s are the same", q.path, to)
	case slices.Contains(options, "OVERWRITE"):
		err = q.FS.Rename(ctx, q.path, to)
	default:
		err = q.FS.RenameNoReplace(ctx, q.path, to)
	}
	switch {
	case errors.Is(err, client.ErrNotExist):
		return notFound.saying("rename source %s, or the directory of destination %s, does not exist", q.path, to)
	case errors.Is(err, client.ErrExist):
		return alreadyExists.saying("rename destination %s already exists", to)
	case errors.Is(err, client.ErrNotEmpty):
		return refused.saying("rename destination directory is not empty: %s", to)
	case errors.Is(err, client.ErrIsDir), errors.Is(err, client.ErrNotDir):
		return refused.saying("Source %s and destination %s must both be directories, or both be files in directories", q.path, to)
	}
	return q.done(err)
}

// move replaces nothing, and answers false where that cannot be.
func (q *request) move(ctx context.Context, to string) (err error) {
	if q.path == "/" {
		return q.replyBool(false)
	}
	if to == q.path {
		_, err = q.FS.Lstat(ctx, q.path)
	} else {
		err = q.FS.RenameNoReplace(ctx, q.path, to)
	}
	if err != nil && !absent(err) && !errors.Is(err, client.ErrExist) && !errors.Is(err, client.ErrInvalid) {
		return err
	}
	return q.replyBool(err == nil)
}

func (q *request) delete(quick context.Context) error {
	recursive := q.boolean("recursive", false)
	if q.bad != nil {
		return q.bad
	}
	if q.path == "/" {
		return q.replyBool(false)
	}
	err := q.FS.Remove(quick, q.path)
	if recursive && errors.Is(err, client.ErrNotEmpty) {
		ctx, cancel := q.long(q.r.Context(), "a part is removed; ask again")
		defer cancel()
		err = withCause(ctx, q.FS.RemoveAll(ctx, q.path))
	}
	if err != nil && !absent(err) {
		return err
	}
	return q.replyBool(err == nil)
}
