package fusefs_test

import (
	"errors"
	"math"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/suite"
)

// JavaScript's numbers have 53 bits, and 32-bit programs get EOVERFLOW for 2^32 inodes.
func TestProgramsCanHoldTheNumbers(t *testing.T) {
	suite.Long(t)
	m, _ := ownCluster(t, "30s", nil)
	c, err := client.Dial(t.Context(), client.Config{Masters: strings.Split(m, ","), LoginDir: t.TempDir()})
	must(t, err)
	defer c.Close()
	mount, _ := mountOf(t, m)
	must(t, os.MkdirAll(mount+"/d/sub", 0o755))
	must(t, os.WriteFile(mount+"/d/sub/f", nil, 0o644))
	for _, name := range []string{"s", "t"} {
		_, err = c.CreateSnapshot(t.Context(), "/d", name)
		must(t, err)
	}
	seen := map[uint64]string{}
	for path, listed := range map[string]bool{
		"/d": true, "/d/sub": true, "/d/sub/f": true, "/.dfs": false, "/.dfs/stats": true, "/.dfs/config": true,
		"/d/.snapshot": false, "/d/.snapshot/s": true, "/d/.snapshot/s/sub": true, "/d/.snapshot/s/sub/f": true,
		"/d/.snapshot/t/sub/f": true, "/d/sub/.snapshot/s": true, "/d/sub/.snapshot/s/f": true,
	} {
		var stat unix.Stat_t
		var statx unix.Statx_t
		must(t, errors.Join(unix.Stat(mount+path, &stat), unix.Statx(unix.AT_FDCWD, mount+path, unix.AT_STATX_FORCE_SYNC, unix.STATX_ALL, &statx)))
		if stat.Ino >= 1<<53 || statx.Ino != stat.Ino || listed && listedInode(t, mount+path) != stat.Ino {
			t.Errorf("%s has the number %#x, %#x for statx, and %#x in a listing", path, stat.Ino, statx.Ino, listedInode(t, mount+path))
		}
		if other, ok := seen[stat.Ino]; ok {
			t.Errorf("%s has the number of %s", path, other)
		}
		seen[stat.Ino] = path
	}

	var fs unix.Statfs_t
	if must(t, unix.Statfs(mount, &fs)); fs.Files > min(fs.Blocks/4, math.MaxUint32) || fs.Ffree == 0 || fs.Ffree >= fs.Files {
		t.Errorf("%d blocks have %d inodes, of which %d are free", fs.Blocks, fs.Files, fs.Ffree)
	}
	must(t, c.Admin().SetQuota(t.Context(), "/d", client.QuotaChange{Names: new(int64(1 << 60))}))
	if must(t, unix.Statfs(mount+"/d", &fs)); fs.Files != math.MaxUint32 || fs.Files-fs.Ffree != 3 {
		t.Errorf("a huge quota gives %d inodes, of which %d are free", fs.Files, fs.Ffree)
	}
}
