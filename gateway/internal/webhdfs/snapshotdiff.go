package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"path"

	"dfs/client"
)

// compared holds the result of a diff. An empty name means the live tree.
type compared struct {
	from, to string
	changes  []client.SnapshotChange
}

func (q *request) compareSnapshots(quick context.Context) (c compared, err error) {
	side := func(param string) string {
		if q.params.Get(param) == "." {
			return ""
		}
		return q.snapshotName(param)
	}
	if c.from, c.to = side("oldsnapshotname"), side("snapshotname"); q.paramErr != nil {
		return c, q.paramErr
	}
	if err := q.checkLiveDir(quick); err != nil {
		return c, err
	}
	ctx, cancel := q.longContext(q.r.Context(), "use dfs snapshot diff")
	defer cancel()
	diff, err := q.FS.DiffSnapshots(ctx, q.path, c.from, c.to)
	if errors.Is(err, client.ErrNotExist) {
		return c, badSnapshot.errorf("Cannot find the snapshot of directory %s with name %s", q.path, q.missingSnapshot(quick, c))
	}
	c.changes = diff.Changes
	return c, withCause(ctx, err)
}

// missingSnapshot returns the name of the side of a diff that does not exist.
func (q *request) missingSnapshot(ctx context.Context, c compared) string {
	if _, err := q.FS.Peek(ctx, path.Join(q.path, client.SnapshotDirName, c.from), true); c.from == "" || err == nil {
		return c.to
	}
	return c.from
}

// sourcePath returns the path by which HDFS names a change: the old one, if there is one.
func (q *request) sourcePath(c client.SnapshotChange) string {
	return q.listedName(cmp.Or(c.OldPath, c.NewPath))
}

func (q *request) snapshotDiff(ctx context.Context) error {
	c, err := q.compareSnapshots(ctx)
	if err != nil {
		return err
	}
	types := map[client.DiffKind]string{client.DiffCreated: "CREATE", client.DiffDeleted: "DELETE", client.DiffModified: "MODIFY", client.DiffRenamed: "RENAME"}
	type entry struct {
		SourcePath string `json:"sourcePath"`
		TargetPath string `json:"targetPath,omitempty"`
		Type       string `json:"type"`
	}
	list := make([]entry, len(c.changes))
	for i, change := range c.changes {
		if list[i] = (entry{SourcePath: q.sourcePath(change), Type: types[change.Kind]}); change.Kind == client.DiffRenamed {
			list[i].TargetPath = q.listedName(change.NewPath)
		}
	}
	return q.reply(object{"SnapshotDiffReport": object{
		"diffList": list, "fromSnapshot": encodeName(c.from), "toSnapshot": encodeName(c.to), "snapshotRoot": q.listedName(q.path),
	}})
}

// listingEntry is the protocol's DiffReportListingEntry.
type listingEntry struct {
	DirID  uint64 `json:"dirId"`
	FileID uint64 `json:"fileId"`
	// IsReference marks a directory in the list of modifications, and a rename in that of
	// deletions.
	IsReference bool   `json:"isReference"`
	SourcePath  string `json:"sourcePath"`
	TargetPath  string `json:"targetPath,omitempty"`
}

// snapshotDiffListing sends the whole diff as one page. Hadoop's client reports a creation or a
// deletion only if its dirId is that of a modified directory, and identifies renames by fileId.
func (q *request) snapshotDiffListing(ctx context.Context) error {
	c, err := q.compareSnapshots(ctx)
	if err != nil {
		return err
	}
	modified, created, deleted := []listingEntry{}, []listingEntry{}, []listingEntry{}
	oldDirs, newDirs, renames := map[string]uint64{}, map[string]uint64{}, map[client.InodeID]int{}
	var anyDir uint64 // stands in for a parent that was itself created or deleted
	for _, change := range c.changes {
		switch id := uint64(change.Inode); change.Kind {
		case client.DiffModified:
			modified = append(modified, listingEntry{DirID: id, FileID: id, IsReference: change.Type.IsDir(), SourcePath: q.sourcePath(change)})
			if change.Type.IsDir() {
				oldDirs[path.Clean(change.OldPath)], newDirs[path.Clean(change.NewPath)], anyDir = id, id, id
			}
		case client.DiffRenamed:
			renames[change.Inode]++
		default:
		}
	}
	for _, change := range c.changes {
		id := uint64(change.Inode)
		gone := listingEntry{DirID: cmp.Or(oldDirs[path.Dir(change.OldPath)], anyDir), FileID: id, SourcePath: q.listedName(change.OldPath)}
		if change.Kind == client.DiffRenamed && renames[change.Inode] == 1 {
			gone.IsReference, gone.TargetPath = true, q.listedName(change.NewPath)
			deleted = append(deleted, gone)
			continue
		}
		if renames[change.Inode] > 0 { // the file's other names must not be taken for its rename
			gone.FileID = 0
		}
		if change.Kind == client.DiffDeleted || change.Kind == client.DiffRenamed {
			deleted = append(deleted, gone)
		}
		if change.Kind == client.DiffCreated || change.Kind == client.DiffRenamed {
			created = append(created, listingEntry{DirID: cmp.Or(newDirs[path.Dir(change.NewPath)], anyDir), FileID: gone.FileID, SourcePath: q.listedName(change.NewPath)})
		}
	}
	return q.reply(object{"SnapshotDiffReportListing": object{
		"modifyList": modified, "createList": created, "deleteList": deleted, "isFromEarlier": true, "lastPath": "", "lastIndex": -1,
	}})
}
