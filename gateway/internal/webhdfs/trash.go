package webhdfs

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/onclient/trashcan"
	"dfs/internal/trash"
)

// Hadoop's client asks where the trash is, renames files into it, and expunges it by itself.

func (q *request) trashCan() *trashcan.Can {
	root := path.Join(decodeName(q.home()), trash.Dir)
	return &trashcan.Can{FS: q.FS, Root: root, UID: q.User.UID, Names: q.d.names, Now: time.Now}
}

// mkdirAll creates the request's path, whose end rest does not exist. Hadoop's client creates the
// trash's own directories in this way, so private ones below Current get trash.Mark.
func (q *request) mkdirAll(ctx context.Context, existing *client.FileInfo, rest string, mode fs.FileMode) error {
	current := q.trashCan().Root + "/" + trash.Current + "/"
	if mode != 0o700 || !strings.HasPrefix(q.path, current) {
		return q.mkdirSetgid(ctx, q.path, existing, rest, mode)
	}
	dir := strings.TrimSuffix(q.path, rest)
	for name := range strings.SplitSeq(strings.Trim(rest, "/"), "/") {
		dir = path.Join(dir, name)
		info, err := q.FS.NewDir(ctx, dir, mode)
		if err != nil { // Another client may have created it, or the leader may have renamed Current.
			return q.FS.MkdirAll(ctx, q.path, mode)
		}
		if strings.HasPrefix(dir, current) {
			// A failure must not prevent the removal: readers allow for unmarked directories.
			_ = q.FS.Setxattr(client.Below(ctx, dir, info.Dir()), dir, trash.Mark, []byte(name), client.XattrCreate)
		}
	}
	return nil
}

// moveToTrash handles a RENAME with the option TO_TRASH. The file goes where `dfs rm` would put it,
// because the directory that Hadoop's client has chosen may be open to other users.
func (q *request) moveToTrash(can *trashcan.Can) error {
	var to string
	err := q.longChange("use dfs rm -r", func(ctx context.Context) (err error) { // The whole tree is checked.
		to, err = can.Put(ctx, q.path)
		return withCause(ctx, err)
	})
	if refusal, ok := errors.AsType[trashcan.Refusal](err); ok {
		return refused.errorf("Cannot move %s to the trash: %s", q.path, refusal)
	}
	if err == nil && to == "" {
		return refused.errorf("Cannot move %s to the trash: it is there already", q.path)
	}
	return q.done(q.notFoundError(err))
}

// checkNotTrash refuses the recursive deletion of a trash's root. Hadoop's `fs -rm -r '*'` in a
// home directory asks for that, and the gateway cannot tell it from a command that names the trash.
func (q *request) checkNotTrash(ctx context.Context) error {
	if path.Base(q.path) != trash.Dir {
		return nil
	}
	dir, err := trashcan.RealPath(ctx, q.FS, path.Dir(q.path))
	if p := path.Join(dir, trash.Dir); err == nil && (path.Dir(dir) == trash.Homes || p == q.trashCan().Root) {
		return refused.errorf("%s is a trash, and is deleted only when it is empty; to empty it, run 'hadoop fs -expunge -immediate'", q.path)
	}
	return err
}

func (q *request) trashRoot(context.Context) error {
	return q.reply(object{"Path": path.Join(q.home(), trash.Dir)})
}

// trashRoots describes the user's trash, or with allusers every trash that the user can find. It
// omits those that do not exist.
func (q *request) trashRoots(ctx context.Context) error {
	all := q.boolean("allusers", false)
	if q.paramErr != nil {
		return q.paramErr
	}
	homes := []string{decodeName(q.home())}
	if all && !q.confined() {
		entries, err := q.FS.ReadDir(ctx, trash.Homes)
		if err != nil && !absent(err) {
			return err
		}
		homes = nil
		for _, e := range entries {
			if e.IsDir() {
				homes = append(homes, path.Join(trash.Homes, e.Name()))
			}
		}
	}
	list := []object{}
	for _, home := range homes {
		root := path.Join(home, trash.Dir)
		switch info, err := q.FS.Peek(ctx, root, true); {
		case absent(err), all && errors.Is(err, client.ErrPermission):
		case err != nil:
			return err
		case info.IsDir():
			s := q.statusOf("", &info.Attr) // this operation has its own names for the fields
			list = append(list, object{
				"path": encodeName(root), "isdir": true, "length": 0, "blocksize": 0, "block_replication": 0,
				"owner": s.Owner, "group": s.Group, "permission": s.Permission, "modification_time": s.ModificationTime, "access_time": s.AccessTime,
			})
		}
	}
	return q.reply(object{"Paths": list})
}
