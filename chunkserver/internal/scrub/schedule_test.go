package scrub

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

const (
	week     = 7 * 24 * time.Hour
	replicas = 320 // ten batches
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// seeking is a disk that takes a while to open a log, and whose probe is that of a hard disk.
type seeking struct {
	vfs.FS
	takes time.Duration
}

func (d *seeking) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	if strings.HasPrefix(name, "chunks/") {
		time.Sleep(d.takes)
	}
	if name == "timed" {
		time.Sleep(10 * time.Millisecond)
	}
	return d.FS.OpenFile(name, flag, perm)
}

// withSmallReplicas runs a test in virtual time, on a disk "d" with closed, empty logs.
func withSmallReplicas(t *testing.T, test func(t *testing.T, st *store.Store, d *seeking)) {
	bubble.Test(t, func(t *testing.T) {
		d := &seeking{FS: vfstest.NewMem()}
		disks := []store.Disk{{Name: "d", FS: d}}
		must(t, store.Format(disks[0], store.Identity{Cluster: 1, Server: 2, Disk: 3}))
		st, err := store.Open(t.Context(), disks, store.Options{})
		must(t, err)
		for id := range dfs.ChunkID(replicas) {
			_, err := st.Create(id+1, 7)
			must(t, err)
		}
		must(t, st.Close())
		st, err = store.Open(t.Context(), disks, store.Options{})
		must(t, err)
		defer st.Kill()
		test(t, st, d)
	})
}

// scrubFor runs a new scrubber for a while, and returns which replicas it found intact, and when.
func scrubFor(t *testing.T, st *store.Store, d time.Duration, o Options) (ids []dfs.ChunkID, times []time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var mu sync.Mutex
	began := time.Now()
	o.Corrupt = func(_ dfs.ChunkID, err error) { t.Error(err) }
	o.Intact = func(_ context.Context, id dfs.ChunkID) {
		mu.Lock()
		defer mu.Unlock()
		ids, times = append(ids, id), append(times, time.Since(began))
	}
	Run(ctx, st, o)
	return ids, times
}

func TestRoundIsSpread(t *testing.T) {
	withSmallReplicas(t, func(t *testing.T, st *store.Store, _ *seeking) {
		counts := new(Counts)
		_, times := scrubFor(t, st, 2*week, Options{Interval: week, Counts: counts})
		if len(times) != 2*replicas || counts.Overdue("d") {
			t.Fatalf("two rounds verified %d replicas; overdue: %v", len(times), counts.Overdue("d"))
		}
		if half := times[replicas/2]; half < week*4/10 || half > week/2 || times[replicas+replicas/2] != half+week {
			t.Errorf("the rounds were half done after %v and %v", half, times[replicas+replicas/2])
		}
	})
}

// Only bytes were paced, so small replicas kept a disk fully busy.
func TestShareOfDiskTime(t *testing.T) {
	for name, tc := range map[string]struct{ age, takes, each time.Duration }{
		"fast":    {week, time.Millisecond, 4 * time.Millisecond},
		"busy":    {week, time.Second, 4 * time.Second},
		"stalled": {week, time.Minute, time.Minute + restRatio*maxStep},
		"overdue": {2 * week, time.Second, 2 * time.Second},
	} {
		withSmallReplicas(t, func(t *testing.T, st *store.Store, d *seeking) {
			d.takes = tc.takes
			must(t, st.SaveScrubPosition("d", store.ScrubPosition{StartAt: time.Now().Add(-tc.age)}))
			counts := new(Counts)
			ids, _ := scrubFor(t, st, settleTime+200*tc.each, Options{Interval: week, Rate: 32 * dfs.MiB, Counts: counts})
			if len(ids) < 190 || len(ids) > 210 || counts.Overdue("d") != (name == "overdue") {
				t.Errorf("%s: %d replicas were verified, want 200; overdue: %v", name, len(ids), counts.Overdue("d"))
			}
		})
	}
}

// A server that restarted every hour never scrubbed.
func TestRestartsContinueTheRound(t *testing.T) {
	withSmallReplicas(t, func(t *testing.T, st *store.Store, _ *seeking) {
		var all []dfs.ChunkID
		for end := time.Now().Add(week); len(all) < replicas && time.Now().Before(end); {
			ids, _ := scrubFor(t, st, time.Hour, Options{Interval: week})
			all = append(all, ids...)
		}
		if !slices.Equal(all, st.Chunks()) {
			t.Errorf("%d verifications do not cover each of %d replicas once", len(all), replicas)
		}
	})
}

func TestBadPositionSkipsNothing(t *testing.T) {
	for name, spoil := range map[string]func(*store.Store, *seeking) error{
		"wrong date": func(st *store.Store, _ *seeking) error {
			return st.SaveScrubPosition("d", store.ScrubPosition{StartAt: time.Now().AddDate(10, 0, 0)})
		},
		"damaged": func(_ *store.Store, d *seeking) error {
			text := fmt.Appendf(nil, "dfs-chunkserver-scrubbed 1\nstart %d\nafter 99\ncrc 00000000\n", time.Now().Unix())
			return vfs.WriteFile(d, "scrubbed", text, 0o644)
		},
	} {
		withSmallReplicas(t, func(t *testing.T, st *store.Store, d *seeking) {
			must(t, spoil(st, d))
			if ids, _ := scrubFor(t, st, week, Options{Interval: week}); !slices.Equal(ids, st.Chunks()) {
				t.Errorf("%s: %d replicas were verified", name, len(ids))
			}
		})
	}
}
