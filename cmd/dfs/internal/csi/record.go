package csi

import (
	"context"
	"encoding/json"
	"errors"

	"dfs/client"
)

// recordName is the extended attribute that has a volumeRecord or a snapshotRecord, as JSON.
const recordName = "trusted.dfs.csi"

// maxRecordBytes exceeds the length of any record.
const maxRecordBytes = 1024

// volumeRecord describes a volume on its outer directory. Unlike the quota, it comes back when an
// administrator restores that directory from a snapshot.
type volumeRecord struct {
	recipe
	Name string `json:"name"` // "" if the directory has no record
	Size int64  `json:"size"` // in bytes
	// Replication is the factor from the size to the quota. 0 means the default.
	Replication int `json:"replication,omitempty"`
	// Kubernetes is the id of the cluster that has created the volume, and may delete it. Release
	// 0.8.0 has not recorded it.
	Kubernetes string `json:"kubernetes,omitempty"`
	// Flags are those that the data directory has yet to get. They would have forbidden its rename.
	Flags client.Flags `json:"flags,omitempty"`
}

// parseVolumeRecord returns the zero value for text that is no record.
func parseVolumeRecord(text []byte) (r volumeRecord) {
	if json.Unmarshal(text, &r) != nil {
		return volumeRecord{}
	}
	return r
}

// checkName returns an error if the record, which was found on dir, is that of another volume.
func (r volumeRecord) checkName(volume, dir string) error {
	if r.Name != "" && r.Name != volume {
		return failedPrecondition("%s is the directory of volume %.100q: an administrator must give it that name again", dir, r.Name)
	}
	return nil
}

// recordAt returns the record on a directory, or the zero value.
func (s *store) recordAt(ctx context.Context, dir string) (volumeRecord, error) {
	text, err := s.c.Getxattr(ctx, dir, recordName)
	if errors.Is(err, client.ErrNoAttr) {
		err = nil
	}
	return parseVolumeRecord(text), ignoreMissing(err)
}

// recordOf is recordAt for a volume. It fails if another volume's directory has been moved there.
func (s *store) recordOf(ctx context.Context, volume string) (volumeRecord, error) {
	r, err := s.recordAt(ctx, s.dir(volume))
	if err != nil {
		return r, err
	}
	return r, r.checkName(volume, s.dir(volume))
}

// commitRecord commits a batch together with a volume's record.
func (s *store) commitRecord(ctx context.Context, b *client.Batch, r volumeRecord) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	b.Setxattr(s.dir(r.Name), recordName, text)
	return s.c.Commit(ctx, b)
}
