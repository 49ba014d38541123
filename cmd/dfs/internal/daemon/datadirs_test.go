package daemon

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/internal/bubble"
	"dfs/internal/vfs/vfstest"
)

func TestStartWithHungDirectory(t *testing.T) {
	for name, tc := range map[string]struct {
		dirs    []string
		hangs   time.Duration
		usable  int
		restart bool
		aside   []string
	}{
		"a spin-up":                   {dirs: []string{"hung", "good"}, hangs: 20 * time.Second, usable: 2},
		"it answers during the start": {dirs: []string{"hung", "good"}, hangs: 45 * time.Second, restart: true},
		"it answers later":            {dirs: []string{"hung", "good"}, hangs: time.Hour, usable: 1, aside: []string{"hung"}},
		"the only disk":               {dirs: []string{"hung"}, hangs: time.Hour, usable: 1},
	} {
		bubble.Test(t, func(t *testing.T) {
			ctx, restart := context.WithCancel(t.Context())
			dirs := dataDirs{restart: restart, started: make(chan struct{}), log: hclog.NewNullLogger()}
			dirs.open = func(dir string) (store.Disk, io.Closer, error) {
				if dir == "hung" {
					time.Sleep(tc.hangs)
				}
				d := store.Disk{Name: dir, FS: vfstest.NewMem()}
				return d, io.NopCloser(nil), store.Format(d, store.Identity{Cluster: 1, Server: 1, Disk: 1})
			}
			disks, err := dirs.openAll(tc.dirs)
			if err != nil {
				t.Fatal(err)
			}
			var aside store.Aside
			disks, err = aside.Probe(ctx, disks)
			close(dirs.started)
			if len(disks) != tc.usable || (err != nil) != tc.restart || !slices.Equal(aside.Names, tc.aside) || aside.Returned() {
				t.Errorf("%s: %d disks are usable, and %v are set aside (%v)", name, len(disks), aside.Names, err)
			}
			if time.Sleep(tc.hangs); aside.Returned() != (tc.aside != nil) {
				t.Errorf("%s: a disk has returned: %v", name, aside.Returned())
			}
		})
	}
}
