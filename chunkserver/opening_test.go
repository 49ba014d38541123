package chunkserver

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// slowLogs is a disk that takes a while to open a log.
type slowLogs struct {
	vfs.FS
	takes time.Duration
}

func (d slowLogs) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	if strings.HasPrefix(name, "chunks/") {
		time.Sleep(d.takes)
	}
	return d.FS.OpenFile(name, flag, perm)
}

func TestSlowOpen(t *testing.T) {
	for name, tc := range map[string]struct {
		node    int
		takes   time.Duration
		answers []error // to the leader's calls
		reports int
	}{
		"busy secondary": {2, 20 * time.Second, []error{dfserr.ErrBusy, nil}, 0},
		"hung secondary": {2, 100 * time.Second, []error{dfserr.ErrBusy, dfserr.ErrBusy, nil}, 1},
		"busy primary":   {0, 20 * time.Second, []error{dfserr.ErrBusy, nil}, 0},
		"hung primary":   {0, 100 * time.Second, []error{dfserr.ErrBusy, dfserr.ErrBusy, context.DeadlineExceeded}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, nil, func(w *world) {
				cfg, data, slow := w.master.configure(testChunk, nil, w.nodes...), text(1, 1000), w.nodes[tc.node]
				w.retry(0, data, 9, 1)
				time.Sleep(time.Minute) // the lease ends
				w.kill(slow)
				w.tune = func(c *Config) { c.Disks[0].FS = slowLogs{slow.disk, tc.takes} }
				w.boot(slow)
				time.Sleep(2 * time.Second)
				for i, want := range tc.answers {
					ctx, cancel := context.WithTimeout(w.ctx, 15*time.Second)
					_, err := w.client(w.nodes[0]).Activate(ctx, &dfsv1.ActivateRequest{Config: cfg, Restarted: []uint64{uint64(slow.srv().ID())}})
					if cancel(); !errors.Is(err, want) {
						w.t.Errorf("call %d: %v, want %v", i, err, want)
					}
				}
				time.Sleep(tc.takes)
				w.mustRead(w.nodes[0], cfg.GetVersion(), 0, data)
				w.master.mu.Lock()
				defer w.master.mu.Unlock()
				if len(w.master.failures) != tc.reports {
					w.t.Errorf("reported as failed: %v", w.master.failures)
				}
			})
		})
	}
}

// A busy leader ignores a report unless it recurs within 10 s.
func TestHungPrepareIsReportedAgain(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		cfg, slow := w.master.configure(testChunk, nil, w.nodes...), w.nodes[2]
		w.retry(0, text(1, 1000), 9, 1)
		time.Sleep(time.Minute) // the lease ends
		w.master.mu.Lock()
		w.master.frozen = true
		w.master.mu.Unlock()
		w.kill(slow)
		w.tune = func(c *Config) { c.Disks[0].FS = slowLogs{slow.disk, 39 * time.Second} }
		w.boot(slow)
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if _, err := w.client(w.nodes[0]).Activate(ctx, &dfsv1.ActivateRequest{Config: cfg}); err != nil {
			w.t.Error(err)
		}
		w.master.mu.Lock()
		defer w.master.mu.Unlock()
		if len(w.master.failures) != 2 {
			w.t.Errorf("reported as failed: %v", w.master.failures)
		}
	})
}
