package csi

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/async"
)

// This file fills a new volume from a snapshot, or from another volume.

// source is what a new volume is copied from. The zero value is none.
type source struct {
	volume   string
	snapshot client.Snapshot // zero for a clone
	size     int64           // in bytes; 0 if unknown
	record   volumeRecord
}

// top returns the owner and mode to set on a new volume's top directory. A copy keeps those of its
// source unless its class names others than the source's class did, because a program may have
// changed them.
func (from source) top(r recipe) recipe {
	switch old := from.record; {
	case from.volume == "":
		if r.UID, r.GID = max(r.UID, 0), max(r.GID, 0); r.Mode == unset {
			r.Mode = 0o777
		}
	case old.Name != "" && old.UID == r.UID && old.GID == r.GID && old.Mode == r.Mode:
		r.UID, r.GID, r.Mode = unset, unset, unset
	}
	return r
}

func (s *store) sourceOf(ctx context.Context, o order) (from source, err error) {
	switch {
	case o.recipe.Volume != "":
		if from.volume, err = s.ownVolume(o.recipe.Volume); err == nil {
			from.record, err = s.open(ctx, from.volume)
			from.size = from.record.Size
		}
	case o.recipe.Snapshot != "":
		h, ok := parseSnapshotID(o.recipe.Snapshot)
		if !ok {
			return from, notFound("the driver has not created a snapshot %.200q", o.recipe.Snapshot)
		}
		if h.cluster != s.c.ClusterID().String() {
			return from, notFound("snapshot %s is unknown: %s", h, otherCluster(h.cluster, s.c.ClusterID()))
		}
		if err := h.checkRoot(s.root); err != nil {
			return from, err
		}
		if from.snapshot, err = s.findSnapshot(ctx, h.volume, h.snapshot); err != nil {
			return from, err
		}
		from.volume = h.volume
		if from.record, err = s.recordAt(ctx, path.Join(s.dir(h.volume), client.SnapshotDirName, h.snapshot)); err != nil {
			return from, err
		}
		var record snapshotRecord
		if record, err = s.readRecord(ctx, h.snapshot); record.Volume == h.volume {
			from.size = record.Size
		}
	}
	return from, err
}

// clonePrefix and a clone's name make the name of its temporary snapshot. fileName never returns
// such a name.
const clonePrefix = "clone_"

// takeCloneSnapshot first stores the clone's record, by which its deletion finds the snapshot.
func (s *store) takeCloneSnapshot(ctx context.Context, clone volumeRecord, volume string) (none client.Snapshot, _ error) {
	var b client.Batch
	b.If(client.Absent(s.data(clone.Name)))
	if err := s.commitRecord(ctx, &b, clone); err != nil {
		return none, err
	}
	if err := s.dropCloneSnapshot(ctx, clone.Volume, clone.Name); err != nil {
		return none, err
	}
	return s.c.CreateSnapshot(ctx, s.dir(volume), clonePrefix+clone.Name)
}

// dropCloneSnapshot deletes the temporary snapshot for a clone, if there is one.
func (s *store) dropCloneSnapshot(ctx context.Context, sourceID, clone string) error {
	volume, err := s.ownVolume(sourceID)
	if err != nil {
		return nil // it is no clone of a volume that could have the snapshot
	}
	return s.dropSnapshot(ctx, volume, clonePrefix+clone)
}

// dropUnusedCloneSnapshots deletes a volume's temporary snapshots, except those of unfinished
// clones. A controller may still be copying these, and they go when the clone is done, deleted or
// discarded by a sweep.
func (s *store) dropUnusedCloneSnapshots(ctx context.Context, volume string) error {
	all, _, err := s.c.Snapshots(ctx, s.dir(volume))
	for _, one := range all {
		clone, ok := strings.CutPrefix(one.Name, clonePrefix)
		if !ok || one.Inherited || !isFileName(clone) {
			continue
		}
		r, err := s.recordAt(ctx, s.dir(clone))
		if err != nil {
			return err
		}
		finished, err := s.exists(ctx, clone)
		if err == nil && (finished || r.Volume != s.handle(volume, "").String()) {
			err = s.dropSnapshot(ctx, volume, one.Name)
		}
		if err != nil {
			return err
		}
	}
	return ignoreMissing(err)
}

// copy creates the directory dst with the source's files, and returns its flags if they protect it.
// It never continues an earlier attempt, because that would lose hard links and the times of
// directories.
func (s *store) copy(ctx context.Context, r volumeRecord, from source, dst string, progress func(client.RestoreTotals)) (flags client.Flags, err error) {
	defer s.keepFresh(ctx, r.Name)()
	progress(client.RestoreTotals{})
	if r.Volume == "" {
		err = s.awaitFreed(ctx, from.volume)
	} else {
		from.snapshot, err = s.takeCloneSnapshot(ctx, r, from.volume)
	}
	if err != nil {
		return 0, err
	}
	src := path.Join(s.dir(from.volume), client.SnapshotDirName, from.snapshot.Name, dataDir)
	var totals client.RestoreTotals
	top, err := s.c.Lstat(ctx, src)
	if err == nil {
		totals, err = s.c.Restore(ctx, src, dst, client.RestoreOptions{Progress: progress})
	}
	if inDoubt(err) {
		return 0, err
	}
	// Whatever Restore says, the copy is known to be complete only if its source has outlasted it.
	switch now, failed := s.findSnapshot(ctx, from.volume, from.snapshot.Name); {
	case failed != nil:
		return 0, failed
	case now.ID != from.snapshot.ID:
		return 0, aborted("snapshot %s was replaced while it was being copied", now.Name)
	case err != nil:
		return 0, err
	case totals.Incomplete > 0:
		return 0, fmt.Errorf("cannot copy the owners or attributes of %d files from %s", totals.Incomplete, src)
	case top.Attr.Flags&protection != 0:
		flags = top.Attr.Flags
	}
	return flags, s.dropCloneSnapshot(ctx, r.Volume, r.Name)
}

// freeingTime is how long the leader may take to begin freeing a deleted volume. It then works
// faster than a restore.
const freeingTime = 3 * time.Second

// awaitFreed waits if a volume has just been deleted. Until the leader has freed its files, their
// chunks have an owner, and a restore would copy them. A confined client cannot watch that happen.
func (s *store) awaitFreed(ctx context.Context, volume string) error {
	if _, err := s.c.Lstat(ctx, s.data(volume)); !errors.Is(err, client.ErrNotExist) {
		return err
	}
	dir, err := s.c.Lstat(ctx, s.dir(volume))
	if err != nil {
		return ignoreMissing(err) // the snapshot is gone too, which the restore reports
	}
	return async.Sleep(ctx, min(freeingTime, freeingTime-time.Since(dir.ModTime())))
}
