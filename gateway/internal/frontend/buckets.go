package frontend

import (
	"context"
	"errors"
	"path"
	"strings"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/onclient/trashcan"
)

// Resolving links costs a call for each name in a path, so Buckets remembers this many directories
// for this long.
const (
	maxOutside  = 10_000
	outsideLife = 10 * time.Second
)

// Buckets tells which directories are inside S3's buckets. It is safe for concurrent use.
type Buckets struct {
	// Root is the directory that holds the buckets.
	Root string

	mu        sync.Mutex
	outside   map[client.InodeID]bool // guarded by mu
	clearedAt time.Time               // guarded by mu
}

// mayContain reports whether the directory at a path may be inside a bucket that is not a link.
func (b *Buckets) mayContain(ctx context.Context, c *client.Client, at string, dir client.InodeID) bool {
	if isInBucket(at, b.Root) {
		return true
	} else if b.isKnownOutside(dir) {
		return false
	}
	root, err := trashcan.RealPath(ctx, c, b.Root, client.ErrOutside)
	if err == nil {
		if at, err = trashcan.RealPath(ctx, c, at, client.ErrOutside); err != nil || isInBucket(at, root) {
			return true
		}
	} else if !errors.Is(err, client.ErrNotExist) {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.outside[dir] = true
	return false
}

func (b *Buckets) isKnownOutside(dir client.InodeID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.outside) >= maxOutside || time.Since(b.clearedAt) > outsideLife {
		b.outside, b.clearedAt = map[client.InodeID]bool{}, time.Now()
	}
	return b.outside[dir]
}

func isInBucket(dir, root string) bool {
	return strings.HasPrefix(path.Dir(dir), strings.TrimSuffix(path.Clean(root), "/")+"/")
}
