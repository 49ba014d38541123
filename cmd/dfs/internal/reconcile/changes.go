package reconcile

import (
	"context"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// changes holds the two diffs: from the pair to the target, and from the pair to the live copy.
// Paths in its keys are those of the pair. It does not change during the walk.
type changes struct {
	top change

	sourceModified map[client.InodeID]bool
	sourceRenamed  map[string]string // the paths in the target

	copyModified map[client.InodeID]bool
	copyCreated  map[client.InodeID]bool
	copyMoved    map[client.InodeID]string // a name that an inode of the pair has gained
	copyDeleted  map[string]bool           // false for a path that was renamed
}

// change is a name in the target at or below which either side has changed something.
type change struct {
	entries map[string]*change
	newName bool   // the pair lacks the name, or has it for another inode
	oldPath string // with newName: the inode's path in the pair, if it has one
}

// at returns the change for a path below c, and adds it if it is missing.
func (c *change) at(path string) *change {
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if c.entries == nil {
			c.entries = map[string]*change{}
		}
		if c.entries[name] == nil {
			c.entries[name] = &change{}
		}
		c = c.entries[name]
	}
	return c
}

func (j Job) loadChanges(ctx context.Context) (*changes, error) {
	c := &changes{
		sourceModified: map[client.InodeID]bool{}, sourceRenamed: map[string]string{},
		copyModified: map[client.InodeID]bool{}, copyCreated: map[client.InodeID]bool{},
		copyMoved: map[client.InodeID]string{}, copyDeleted: map[string]bool{},
	}
	if j.Pair == nil {
		return c, nil
	}
	if err := j.Source.diff(ctx, j.Pair.Source, j.Target, c.addOfSource); err != nil {
		return nil, err
	}
	return c, j.Copy.diff(ctx, j.Pair.Copy, client.Snapshot{}, c.addOfCopy)
}

// diff calls each for the changes between two snapshots. The zero snapshot is the live tree.
func (d Dir) diff(ctx context.Context, from, to client.Snapshot, each func(client.SnapshotChange)) error {
	diff, err := d.Client.DiffSnapshotsWithLinks(d.Pin(ctx), d.Path, from.Name, to.Name)
	if err != nil {
		return cli.Explain(d.Shown, err)
	}
	if diff.From != from.ID || diff.To != to.ID {
		return cli.Failuref(d.Shown, "a snapshot of the mirror has just been replaced; repeat the command")
	}
	for _, one := range diff.Changes {
		each(one)
	}
	return nil
}

func (c *changes) addOfSource(one client.SnapshotChange) {
	switch at := c.top.at(one.NewPath); one.Kind {
	case client.DiffDeleted: // its directory is modified
	case client.DiffModified:
		c.sourceModified[one.Inode] = true
	case client.DiffRenamed:
		c.sourceRenamed[one.OldPath] = one.NewPath
		fallthrough
	case client.DiffCreated, client.DiffLinked:
		at.newName, at.oldPath = true, one.OldPath
	}
}

func (c *changes) addOfCopy(one client.SnapshotChange) {
	switch one.Kind {
	case client.DiffModified: // all other kinds come with a modified directory
		c.copyModified[one.Inode] = true
		c.top.at(c.inTarget(one.OldPath))
	case client.DiffCreated:
		c.copyCreated[one.Inode] = true
	case client.DiffDeleted:
		c.copyDeleted[one.OldPath] = true
	case client.DiffRenamed:
		c.copyDeleted[one.OldPath] = false
		fallthrough
	case client.DiffLinked:
		_, c.copyMoved[one.Inode] = split(one.NewPath)
	}
}

// inTarget returns where the source's renames have taken a path of the pair.
func (c *changes) inTarget(path string) string {
	for above := path; above != ""; above, _ = split(above) {
		if now, ok := c.sourceRenamed[above]; ok {
			return now + path[len(above):]
		}
	}
	return path
}

// lostInCopy reports whether a name of the pair has been deleted, or has left the live copy.
func (c *changes) lostInCopy(path string) bool {
	for ; path != ""; path, _ = split(path) {
		if deleted, ok := c.copyDeleted[path]; ok {
			return deleted
		}
	}
	return false
}

// isNew reports whether the pair lacks an inode that was found in the live directory dir.
func (c *changes) isNew(dir *entry, live *client.Attr) bool {
	return live != nil && (c.copyCreated[live.Inode] || dir.isNew && c.copyMoved[live.Inode] == "")
}
