package webhdfs

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/trash"
)

// modes returns the permission bits that the request specifies, or else all with the default umask.
func (q *request) modes(all fs.FileMode) frontend.Modes {
	m := frontend.DefaultModes(all)
	return frontend.Modes{Masked: q.mode("permission", m.Masked), Unmasked: q.mode("unmaskedpermission", q.mode("permission", m.Unmasked))}
}

// nearest returns the longest existing prefix of a path, and the remainder that does not exist.
func (q *request) nearest(ctx context.Context, whole string) (existing *client.FileInfo, rest string, _ error) {
	for p := whole; ; p = path.Dir(p) {
		info, err := q.FS.Peek(ctx, p, false)
		if err == nil {
			return info, whole[len(p):], nil
		}
		if !errors.Is(err, client.ErrNotExist) || p == "/" {
			return nil, "", err
		}
	}
}

// parent returns the parent directory of the request's path. As in HDFS, directories that it
// creates get the mode of the nearest existing ancestor plus u+wx. If that ancestor is sticky, like
// "/", they do not inherit its write permission for group and others.
func (q *request) parent(ctx context.Context, create bool) (*client.FileInfo, error) {
	dir := path.Dir(q.path)
	existing, rest, err := q.nearest(ctx, dir)
	switch {
	case err != nil || rest == "":
		return existing, err
	case !create:
		return nil, notFound.errorf("Parent directory doesn't exist: %s", dir)
	}
	if err := q.checkNew(q.path, rest); err != nil {
		return nil, err
	}
	m := frontend.Modes{Masked: existing.Mode().Perm() | 0o300, Unmasked: 0o777}
	if existing.Mode()&fs.ModeSticky != 0 {
		m.Masked &^= 0o022
	}
	if err := q.mkdirSetgid(ctx, dir, existing, rest, m.In(existing)); err != nil {
		return nil, err
	}
	return q.FS.Peek(ctx, dir, false)
}

func (q *request) mkdirs(ctx context.Context) error {
	m := q.modes(0o777)
	if q.paramErr != nil {
		return q.paramErr
	}
	existing, rest, err := q.nearest(ctx, q.path)
	switch {
	case err != nil:
	case rest == "" && !existing.IsDir():
		err = alreadyExists.errorf("Path is not a directory: %s", q.path)
	case rest != "":
		if err = q.checkNew(q.path, rest); err == nil {
			err = q.mkdirAll(ctx, existing, rest, m.In(existing))
		}
	}
	if err != nil {
		return err
	}
	return q.replyBool(true)
}

func (q *request) symlink(ctx context.Context) error {
	target, parents := decodeName(q.required("destination")), q.boolean("createparent", false)
	q.refuse(checkEscapes(q.params.Get("destination")))
	q.refuse(q.checkNew(q.path, path.Base(q.path)))
	if q.paramErr != nil {
		return q.paramErr
	}
	if _, err := q.parent(ctx, parents); err != nil {
		return err
	}
	return q.done(q.FS.Symlink(ctx, target, q.path))
}

// rename implements two operations. The variant of Hadoop's FileContext has options and reports
// failure by exceptions; the other answers with a boolean.
func (q *request) rename(ctx context.Context) error {
	options := q.words("renameoptions", "NONE", "OVERWRITE", "TO_TRASH")
	to, err := clusterPath(q.required("destination"))
	q.refuse(err)
	if q.paramErr != nil {
		return q.paramErr
	}
	if can := q.trashCan(); slices.Contains(options, "TO_TRASH") && strings.HasPrefix(to, can.Root+"/"+trash.Current+"/") {
		return q.moveToTrash(can)
	}
	existing, err := q.FS.Peek(ctx, to, true)
	if absent(err) {
		err = q.checkNew(to, path.Base(to))
	}
	switch {
	case err != nil:
		return err
	case len(options) == 0 && existing != nil:
		return q.moveOnto(ctx, to, existing)
	case len(options) == 0:
		return q.move(ctx, to)
	case to == q.path && existing != nil:
		return alreadyExists.errorf("The source %s and destination %s are the same", q.path, to)
	case slices.Contains(options, "OVERWRITE"):
		if err = q.checkNotTarget(ctx, to, existing); err == nil {
			err = q.FS.Rename(ctx, q.path, to)
		}
	default:
		err = q.FS.RenameNoReplace(ctx, q.path, to)
	}
	switch {
	case errors.Is(err, client.ErrNotExist):
		return notFound.errorf("rename source %s, or the directory of destination %s, does not exist", q.path, to)
	case errors.Is(err, client.ErrExist):
		return alreadyExists.errorf("rename destination %s already exists", to)
	case errors.Is(err, client.ErrNotEmpty):
		return refused.errorf("rename destination directory is not empty: %s", to)
	case errors.Is(err, client.ErrIsDir), errors.Is(err, client.ErrNotDir):
		return refused.errorf("Source %s and destination %s must both be directories, or both be files in directories", q.path, to)
	}
	return q.done(err)
}

