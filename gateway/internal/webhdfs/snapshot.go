package webhdfs

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/hadoop"
)

// This file takes, deletes and lists snapshots. The ordinary operations read them.

// snapshotName returns a parameter that names a snapshot, or "" if it is absent.
func (q *request) snapshotName(param string) string {
	given := q.params.Get(param)
	q.refuse(checkEscapes(given))
	name := decodeName(given)
	if name != "" && dfs.CheckName([]byte(name)) != nil {
		q.refuse(invalid(param, "%q cannot be the name of a snapshot", given))
	}
	return name
}

func (q *request) requiredSnapshotName(param string) string {
	q.required(param)
	return q.snapshotName(param)
}

func (q *request) snapshotPath(name string) string {
	return q.listedName(path.Join(q.path, client.SnapshotDirName, name))
}

// checkSnapshotChange returns an error if the parameters, the key or the path rule out a change.
// name is as for checkOwner.
func (q *request) checkSnapshotChange(ctx context.Context, name string) error {
	switch {
	case q.paramErr != nil:
		return q.paramErr
	case q.ReadOnly:
		return client.ErrReadOnly
	}
	if err := q.checkLiveDir(ctx); err != nil {
		return err
	}
	return q.checkOwner(ctx, name)
}

// checkOwner applies the rules for users who are not administrators, in a cluster without
// certificates. Its master takes every user whom a trusted program names for one. name is the
// snapshot to change, or "" to take one.
func (q *request) checkOwner(ctx context.Context, name string) error {
	if q.Key != "" || q.User.UID == 0 {
		return nil
	}
	all, dir, err := q.FS.Snapshots(ctx, q.path)
	foreign := func(s client.Snapshot) bool { return s.Name == name && s.Creator != q.User.UID }
	switch {
	case err != nil:
		return err
	case name == "" && !dir.Allowed:
		return badSnapshot.errorf("Directory is not a snapshottable directory: %s", q.path)
	case dir.Info.Attr.UID != q.User.UID || slices.ContainsFunc(all, foreign):
		return client.ErrPermission
	}
	return nil
}

// checkLiveDir lets the caller take a later ErrNotExist for a missing snapshot.
func (q *request) checkLiveDir(ctx context.Context) error {
	switch info, err := q.FS.Peek(ctx, q.path, false); {
	case absent(err), err == nil && !info.IsDir():
		return notFound.errorf("Directory does not exist: %s", q.path)
	case err == nil && client.InSnapshot(info.Attr.Inode):
		return badSnapshot.errorf("%s is part of a snapshot: specify the live directory", q.path)
	default:
		return err
	}
}

// snapshotError keeps the master's explanation of a refusal.
func (q *request) snapshotError(err error) error {
	cause := err
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		cause = e.Err
	}
	if words := dfserr.Words(cause); words != "" && (errors.Is(err, client.ErrNoAccess) || errors.Is(err, client.ErrPermission) && !q.keyRejected()) {
		return accessDenied.errorf("Permission denied: user=%s, path=\"%s\": %s", q.userName(), q.path, words)
	}
	return err
}

func (q *request) createSnapshot(quick context.Context) error {
	name := q.snapshotName("snapshotname")
	if strings.Contains(q.params.Get("snapshotname"), ":") { // Hadoop could not build its path
		q.refuse(invalid("snapshotname", "a new name cannot contain a colon"))
	}
	if err := q.checkSnapshotChange(quick, ""); err != nil {
		return err
	}
	ctx, cancel := q.longContext(q.r.Context(), "list the snapshots to see whether it was taken")
	defer cancel()
	switch s, err := q.FS.CreateSnapshot(ctx, q.path, name); {
	case errors.Is(err, client.ErrExist):
		return badSnapshot.errorf("Failed to add snapshot: there is already a snapshot with the same name \"%s\".", name)
	case err != nil:
		return q.snapshotError(withCause(ctx, err))
	default:
		return q.reply(object{"Path": q.snapshotPath(s.Name)})
	}
}

func (q *request) deleteSnapshot(ctx context.Context) error {
	name := q.requiredSnapshotName("snapshotname")
	if err := q.checkSnapshotChange(ctx, name); err != nil {
		return err
	}
	err := q.FS.DeleteSnapshot(ctx, q.path, name)
	if errors.Is(err, client.ErrNotExist) {
		return badSnapshot.errorf("Cannot delete snapshot %s from path %s: the snapshot does not exist.", name, q.path)
	}
	return q.done(q.snapshotError(err))
}

func (q *request) renameSnapshot(ctx context.Context) error {
	from, to := q.requiredSnapshotName("oldsnapshotname"), q.requiredSnapshotName("snapshotname")
	if strings.Contains(q.params.Get("snapshotname"), ":") {
		q.refuse(invalid("snapshotname", "a new name cannot contain a colon"))
	}
	if err := q.checkSnapshotChange(ctx, from); err != nil {
		return err
	}
	switch err := q.FS.RenameSnapshot(ctx, q.path, from, to); {
	case errors.Is(err, client.ErrNotExist):
		return badSnapshot.errorf("The snapshot %s does not exist for directory %s", from, q.path)
	case errors.Is(err, client.ErrExist):
		return badSnapshot.errorf("The snapshot %s already exists for directory %s", to, q.path)
	default:
		return q.done(q.snapshotError(err))
	}
}

func (q *request) allowSnapshots(ctx context.Context, allow bool) error {
	if q.User.UID != 0 || q.confined() {
		return accessDenied.errorf("Access denied for user %s. Superuser privilege is required", q.userName())
	}
	if err := q.checkSnapshotChange(ctx, ""); err != nil {
		return err
	}
	return q.done(q.snapshotError(q.FS.Admin().AllowSnapshots(ctx, q.path, allow)))
}

func (q *request) snapshotList(ctx context.Context) error {
	if err := q.checkLiveDir(ctx); err != nil {
		return err
	}
	all, _, err := q.FS.Snapshots(ctx, q.path)
	if err != nil {
		return err
	}
	list := []object{}
	for _, s := range all {
		status := q.statusOf(s.Name, &s.Info.Attr)
		status.ModificationTime = s.Time.UnixMilli()
		list = append(list, object{"dirStatus": status, "snapshotID": s.ID, "deletionStatus": "ACTIVE", "fullPath": q.snapshotPath(s.Name)})
	}
	return q.reply(object{"SnapshotList": list})
}

func (q *request) snapshottableDirs(ctx context.Context) error {
	dirs, err := q.FS.Admin().SnapshotDirs(ctx)
	if err != nil {
		return err
	}
	slices.SortFunc(dirs, func(a, b client.SnapshotDir) int { return strings.Compare(a.Path, b.Path) })
	list := []object{}
	for _, d := range dirs {
		if q.User.UID != 0 && d.Info.Attr.UID != q.User.UID { // the gateway's own login may see more
			continue
		}
		parent, name := path.Dir(d.Path), path.Base(d.Path)
		if d.Path == "/" {
			parent, name = "", ""
		}
		list = append(list, object{
			"dirStatus": q.statusOf(name, &d.Info.Attr), "parentFullPath": q.listedName(parent), "snapshotNumber": d.Snapshots, "snapshotQuota": hadoop.SnapshotQuota,
		})
	}
	return q.reply(object{"SnapshottableDirectoryList": list})
}
