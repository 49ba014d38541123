package reconcile

import (
	"context"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// changes holds the two diffs: from the pair to the target, and from the pair to the live copy.
// Paths in its keys are those of the pair. It does not change once the walk has found its lot.
type changes struct {
	top change

	sourceModified map[client.InodeID]bool
	sourceRenamed  map[string]string // the paths in the target

	copyModified map[client.InodeID]bool
	copyCreated  map[client.InodeID]bool
	copyMoved    map[client.InodeID]string // a name that an inode of the pair has gained
	copyDeleted  map[string]bool           // false for a path that was renamed
	copyRenamed  map[string]string         // the paths in the pair, by live path

	unequal map[string]bool         // the outdated entries of the pair
	damaged map[client.InodeID]bool // the unreadable files of the live copy
}

// change is a name in a directory of the target, at or below which the copy may differ. The target
// need not have that name.
type change struct {
	entries map[string]*change
	newName bool   // the pair lacks the name, or has it for another inode
	oldPath string // with newName: the inode's path in the pair, if it has one
}

// at returns the change for a path below c, and adds it if it is missing.
func (c *change) at(path string) *change {
	for name := range strings.FieldsFuncSeq(path, isSlash) {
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
		copyMoved: map[client.InodeID]string{}, copyDeleted: map[string]bool{}, copyRenamed: map[string]string{},
		unequal: map[string]bool{}, damaged: map[client.InodeID]bool{},
	}
	for _, d := range j.Damaged {
		c.damaged[d.Inode] = true
	}
	if j.Pair == nil {
		return c, nil
	}
	ofSource, err := j.Source.Diff(ctx, j.Pair.Source, j.Target)
	if err != nil {
		return nil, err
	}
	ofCopy, err := j.Copy.Diff(ctx, j.Pair.Copy, client.Snapshot{})
	if err != nil {
		return nil, err
	}
	c.add(ofSource, ofCopy)
	for _, e := range j.Pair.Outdated {
		c.unequal[e.Path] = true
		c.visitName(split(e.Path))
	}
	for _, d := range j.Damaged {
		c.top.at(c.inTarget(Follow(c.copyRenamed, d.Path)))
	}
	return c, nil
}

// Diff returns the changes between two snapshots. The zero snapshot is the live tree.
func (d Dir) Diff(ctx context.Context, from, to client.Snapshot) ([]client.SnapshotChange, error) {
	diff, err := d.Client.DiffSnapshotsWithLinks(d.Pin(ctx), d.Path, from.Name, to.Name)
	if err != nil {
		return nil, cli.Explain(d.Shown, err)
	}
	if diff.From != from.ID || diff.To != to.ID {
		return nil, cli.Failuref(d.Shown, "a snapshot of the mirror has just been replaced; repeat the command")
	}
	return diff.Changes, nil
}

// add adds both diffs. Only when it knows all renames can it place the lost and gained names.
func (c *changes) add(ofSource, ofCopy []client.SnapshotChange) {
	for _, one := range ofSource {
		c.addOfSource(one)
	}
	for _, one := range ofSource {
		if one.Kind == client.DiffDeleted || one.Kind == client.DiffRenamed {
			c.visitName(split(one.OldPath))
		}
	}
	for _, one := range ofCopy {
		c.addOfCopy(one)
	}
	for lost := range c.copyDeleted {
		c.visitName(split(lost))
	}
	for _, one := range ofCopy {
		if one.Kind != client.DiffDeleted && one.Kind != client.DiffModified {
			dir, name := split(one.NewPath)
			c.visitName(Follow(c.copyRenamed, dir), name)
		}
	}
}

// visitName makes the walk look at a name in a directory of the pair.
func (c *changes) visitName(dir, name string) { c.top.at(c.inTarget(dir)).at(name) }

func (c *changes) addOfSource(one client.SnapshotChange) {
	switch at := c.top.at(one.NewPath); one.Kind {
	case client.DiffDeleted:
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
	case client.DiffModified:
		c.copyModified[one.Inode] = true
		c.top.at(c.inTarget(one.OldPath))
	case client.DiffCreated:
		c.copyCreated[one.Inode] = true
	case client.DiffDeleted:
		c.copyDeleted[one.OldPath] = true
	case client.DiffRenamed:
		c.copyDeleted[one.OldPath], c.copyRenamed[one.NewPath] = false, one.OldPath
		fallthrough
	case client.DiffLinked:
		_, c.copyMoved[one.Inode] = split(one.NewPath)
	}
}

// inTarget returns where the source's renames have taken a path of the pair.
func (c *changes) inTarget(path string) string { return Follow(c.sourceRenamed, path) }

// Follow applies the rename of a path, or else that of the nearest directory above it.
func Follow(renamed map[string]string, path string) string {
	for above := path; above != ""; above, _ = split(above) {
		if now, ok := renamed[above]; ok {
			return now + path[len(above):]
		}
	}
	return path
}

// covers reports whether a set has a path or a directory above it.
func covers(set map[string]bool, path string) bool {
	for ; path != "" && len(set) > 0; path, _ = split(path) {
		if set[path] {
			return true
		}
	}
	return false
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
