package csi

import (
	"context"
	"encoding/json"
	"errors"
	"path"

	"dfs/client"
)

// snapshotRecord reserves a snapshot's name, which CSI makes global, while dfs has names for each
// directory. It is stored before the snapshot is taken, and removed after the snapshot. It is an
// attribute of an empty file, so that a full quota does not prevent a snapshot.
type snapshotRecord struct {
	Volume string `json:"volume"`
	Size   int64  `json:"size"` // of the volume, in bytes
	// Kubernetes is as in volumeRecord.
	Kubernetes string `json:"kubernetes,omitempty"`
}

func (s *store) recordPath(snapshot string) string { return path.Join(s.root, snapshotsDir, snapshot) }

// readRecord returns the zero value if the name is free.
func (s *store) readRecord(ctx context.Context, snapshot string) (r snapshotRecord, _ error) {
	text, err := s.c.Getxattr(ctx, s.recordPath(snapshot), recordName)
	if err != nil && !errors.Is(err, client.ErrNoAttr) {
		return r, ignoreMissing(err)
	}
	if json.Unmarshal(text, &r) != nil || r.Volume == "" {
		return r, failedPrecondition("%s is not a record of a snapshot: remove it", s.recordPath(snapshot))
	}
	return r, nil
}

// writeRecord stores a record. With isNew, it fails if another controller has just taken the name.
func (s *store) writeRecord(ctx context.Context, snapshot string, r snapshotRecord, isNew bool) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	var b client.Batch
	if isNew {
		b.If(client.Absent(s.recordPath(snapshot)))
	}
	b.PutFile(s.recordPath(snapshot), nil, 0o600)
	b.Setxattr(s.recordPath(snapshot), recordName, text)
	if err = s.c.Commit(ctx, &b); errors.Is(err, client.ErrNotExist) {
		if err = s.makeLayout(ctx); err == nil {
			err = s.c.Commit(ctx, &b)
		}
	}
	if errors.Is(err, client.ErrConflict) {
		return aborted("another controller is taking snapshot %s", snapshot)
	}
	return err
}

// findSnapshot returns a snapshot that was taken of the volume itself, and not of a directory above
// it.
func (s *store) findSnapshot(ctx context.Context, volume, name string) (client.Snapshot, error) {
	all, _, err := s.c.Snapshots(ctx, s.dir(volume))
	for _, one := range all {
		if one.Name == name && !one.Inherited {
			return one, nil
		}
	}
	if err = ignoreMissing(err); err == nil {
		err = notFound("%s has no snapshot %s: it was deleted, or the masters were restored from an older backup; choose another source", s.dir(volume), name)
	}
	return client.Snapshot{}, err
}

// takeSnapshot returns a new or existing snapshot, and the size of its volume at that time.
func (s *store) takeSnapshot(ctx context.Context, volume, name, kubernetes string) (taken client.Snapshot, size int64, err error) {
	record, err := s.readRecord(ctx, name)
	switch {
	case err != nil:
		return taken, 0, err
	case record.Volume == volume:
		if _, err := s.recordOf(ctx, volume); err != nil {
			return taken, 0, err
		}
		if taken, err = s.findSnapshot(ctx, volume, name); !isNotFound(err) {
			return taken, record.Size, err
		}
	case record.Volume != "":
		return taken, 0, alreadyExists("the name %s belongs to a snapshot of volume %s: choose another name", name, record.Volume)
	}
	r, err := s.open(ctx, volume)
	if size = r.Size; err == nil {
		err = s.writeRecord(ctx, name, snapshotRecord{Volume: volume, Size: size, Kubernetes: kubernetes}, record.Volume == "")
		if err != nil {
			return taken, 0, err
		}
		taken, err = s.c.CreateSnapshot(ctx, s.dir(volume), name)
	}
	if errors.Is(err, client.ErrExist) { // an earlier attempt has arrived late
		taken, err = s.findSnapshot(ctx, volume, name)
	}
	if err != nil && !inDoubt(err) {
		if failed := s.dropRecord(ctx, volume, name); failed != nil {
			return taken, 0, failed
		}
	}
	return taken, size, err
}

func (s *store) deleteSnapshot(ctx context.Context, volume, name string) error {
	if _, err := s.recordOf(ctx, volume); err != nil {
		return err
	}
	if err := s.dropSnapshot(ctx, volume, name); err != nil {
		return err
	}
	return s.dropRecord(ctx, volume, name)
}

// dropSnapshot deletes a snapshot, and with the last one the directory of a deleted volume.
func (s *store) dropSnapshot(ctx context.Context, volume, name string) error {
	_, err := s.findSnapshot(ctx, volume, name)
	if err == nil {
		err = ignoreMissing(s.c.DeleteSnapshot(ctx, s.dir(volume), name))
	}
	if err != nil && !isNotFound(err) {
		return err
	}
	return s.removeIfUnused(ctx, volume)
}

// dropRecord frees a name, unless a snapshot of another volume has it.
func (s *store) dropRecord(ctx context.Context, volume, name string) error {
	if record, err := s.readRecord(ctx, name); err != nil || record.Volume != volume {
		return err
	}
	return ignoreMissing(s.c.Remove(ctx, s.recordPath(name)))
}
