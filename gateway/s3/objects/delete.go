package objects

import (
	"context"

	"dfs/client"
)

// Delete removes an object, and the implicit directories that it leaves empty. Without conditions
// it succeeds if there is no such object. It removes a symbolic link, and not its target.
func (b Bucket) Delete(ctx context.Context, key string, c Conditions) error {
	if err := CheckKey(key); err != nil {
		return err
	}
	err := b.retry(ctx, func() error {
		e, err := b.lookUp(ctx, key)
		if err != nil {
			return err
		}
		if err := c.check(e.object); e.object == nil && !e.empty {
			return b.missing(ctx, err)
		} else if err != nil {
			return err
		}
		if !isDirKey(key) && !c.any() {
			return retryable(briefly(ctx, func(ctx context.Context) error { return b.FS.Unlink(ctx, e.path) }))
		}
		var batch client.Batch
		if err := e.addUnchanged(&batch); err != nil {
			return err
		}
		if isDirKey(key) && !e.empty { // The keys below it stay.
			batch.Setxattr(e.path, recordAttr, (&record{implicit: true}).encode())
		} else {
			batch.Remove(e.path)
		}
		return retryable(b.commit(ctx, &batch))
	})
	if err == nil {
		b.prune(ctx, parentKey(key))
	}
	return err
}

// prune removes a directory and its ancestors as far as they are implicit and empty. It ignores
// errors: such a directory holds no object, and a later DELETE can remove it.
func (b Bucket) prune(ctx context.Context, dirKey string) {
	for dirKey != "" && b.removeIfUnused(ctx, dirKey) {
		dirKey = parentKey(dirKey)
	}
}

// removeIfUnused removes a directory if it is implicit and empty and has no quota, and reports
// whether it is gone.
func (b Bucket) removeIfUnused(ctx context.Context, dirKey string) bool {
	path := b.path(dirKey)
	page, err := b.readDir(ctx, path, "", 1)
	if err != nil || len(page.Entries) > 0 || !decodeRecord(page.Dir.Value).implicit {
		return false
	}
	if info, err := b.lstat(ctx, path); err != nil || !info.IsDir() { // A link to such a directory stays.
		return false
	}
	var sums client.Summary
	err = briefly(ctx, func(ctx context.Context) (err error) {
		sums, _, err = b.FS.Sums(ctx, path)
		return err
	})
	if err != nil || sums.Quota.IsSet() {
		return false
	}
	var batch client.Batch
	batch.If(client.Unchanged(path, page.Dir.FileInfo))
	batch.Remove(path)
	return b.commit(ctx, &batch) == nil
}
