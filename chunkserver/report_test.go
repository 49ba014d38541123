package chunkserver

import (
	"sync/atomic"
	"testing"
	"time"
)

// TestSlowReport: a report ends however long the master takes, heartbeats continue meanwhile, and
// the requests that arrive during it cause only one more report.
func TestSlowReport(t *testing.T) {
	inBubble(t, 1, func(c *Config) { c.CopyTimeout = 5 * time.Second }, func(w *world) {
		m, nd := w.master, w.nodes[0]
		var reports atomic.Int32
		proceed := make(chan struct{})
		m.mu.Lock()
		clear(m.reported)
		m.askAlways = true
		m.refuse = func(method string) error {
			if method == "ReportChunks" {
				reports.Add(1)
				<-proceed
			}
			return nil
		}
		m.mu.Unlock()
		time.Sleep(3 * time.Minute)
		if n, f := reports.Load(), nd.srv().Figures(); n != 1 || !f.Serving || f.Lapses != 0 {
			t.Errorf("%d reports have begun; serving: %v, with %d lapses", n, f.Serving, f.Lapses)
		}
		m.mu.Lock()
		m.askAlways = false
		m.mu.Unlock()
		time.Sleep(2 * testInterval)
		close(proceed)
		time.Sleep(2 * testInterval)
		m.mu.Lock()
		defer m.mu.Unlock()
		if n := reports.Load(); n != 2 || len(m.reported) != 1 {
			t.Errorf("%d reports have begun, and %d servers have reported", n, len(m.reported))
		}
	})
}
