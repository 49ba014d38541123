package daemon

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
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
		err := restartForDisks(ctx, hclog.NewNullLogger(), func(ctx context.Context, _ []string, returned returnFunc) (bool, error) {
			began := time.Now()
			for async.Sleep(ctx, time.Minute) == nil {
				returned([]string{"a"}, false)
			}
			runs = append(runs, time.Since(began))
			return true, nil
		})
		if want := []time.Duration{time.Minute, 15 * time.Minute, time.Hour, 4 * time.Hour, 44 * time.Minute}; err != nil || !slices.Equal(runs, want) {
			t.Errorf("the server has run for %v: %v", runs, err)
		}
	})
}

// An administrator mounts the disks of a machine one after another.
func TestMountedDisksReturnAtOnce(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	runs := 0
	err := restartForDisks(ctx, hclog.NewNullLogger(), func(run context.Context, _ []string, returned returnFunc) (bool, error) {
		returned([]string{"a"}, true)
		if runs++; run.Err() == nil || runs == 4 {
			cancel()
		}
		return true, nil
	})
	if err != nil || runs != 4 {
		t.Errorf("the server has run %d times: %v", runs, err)
	}
}

func TestServerOutlastsItsRestart(t *testing.T) {
	// Each word is a run. "without" is one that starts only without the disk, and is then stopped.
	for runs, fails := range map[string]bool{
		"returns refuses without":          false,
		"returnsAndStopsUncleanly stopped": false,
		"refuses":                          true,
		"returns breaks":                   true,
		"returns refuses refuses":          true,
	} {
		ctx, cancel := context.WithCancel(t.Context())
		left, failure := strings.Fields(runs), errors.New("it has failed")
		err := restartForDisks(ctx, hclog.NewNullLogger(), func(_ context.Context, without []string, returned returnFunc) (bool, error) {
			if len(left) == 0 {
				t.Fatalf("%s: the server starts once more", runs)
			}
			run := left[0]
			switch left = left[1:]; run {
			case "returns":
				returned([]string{"a"}, false)
			case "returnsAndStopsUncleanly":
				returned([]string{"a"}, false)
				return true, failure
			case "refuses", "breaks":
				return run == "breaks", failure
			default:
				cancel()
				if slices.Contains(without, "a") != (run == "without") {
					return false, failure
				}
			}
			return true, nil
		})
		if cancel(); len(left) > 0 || (err != nil) != fails {
			t.Errorf("%s: the command ends with %v before %v", runs, err, left)
		}
	}
}

func TestDirectoriesAreClosedEvenIfTheyOpenLate(t *testing.T) {
	dirs := dataDirs{calls: 1}
	for _, dir := range []string{filepath.Join(t.TempDir(), "in", "time"), t.TempDir()} {
		d, err := dirs.open(dir)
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
