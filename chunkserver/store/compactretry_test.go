package store

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// TestReleasedSpaceReturnsOnceThereIsRoom: a compaction that found no space was never repeated.
func TestReleasedSpaceReturnsOnceThereIsRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		fsys, opts := smallDisk(t)
		opts.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Warn, Output: &log})
		s := openStore(t, fsys, opts)
		r, pins := addLayers(t, s, testChunk, 7)
		capacity, free, err := fsys.Usage()
		must(t, err)
		fsys.SetCapacity(capacity - free + 3*dfs.MiB/2) // another program fills the disk
		must(t, r.SetVersion(100, pins[3:]...))
		retry := func(wantLayers int64, wantWarnings int) {
			t.Helper()
			reclaimAll(s)
			reclaimAll(s)
			if dead := s.Usage()[0].Dead; dead > 0 {
				t.Errorf("%d bytes count as free that no compaction can free", dead)
			}
			layers, warnings := r.DiskBytes()/layeredChunk, strings.Count(log.String(), "needs 3 MiB to rewrite a log, has 1 MiB")
			if layers != wantLayers || warnings != wantWarnings {
				t.Fatalf("got %d layers and %d warnings, want %d and %d:\n%s", layers, warnings, wantLayers, wantWarnings, &log)
			}
		}
		retry(8, 1)
		retry(8, 1)
		time.Sleep(noRoomWarningInterval)
		retry(8, 2)
		fsys.SetCapacity(capacity)
		time.Sleep(noRoomWarningInterval)
		retry(5, 2)
		wantAsOf(t, r, pins[3], fill(3, layeredChunk))
	})
}

func TestReleasedSpaceReturnsAfterTheLogWasBusy(t *testing.T) {
	fsys, opts := smallDisk(t)
	s := openStore(t, fsys, opts)
	r, _ := addLayers(t, s, testChunk, 2)
	o, err := r.acquire()
	must(t, err)
	defer r.release()
	o.compactMu.Lock() // as by a repair that then fails
	must(t, r.SetVersion(100))
	reclaimAll(s)
	o.compactMu.Unlock()
	reclaimAll(s)
	if layers := r.DiskBytes() / layeredChunk; layers != 1 || len(s.disks[0].postponed) > 0 {
		t.Errorf("the log has %d layers, and %d logs are postponed", layers, len(s.disks[0].postponed))
	}
}
