package csi

import (
	"cmp"
	"context"
	"math"

	"dfs/client"
	"dfs/internal/dfs"
)

// This file turns a volume's size into a quota, which counts each file's length times its
// replication. That also holds for files with an erasure code.

// spaceFor returns the quota under which files with a replication can fill a size.
func spaceFor(size int64, replication int) int64 {
	n := replicas(replication)
	return min(size, math.MaxInt64/n) * n
}

func replicas(replication int) int64 { return int64(cmp.Or(replication, dfs.DefaultReplication)) }

// quotaOf returns a volume's own quota, or the zero value. Its replication is that of new files in
// tree.
func (s *store) quotaOf(ctx context.Context, volume, tree string) (client.Quota, error) {
	quotas, err := s.c.Admin().QuotasAbove(ctx, tree)
	for _, q := range quotas {
		if q.Path == s.dir(volume) {
			return q, err
		}
	}
	return client.Quota{}, err
}

func (s *store) setSize(ctx context.Context, volume string, size int64, replication int) error {
	return s.c.Admin().SetQuota(ctx, s.dir(volume), client.QuotaChange{Space: new(spaceFor(size, replication))})
}

// fitQuota makes the quota match the record's size and the storage policy of tree, which has the
// volume's files. It leaves a quota alone that an administrator or an interrupted expansion has
// changed. It returns the record with the resulting size and replication, but does not store it.
func (s *store) fitQuota(ctx context.Context, volume, tree string, r volumeRecord) (volumeRecord, error) {
	q, err := s.quotaOf(ctx, volume, tree)
	if err == nil && q.SpaceLimit <= 0 && r.Size > 0 { // only a quota tells the policy's replication
		if err = s.setSize(ctx, volume, r.Size, r.Replication); err == nil {
			q, err = s.quotaOf(ctx, volume, tree)
		}
	}
	if r.Name == "" {
		r.Replication = q.Replication
	}
	switch {
	case err != nil || q.SpaceLimit <= 0:
		return r, err
	case q.SpaceLimit == spaceFor(r.Size, q.Replication): // an interrupted call may have set only the quota
		r.Replication = q.Replication
	case q.SpaceLimit != spaceFor(r.Size, r.Replication):
		r.Size = max(r.Size, q.SpaceLimit/replicas(r.Replication))
		return r, nil
	case replicas(q.Replication) >= replicas(r.Replication):
		r.Replication = q.Replication
	default: // existing files keep their replicas, so a lower quota could fill the volume at once
		sums, ok, err := s.c.Sums(ctx, tree)
		if err != nil {
			return r, err
		}
		if ok && sums.Space <= spaceFor(sums.Length, q.Replication) {
			r.Replication = q.Replication
		}
	}
	if q.SpaceLimit == spaceFor(r.Size, r.Replication) {
		return r, nil
	}
	return r, s.setSize(ctx, volume, r.Size, r.Replication)
}
