package fusefs_test

import (
	"context"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/fusefs"
	"dfs/internal/suite"
)

// stalledStatFS is a backend that reports the cluster's capacity only once, when the mount starts.
type stalledStatFS struct {
	fusefs.Backend
	told atomic.Bool
}

func (b *stalledStatFS) StatFS(ctx context.Context) (fusefs.Totals, error) {
	if b.told.Swap(true) {
		<-ctx.Done()
		return fusefs.Totals{}, ctx.Err()
	}
	return fusefs.Totals{Capacity: 1 << 30}, nil
}

// While a new leader waits for its chunkservers, statfs returns the last totals.
func TestStatfsReturnsLastTotals(t *testing.T) {
	suite.Long(t)
	mount, _ := mountOf(t, masters(t), "stalled_statfs")
	var fs unix.Statfs_t
	if err := unix.Statfs(mount, &fs); err != nil || int64(fs.Blocks)*fs.Bsize != 1<<30 {
		t.Errorf("%d blocks of %d bytes: %v", fs.Blocks, fs.Bsize, err)
	}
}
