package daemon

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/bubble"
)

// A disk that hung at each start, and answered a minute later, kept its server restarting.
func TestRestartsForDisksGetRarer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Hour)
		defer cancel()
		var runs []time.Duration
		err := restartForDisks(ctx, hclog.NewNullLogger(), func(ctx context.Context, disksReturned func()) error {
			began := time.Now()
			for async.Sleep(ctx, time.Minute) == nil {
				disksReturned()
			}
			runs = append(runs, time.Since(began))
			return nil
		})
		if want := []time.Duration{time.Minute, 15 * time.Minute, time.Hour, 4 * time.Hour, 44 * time.Minute}; err != nil || !slices.Equal(runs, want) {
			t.Errorf("the server has run for %v: %v", runs, err)
		}
	})
}

func TestDirectoriesAreClosedEvenIfTheyOpenLate(t *testing.T) {
	var dirs dataDirs
	for _, lazy := range dirs.disks([]string{filepath.Join(t.TempDir(), "in", "time"), t.TempDir()}, 1) {
		d, err := lazy.Open()
		if err != nil {
			t.Fatal(err)
		}
		if !dirs.closed {
			err = dirs.Close()
		}
		if _, statErr := d.FS.Stat("."); err != nil || !errors.Is(statErr, fs.ErrClosed) {
			t.Errorf("%s is still open: %v, %v", d.Name, err, statErr)
		}
	}
}
