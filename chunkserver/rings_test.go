package chunkserver

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// ringChunk is the first chunk of a ring.
const ringChunk = 1000

// ring has clients write chunks whose chains form a circle, so that each server forwards as much as
// it receives. Each chunk has its own client, which sends everything at once.
func (w *world) ring(chunks, frames int) error {
	data := text(1, dfs.FrameSize)
	errs := make(chan error, 3*chunks)
	var wg sync.WaitGroup
	for i := range 3 * chunks {
		id := uint64(ringChunk + i)
		first := i % len(w.nodes)
		chain := append(append([]*node(nil), w.nodes[first:]...), w.nodes[:first]...)
		v := w.master.configure(id, nil, chain...).GetVersion()
		wr := w.writer(chain[0])
		wg.Go(func() {
			answers := make([]chan *dfsv1.WriteAck, frames)
			for n := range answers {
				answers[n] = wr.send(writeHeader(id, v, int64(n)*dfs.FrameSize, data, 9, uint64(n+1)), data)
			}
			for n, ch := range answers {
				if _, err := answer(ch); err != nil {
					errs <- fmt.Errorf("chunk %d, frame %d: %w", id, n, err)
					return
				}
			}
		})
	}
	wg.Wait()
	close(errs)
	return <-errs
}

// TestChainsInRing fills the windows between three servers in all directions. Frames that still
// need forwarding must not block those on their last hop.
func TestChainsInRing(t *testing.T) {
	suite.Long(t)
	inBubble(t, 3, func(c *Config) { c.StreamWindow = 2 * dfs.MiB }, func(w *world) {
		if err := w.ring(6, 4); err != nil {
			t.Error(err)
		}
		w.master.mu.Lock()
		defer w.master.mu.Unlock()
		if n := len(w.master.failures); n > 0 {
			t.Errorf("%d reports about servers that were up, first: %v", n, w.master.failures[0])
		}
	})
}

// TestBusySuccessor has a secondary answer pings but not process a mutation, for a while or for
// ever. Only in the second case is it removed.
func TestBusySuccessor(t *testing.T) {
	for _, tt := range []struct {
		name string
		size int
		busy time.Duration
		lost bool
	}{
		{"spread, for a while", 1000, 25 * time.Second, false},
		{"spread, for good", 1000, time.Minute, true},
		{"chain, for a while", 300_000, 25 * time.Second, false},
		{"chain, for good", 300_000, time.Minute, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, 3, nil, func(w *world) {
				w.master.configure(testChunk, nil, w.nodes...)
				w.retry(0, text(1, tt.size), 9, 1)
				busy := w.nodes[1].srv().chunks.find(testChunk)
				if err := busy.lock(w.ctx); err != nil {
					t.Fatal(err)
				}
				start := time.Now()
				time.AfterFunc(tt.busy, busy.unlock)
				if _, err := w.writer(w.nodes[0]).put(0, text(2, tt.size), 9, 2); err != nil {
					t.Error(err)
				}
				took := time.Since(start)
				w.master.mu.Lock()
				failures := w.master.failures
				w.master.mu.Unlock()
				if lost := len(failures) > 0; lost != tt.lost {
					t.Errorf("after %v the reports are %v", took, failures)
				}
				if tt.lost && (failures[0].GetServer() != uint64(w.nodes[1].srv().ID()) || took >= tt.busy) {
					t.Errorf("after %v the reports are %v", took, failures)
				}
				time.Sleep(tt.busy)
			})
		})
	}
}
