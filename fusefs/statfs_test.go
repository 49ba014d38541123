package fusefs_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// stalledStatFS is a backend that reports the cluster's capacity only once, when the mount starts.
type stalledStatFS struct {
	fusefs.Backend
	told atomic.Bool
}

func (b *stalledStatFS) StatFSAt(ctx context.Context, _ client.Caller, _ dfs.InodeID) (fusefs.Totals, client.Quota, error) {
	if b.told.Swap(true) {
		<-ctx.Done()
		return fusefs.Totals{}, client.Quota{}, ctx.Err()
	}
	return fusefs.Totals{Capacity: 1 << 30}, client.Quota{SpaceLimit: client.NoLimit, NameLimit: client.NoLimit}, nil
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

func TestStatfsShowsQuota(t *testing.T) {
	m := masters(t)
	mount, _ := mountOf(t, m)
	dir := freshDir(t, mount)
	c, err := client.Dial(t.Context(), client.Config{Masters: strings.Split(m, ","), LoginDir: t.TempDir()})
	must(t, err)
	defer c.Close()
	must(t, os.Mkdir(dir+"/sub", 0o700))
	must(t, os.WriteFile(dir+"/sub/f", make([]byte, 4096), 0o600))
	must(t, c.Admin().SetQuota(t.Context(), "/"+filepath.Base(dir), client.QuotaChange{Names: new(int64(10)), Space: new(int64(3 * 100 * 4096))}))
	var fs unix.Statfs_t
	for _, path := range []string{dir, dir + "/sub", dir + "/sub/f"} {
		if must(t, unix.Statfs(path, &fs)); fs.Blocks != 100 || fs.Bavail != 99 || fs.Files != 10 || fs.Ffree != 7 {
			t.Errorf("%s: %+v", path, fs)
		}
	}
	if must(t, unix.Statfs(mount, &fs)); fs.Blocks <= 100 || fs.Files <= 10 {
		t.Errorf("the root has %+v", fs)
	}
	must(t, c.Admin().SetQuota(t.Context(), "/"+filepath.Base(dir), client.QuotaChange{Space: new(int64(1 << 62))}))
	if must(t, unix.Statfs(dir, &fs)); fs.Bavail >= 1<<40 || fs.Blocks != fs.Bavail+1 {
		t.Errorf("a quota that is larger than the cluster gives %+v", fs)
	}
}
