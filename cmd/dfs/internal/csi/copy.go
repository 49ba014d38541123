package csi

import (
	"context"
	"errors"
	"fmt"
	"path"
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
}

func (s *store) sourceOf(ctx context.Context, o order) (from source, err error) {
	switch {
	case o.record.Volume != "":
		if from.volume, err = s.ownVolume(o.record.Volume); err == nil {
			from.size, err = s.sizeOf(ctx, from.volume)
		}
	case o.record.Snapshot != "":
		h, ok := parseSnapshotID(o.record.Snapshot)
		if !ok {
			return from, notFound("the driver has not created a snapshot %.200q", o.record.Snapshot)
		}
		if h != s.handle(h.volume, h.snapshot) {
			return from, notFound("snapshot %s is unknown: %s", h, otherCluster(h.cluster, s.c.ClusterID()))
		}
		if from.snapshot, err = s.findSnapshot(ctx, h.volume, h.snapshot); err != nil {
			return from, err
		}
		from.volume = h.volume
		var record snapshotRecord
		if record, err = s.readRecord(ctx, h.snapshot); record.Volume == h.volume {
			from.size = record.Size
		}
	}
	return from, err
}

// cloneSnapshot names the temporary snapshot for a clone. fileName never returns such a name.
func cloneSnapshot(clone string) string { return "clone_" + clone }

// dropCloneSnapshot deletes the temporary snapshot for an order, if there is one.
func (s *store) dropCloneSnapshot(ctx context.Context, o order) error {
	volume, err := s.ownVolume(o.record.Volume)
	if err != nil {
		return nil // it is no clone of a volume that could have the snapshot
	}
	return s.dropSnapshot(ctx, volume, cloneSnapshot(o.name))
}

// copy creates the directory dst with the source's files. It never continues an earlier attempt,
// because that would lose hard links and the times of directories.
func (s *store) copy(ctx context.Context, o order, from source, dst string, progress func(client.RestoreTotals)) (err error) {
	progress(client.RestoreTotals{})
	if o.record.Volume == "" {
		err = s.awaitFreed(ctx, from.volume)
	} else if err = s.dropCloneSnapshot(ctx, o); err == nil {
		from.snapshot, err = s.c.CreateSnapshot(ctx, s.dir(from.volume), cloneSnapshot(o.name))
	}
	if err != nil {
		return err
	}
	src := path.Join(s.dir(from.volume), client.SnapshotDirName, from.snapshot.Name, dataDir)
	totals, err := s.c.Restore(ctx, src, dst, client.RestoreOptions{Progress: progress})
	if inDoubt(err) {
		return err
	}
	// Whatever Restore says, the copy is known to be complete only if its source has outlasted it.
	switch now, failed := s.findSnapshot(ctx, from.volume, from.snapshot.Name); {
	case failed != nil:
		return failed
	case now.ID != from.snapshot.ID:
		return aborted("snapshot %s was replaced while it was being copied", now.Name)
	case err != nil:
		return err
	case totals.Incomplete > 0:
		return fmt.Errorf("cannot copy the owners or attributes of %d files from %s", totals.Incomplete, src)
	}
	return s.dropCloneSnapshot(ctx, o)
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
