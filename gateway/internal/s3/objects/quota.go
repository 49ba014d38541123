package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
)

// These checks refuse a body before the client sends it. The master enforces the quotas in any
// case, so a body goes ahead if the user cannot read them.

// checkSpace returns an error unless size more bytes fit into a quota.
func checkSpace(q client.Quota, size int64) error {
	left := max(0, q.SpaceLimit-q.Space) / int64(cmp.Or(q.Replication, dfs.DefaultReplication))
	if q.SpaceLimit == client.NoLimit || q.Counting || size <= left {
		return nil
	}
	return fmt.Errorf("%w: the upload needs %d bytes, but %d are left", client.ErrSpaceQuota, size, left)
}

// checkQuota returns an error unless a file of size bytes and a number of new names fit into a
// directory. The file counts in full while the file that it replaces still exists.
func (s *Store) checkQuota(ctx context.Context, dir string, size int64, names int) error {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	switch q, err := s.FS.QuotaAt(ctx, dir); {
	case frontend.IsUnavailable(err):
		return err
	case err != nil:
		return nil
	case names > 0 && q.NameLimit != client.NoLimit && !q.Counting && q.Names+int64(names) > q.NameLimit:
		return fmt.Errorf("%w: the limit is %d names", client.ErrNameQuota, q.NameLimit)
	default:
		return checkSpace(q, size)
	}
}

// checkQuotaAtKey returns an error if the upload, with one more part, would exceed a quota that
// applies to its key but not to its own directory.
func (u *Upload) checkQuotaAtKey(ctx context.Context, number int, size int64) error {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	var quotas []client.Quota
	var err error
	for dirKey := parentKey(u.Key); dirKey != u.home; dirKey = parentKey(dirKey) {
		if quotas, err = u.b.FS.Admin().QuotasAbove(ctx, u.b.path(dirKey)); !isAbsent(err) {
			break
		}
	}
	if frontend.IsUnavailable(err) {
		return err
	} else if len(quotas) == 0 {
		return nil
	}
	charged, err := u.b.FS.Admin().QuotasAbove(ctx, u.path(""))
	quotas = slices.DeleteFunc(quotas, func(q client.Quota) bool {
		return q.SpaceLimit == client.NoLimit || slices.ContainsFunc(charged, func(c client.Quota) bool { return c.Path == q.Path })
	})
	if err != nil || len(quotas) == 0 {
		return err
	}
	parts, _, err := u.Parts(ctx, 0, MaxParts)
	if err != nil {
		return err
	}
	for _, p := range parts {
		if p.Number != number {
			size += p.Size
		}
	}
	if old, err := u.b.lstat(ctx, u.b.path(u.Key)); err == nil { // The completion frees its space.
		size -= old.Size()
	}
	for _, q := range quotas {
		err = errors.Join(err, checkSpace(q, size))
	}
	return err
}
