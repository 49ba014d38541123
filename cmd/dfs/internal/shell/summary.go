package shell

import (
	"context"
	"errors"
	"io/fs"

	"dfs/client"
)

// Summary returns the totals of a tree.
func (c *FS) Summary(ctx context.Context, path string) (client.Summary, error) {
	s, err := c.Client.Summary(ctx, path)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		path = failed.Path // a walk may fail below the top
	}
	return s, c.Explain(ctx, err, toList, path)
}

// OwnQuota returns the quota of a directory itself. It never walks the tree.
func (c *FS) OwnQuota(ctx context.Context, path string) (client.Quota, error) {
	s, _, err := c.Sums(ctx, path)
	return s.Quota, c.Explain(ctx, err, toList, path)
}
