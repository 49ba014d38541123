package client_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/client/internal/fake"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

func wantUpgradeAdvice(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, client.ErrUnsupported) || !strings.Contains(err.Error(), "0.8.0") || !strings.Contains(err.Error(), "'dfs admin masters lead'") {
		t.Errorf("%s: got %v, want the advice to upgrade", what, err)
	}
}

// Masters below the floor would ignore parts of a request. One about history would then remove the
// ordinary schedule with the same interval.
func TestClusterBelowTheFloorIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), fake.Start(t, 3)
		b.Level.Store(dfs.LevelFloor - 1)
		c := dial(t, b, "client")
		wantUpgradeAdvice(t, "a read", errOf(c.Stat(ctx, "/")))
		wantUpgradeAdvice(t, "a change", c.WriteFile(ctx, "/f", nil, 0o644))
		wantUpgradeAdvice(t, "history", c.Admin().ScheduleHistory(ctx, "/", time.Hour, 0))
		wantUpgradeAdvice(t, "a stream", errOf(c.Admin().Fsck(ctx, "/", client.FsckOptions{}, nil)))

		b.Level.Store(dfs.LevelFloor)
		if _, err := c.Stat(ctx, "/f"); !errors.Is(err, client.ErrNotExist) {
			t.Errorf("after the upgrade: got %v, want ErrNotExist", err)
		}
	})
}

// A mount must fail when it starts, and not in each of its programs.
func TestCachingClientIsRefusedAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := fake.Start(t, 3)
		b.Level.Store(dfs.LevelFloor - 1)
		c, err := client.Dial(t.Context(), client.Config{Masters: []string{fake.MasterAddr}, Network: b.Net.Host("mount"), CacheNames: true})
		if wantUpgradeAdvice(t, "Dial", err); err == nil {
			check(t, c.Close())
		}
	})
}
