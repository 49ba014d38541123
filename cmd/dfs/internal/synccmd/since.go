package synccmd

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// An incremental sync is the ordinary walk, guided by the diff of two snapshots. It enters only the
// directories that lead to a change, and finds what to delete there by merging the listings.

// change is a name in the source at or below which something has changed.
type change struct {
	entries  map[string]*change
	modified bool // its data may differ even if its size and time are equal
	whole    bool // the destination has nothing below this name that can be trusted
	move     *move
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

// entry returns the change for an entry of the directory c, or nil if it is unchanged. A nil c is a
// directory that the destination lacks although the diff does not have it.
func (c *change) entry(name string) *change {
	if c == nil {
		return &change{whole: true}
	}
	e := c.entries[name]
	switch {
	case !c.whole || e != nil && e.move != nil:
		return e
	case e == nil:
		return &change{whole: true}
	}
	return &change{entries: e.entries, whole: true}
}

// prepare reads the record of dst, and decides how much of the trees the run must compare.
func (s *syncJob) prepare(ctx context.Context, src transfer.Source, dst transfer.DestEntry) (err error) {
	// After an attack or a fault, a file may have the size and time of its earlier version.
	rollsBack := dst.Exists() && dst.ID() == s.SourceGuard.InodeID(s.source.FS.Inodes().LiveInode(client.InodeID(s.InodeOf(src))))
	s.byChecksum = s.byChecksum || rollsBack
	if !src.Info().Mode.IsDir() && !s.incremental {
		return nil
	}
	dir, snapshots, at, err := s.findSnapshot(ctx, src)
	switch {
	case err != nil:
		return cli.WithPath(src.Shown(), err)
	case at >= 0 && rollsBack:
		if s.incremental {
			return cli.Failuref(dst.Shown(), "is the live directory of the source; to roll it back, use 'dfs snapshot rollback'")
		}
		at = -1 // a live directory gets no record
	case at >= 0:
		s.targetRecord = s.recordFor(src, snapshots[at])
	case s.incremental:
		return cli.Failuref(src.Shown(), "is not a snapshot; an incremental copy needs a source of the form DIR/%s/NAME", client.SnapshotDirName)
	}
	if s.recorded, err = readRecord(ctx, dst); err != nil && s.incremental {
		return err
	}
	s.recheck = s.recorded.LacksAttributes
	if last, ok := s.recorded.last(); ok && at >= 0 && s.recorded.Source == s.targetRecord.Source && !s.forced {
		exists := slices.ContainsFunc(snapshots, func(one client.Snapshot) bool { return snapshotKey(one) == s.recorded.Last })
		history := deletecheck.History{Source: snapshots[at], Last: last, LastExists: exists, Unattended: s.incremental && s.since == ""}
		if err := s.SourceGuard.CheckHistory(dst.Shown(), history); err != nil {
			return err
		}
	}
	s.otherSource = s.recorded.origin() != "" && s.recorded.origin() != s.sourceKey(src) && !rollsBack && !s.forced
	if s.otherSource && !s.plan {
		if _, err := s.rehearse(ctx, s.clusters); err != nil {
			return err
		}
	}
	if s.incremental {
		if s.expiry, err = s.findExpiry(ctx); err != nil {
			return cli.WithPath(dst.Shown(), err)
		}
	}
	s.skipEqual = at >= 0 && s.recorded == s.targetRecord.lacking(s.recheck) && s.expiry == ""
	if s.incremental {
		s.mirrors = s.recorded.mirrors(s.targetRecord)
		s.deletes = s.deletes || s.mirrors
		if err := s.loadChanges(ctx, dir, snapshots, snapshots[at], dst); err != nil {
			return err
		}
	}
	return s.openRecord(ctx, dst)
}

// findSnapshot returns the directory of which src is a snapshot, its snapshots, and the position of
// src among them. The position is -1 if src is anything else.
func (s *syncJob) findSnapshot(ctx context.Context, src transfer.Source) (dir string, all []client.Snapshot, at int, err error) {
	remote, ok := transfer.InCluster(src)
	if !ok || !client.InSnapshot(remote.Info.Inode) {
		return "", nil, -1, nil
	}
	in, ok, err := s.source.FS.LocateSnapshot(ctx, remote.Path)
	if !ok || in.Rest != "" {
		return "", nil, -1, err
	}
	all, _, err = s.source.FS.Snapshots(ctx, in.Dir)
	return in.Dir, all, slices.IndexFunc(all, func(one client.Snapshot) bool { return one.Info.Attr.Inode == remote.Info.Inode }), err
}

// loadChanges fetches the diff from the snapshot that dst equals. If there is no such snapshot, it
// makes the run compare all files by checksum.
func (s *syncJob) loadChanges(ctx context.Context, dir string, all []client.Snapshot, to client.Snapshot, dst transfer.DestEntry) error {
	base := slices.IndexFunc(all, func(one client.Snapshot) bool { return snapshotKey(one) == s.recorded.Snapshot })
	var why string
	switch since := s.since; {
	case s.byChecksum || !dst.Exists():
		return nil
	case s.expiry != "":
		why = "may have lost files to the expiry rule of " + s.expiry
	case s.recorded.Source != s.targetRecord.Source:
		why = "has no record of an earlier copy of this directory"
	case s.recorded.Snapshot == "":
		why = "is not known to equal any snapshot"
	case s.recorded.Options != s.targetRecord.Options:
		why = "was copied with other options"
	case base < 0:
		why = "is a copy of a snapshot that has been deleted"
	case since != "" && since != all[base].Name && all[base].ID != to.ID:
		why = "is a copy of the snapshot " + all[base].Name + ", not of " + since
	default:
		diff, err := s.source.FS.DiffSnapshots(ctx, dir, all[base].Name, to.Name)
		if err == nil && diff.From == all[base].ID && diff.To == to.ID {
			return s.noteChanges(diff.Changes)
		}
		if why = "cannot use the diff, because a snapshot has just been deleted or renamed"; errors.Is(err, fs.ErrPermission) {
			why = "cannot use the diff, because you may not list all directories that have changed"
		} else if err != nil && !dfserr.IsGone(err) {
			return cli.WithPath(dir, err)
		}
	}
	s.notify(dst.Shown(), why+"; comparing all files by checksum")
	s.byChecksum = true
	return nil
}

func (s *syncJob) noteChanges(all []client.SnapshotChange) error {
	s.changes, s.skipEqual = &change{}, true
	for _, one := range all {
		switch one.Kind {
		case client.DiffDeleted: // its directory is modified
		case client.DiffModified:
			s.changes.at(one.NewPath).modified = true
		case client.DiffRenamed:
			for name := range strings.SplitSeq(one.OldPath+"/"+one.NewPath, "/") { // a rename must stay in the destination
				if err := dfs.CheckName([]byte(name)); err != nil {
					return cli.Failuref(s.from.Shown, "its diff has an invalid path: %s", cli.Sentence(err))
				}
			}
			c := s.changes.at(one.NewPath)
			c.whole = true // unless the move succeeds
			s.renames = append(s.renames, &move{from: one.OldPath, to: one.NewPath, kind: one.Type, change: c})
		default:
			s.changes.at(one.NewPath).whole = true
		}
	}
	return nil
}