// checkNotTarget refuses to replace the target of a symbolic link with that link.
func (q *request) checkNotTarget(ctx context.Context, to string, existing *client.FileInfo) error {
	if existing == nil {
		return nil
	}
	link, err := q.FS.Peek(ctx, q.path, true)
	if err != nil || link.Type() != fs.ModeSymlink {
		return err
	}
	next := link.Attr.Target
	if !path.IsAbs(next) {
		next = path.Dir(q.path) + "/" + next
	}
	for _, noFollow := range []bool{true, false} { // the first step of a chain of links, and its end
		switch target, err := q.FS.Peek(ctx, next, noFollow); {
		case err == nil && target.Attr.Inode == existing.Attr.Inode:
			return alreadyExists.errorf("Cannot rename symlink %s to its target %s", q.path, to)
		case err != nil && !cannotFollow(err):
			return err
		}
	}
	return nil
}

// cannotFollow reports whether an error means that the user cannot follow a symbolic link.
func cannotFollow(err error) bool {
	return absent(err) || errors.Is(err, client.ErrLoop) || errors.Is(err, client.ErrPermission) || errors.Is(err, client.ErrNameTooLong)
}

// moveOnto is move for a destination that exists. If that resolves to a directory, the source moves
// into it.
func (q *request) moveOnto(ctx context.Context, to string, existing *client.FileInfo) error {
	isDir := existing.IsDir()
	if existing.Type() == fs.ModeSymlink {
		switch source, err := q.FS.Peek(ctx, q.path, true); {
		case err != nil && !absent(err):
			return err
		case err != nil || source.Attr.Inode == existing.Attr.Inode:
			return q.replyBool(err == nil)
		}
		target, err := q.FS.Peek(ctx, to, false)
		if err != nil && !cannotFollow(err) {
			return err
		}
		isDir = err == nil && target.IsDir()
	}
	if isDir {
		to = path.Join(to, path.Base(q.path))
	}
	return q.move(ctx, to)
}

// move renames without replacing, and answers false if that is impossible.
func (q *request) move(ctx context.Context, to string) (err error) {
	if q.path == "/" {
		return q.replyBool(false)
	}
	if to == q.path {
		_, err = q.FS.Peek(ctx, q.path, true)
	} else {
		err = q.FS.RenameNoReplace(ctx, q.path, to)
	}
	if err != nil && !absent(err) && !errors.Is(err, client.ErrExist) && !errors.Is(err, client.ErrInvalid) {
		return err
	}
	return q.replyBool(err == nil)
}

// remove deletes a file or an empty directory, if the request's preconditions hold.
func (q *request) remove(ctx context.Context) error {
	if !q.headers.Conditions.Any() {
		return q.FS.Remove(ctx, q.path)
	}
	return q.headers.Conditions.Commit(ctx, q.FS, q.path, func(b *client.Batch, _ *client.FileInfo) error {
		b.Remove(q.path)
		return nil
	})
}

func (q *request) delete(quick context.Context) error {
	recursive := q.boolean("recursive", false)
	if q.paramErr != nil {
		return q.paramErr
	}
	if q.path == "/" {
		return q.replyBool(false)
	}
	err := q.remove(quick)
	if recursive && errors.Is(err, client.ErrNotEmpty) {
		if q.headers.Conditions.Any() {
			return illegalArgument.errorf("A recursive DELETE takes several steps, and cannot be conditional")
		}
		if err := q.checkNotTrash(quick); err != nil {
			return err
		}
		err = q.longChange("use dfs rm -r", func(ctx context.Context) error { return withCause(ctx, q.FS.RemoveAll(ctx, q.path)) })
		if err != nil && !absent(err) && !errors.Is(err, fs.ErrPermission) {
			e := q.explain(err)
			if errors.Is(err, client.ErrNotEmpty) { // nothing else keeps a tree
				return badSnapshot.errorf("The directory %s cannot be deleted since it, or a directory below it, has snapshots", q.path)
			}
			return e.errorf("%s. Part of the tree may have been deleted", e.message)
		}
	}
	if err != nil && !absent(err) {
		return err
	}
	return q.replyBool(err == nil)
}
