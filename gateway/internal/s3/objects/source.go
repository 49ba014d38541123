package objects

import (
	"context"
	"path"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
	"dfs/internal/onclient/trashcan"
)

// OpenSource is OpenToRead for the source of a copy to the key toKey in the bucket to. It also
// finds out who can read the source, which limits the permissions of the copy.
func (b Bucket) OpenSource(ctx context.Context, key string, to Bucket, toKey string) (c *Content, err error) {
	err = b.retry(ctx, func() (err error) {
		if c, err = b.OpenToRead(ctx, key); err != nil || c.File == nil {
			return err
		}
		if c.readers, err = b.readersOf(ctx, &c.attr, b.path(key), to.path(parentKey(toKey))); err != nil {
			c.Close(ctx)
		}
		if isAbsent(err) {
			return errRaced
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return c, nil
}

// readersOf returns those who can read the file at source, and search the real directories above
// it. The directories that are also at or above destDir do not count. They protect the copy too,
// and their owner must be able to share it by opening them.
func (s *Store) readersOf(ctx context.Context, file *client.Attr, source, destDir string) (readers, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	source, err := trashcan.RealPath(ctx, s.Unlimited, source)
	if err != nil {
		return "", err
	}
	if info, err := s.Unlimited.Peek(ctx, source, true); err != nil {
		return "", err
	} else if info.Attr.Inode != file.Inode {
		return "", errRaced
	}
	// After any other error destDir is empty, so all directories count, and the write reports it.
	if destDir, err = trashcan.RealPath(ctx, s.Unlimited, destDir, client.ErrNotExist); frontend.IsUnavailable(err) {
		return "", err
	}
	all := whoMay(file, read)
	for dir := path.Dir(source); dir != "/" && !strings.HasPrefix(destDir+"/", dir+"/"); dir = path.Dir(dir) {
		who, err := s.searchersOf(ctx, dir)
		if err != nil {
			return "", err
		}
		// The top of a snapshot adds nothing to its directory if it has the same permissions.
		if above := path.Dir(dir); path.Base(above) == dfs.SnapshotDir {
			live, liveErr := s.searchersOf(ctx, path.Dir(above))
			list, listErr := s.searchersOf(ctx, above)
			if liveErr == nil && listErr == nil && list.and(who) == live {
				dir = above
				continue
			}
		}
		all = all.and(who)
	}
	return all, nil
}

func (s *Store) searchersOf(ctx context.Context, dir string) (readers, error) {
	info, err := s.Unlimited.Peek(ctx, dir, true)
	if err != nil {
		return "", err
	}
	return whoMay(&info.Attr, search), nil
}
