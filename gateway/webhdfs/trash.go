package webhdfs

import (
	"context"
	"errors"
	"path"

	"dfs/client"
	"dfs/internal/trash"
)

// Hadoop's client moves files into the trash and expunges it by itself. It only asks where it is.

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
