package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
)

// In HDFS a new file gets the group of its directory. The directories that WebHDFS creates are
// therefore setgid, a bit that its clients can neither see nor set.

// mkdirSetgid is MkdirAll for a path whose end rest is missing below the directory existing.
func (q *request) mkdirSetgid(ctx context.Context, dir string, existing *client.FileInfo, rest string, mode fs.FileMode) error {
	// MkdirAll gives the bit to parents only by inheritance, so the highest one comes first.
	if top, _, several := strings.Cut(strings.Trim(rest, "/"), "/"); several && existing.Mode()&fs.ModeSetgid == 0 {
		asParent := mode.Perm() | mode&0o444>>2 | 0o300
		err := q.FS.Mkdir(ctx, path.Join(strings.TrimSuffix(dir, rest), top), asParent|fs.ModeSetgid)
		if err != nil && !errors.Is(err, client.ErrExist) {
			return err
		}
	}
	return q.FS.MkdirAll(ctx, dir, mode|fs.ModeSetgid)
}

// restoreSetgid follows a change of permissions that the master has allowed. was describes the
// inode before it. The master clears setgid if the owner is not in the directory's group, which is
// usual in HDFS, so the gateway sets that one bit again as a member. The bit stays clear if the
// gateway's login may not use the group. mode is what the request has set, or nil after a change of
// the ACL.
func (q *request) restoreSetgid(ctx context.Context, was *client.Attr, mode *fs.FileMode) error {
	who := q.User
	if !was.Mode.IsDir() || was.Mode&fs.ModeSetgid == 0 || who.UID == 0 || who.GID == was.GID || slices.Contains(who.Groups, was.GID) {
		return nil
	}
	who.Groups = append(slices.Clone(who.Groups), was.GID)
	now, err := q.FS.Peek(ctx, q.path, false)
	if absent(err) || err == nil && (now.Attr.Inode != was.Inode || now.Attr.GID != was.GID || now.Mode()&fs.ModeSetgid != 0) {
		return nil
	} else if err != nil {
		return err
	}
	// As drops the limits of the key, so the call names the inode. It has no condition, because
	// every new entry changes a directory's version.
	err = q.FS.As(who).Chmod(client.Below(ctx, q.path, now.Dir()), q.path, *cmp.Or(mode, &now.Attr.Mode)|fs.ModeSetgid)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return err
}
