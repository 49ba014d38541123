package master

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/suite"
	"dfs/master/datadir"
)

// TestStartFreesSpaceFirst: the disk filled up during a checkpoint and a renewal. The next start
// removes their leftovers before it measures the free space.
func TestStartFreesSpaceFirst(t *testing.T) {
	var dir atomic.Pointer[string]
	leftovers := []string{"log/snap/ckpt-00000000000000000900.tmp", "state/gen-00000000000000ff/000001.sst"}
	inBubble(t, func(t *testing.T, w *world) {
		w.create("f")
		if err := w.m.Close(); err != nil {
			t.Fatal(err)
		}
		for _, name := range leftovers {
			name = filepath.Join(w.cfg.Dir, name)
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, make([]byte, 1000), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		dir.Store(&w.cfg.Dir)
		w.restart(false) // closed already
		w.mustStat("/f")
	}, func(c *Config) {
		c.DiskUsage = func() (capacity, free int64, err error) {
			if d := dir.Load(); d != nil {
				for _, name := range leftovers {
					if _, err := os.Stat(filepath.Join(*d, name)); err == nil {
						return 1 << 40, 0, nil
					}
				}
			}
			return 1 << 40, 1 << 39, nil
		}
	})
}

// TestStateStaysSmall makes and removes the same few files again and again.
func TestStateStaysSmall(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	inBubble(t, func(t *testing.T, w *world) {
		for range 700 {
			w.mkdir("a")
			w.mkdir("b")
			for _, name := range []string{"a", "b"} {
				if err := w.remove(name); err != nil {
					t.Fatal(err)
				}
			}
		}
		before := w.m.db.Floor()
		w.eventually("history has gone", time.Minute, func() bool {
			names, err := filepath.Glob(filepath.Join(w.cfg.Dir, datadir.StateDir, "gen-*"))
			return err == nil && len(names) == 1 && filepath.Base(names[0]) != "gen-0000000000000001" && w.m.db.Floor() > before
		})
		w.restart(true)
		w.mkdir("a")
	})
}
