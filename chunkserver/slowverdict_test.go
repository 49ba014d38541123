package chunkserver

import (
	"testing"
	"time"

	"dfs/internal/dfs"
)

// judgeSlow gives a server's link a verdict, and waits until all servers know it.
func (w *world) judgeSlow(nd *node) {
	w.master.mu.Lock()
	w.master.slowLinks = []uint64{uint64(nd.srv().ID())}
	w.master.mu.Unlock()
	time.Sleep(2 * testInterval)
}

// Each frame takes longer than any timeout.
func TestReplicaStaysBehindSlowLink(t *testing.T) {
	inBubble(t, 2, func(c *Config) { c.StallTimeout = time.Second }, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 1000), 9, 1)
		w.judgeSlow(w.nodes[1])
		w.net.SetRate(w.nodes[1].host, dfs.FrameSize/30)
		w.startWrites(3, dfs.FrameSize)
		time.Sleep(2 * time.Minute)
		hangWorld{world: w}.wantOut()
		w.sameEverywhere(w.nodes...)
	})
}

func TestSlowLinkExcusesNoHungFile(t *testing.T) {
	withDelayedLogs(t, func(w *world) {
		w.judgeSlow(w.nodes[1])
		w.nodes[1].delays().writes <- 3 * time.Minute
		w.startWrites(1, 1000)
		time.Sleep(2 * time.Minute)
		hangWorld{world: w}.wantOut(1)
	})
}

func TestCopyTimeoutBehindSlowLink(t *testing.T) {
	for name, tc := range map[string]struct {
		progress      int64
		verdict, ends bool
	}{
		"it moves":          {1, true, false},
		"it has stopped":    {0, true, true},
		"without a verdict": {1, false, true},
	} {
		withDelayedLogs(t, func(w *world) {
			if tc.verdict {
				w.judgeSlow(w.nodes[1])
			}
			c := w.nodes[0].srv().chunks.find(testChunk)
			ctx, cancel := c.withCopyTimeout(w.ctx, 2*time.Second)
			defer cancel()
			c.copied.Add(tc.progress)
			if time.Sleep(3 * time.Second); (ctx.Err() != nil) != tc.ends {
				w.t.Errorf("%s: the copy's error is %v", name, ctx.Err())
			}
		})
	}
}
