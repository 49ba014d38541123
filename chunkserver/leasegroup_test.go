package chunkserver

import (
	"sync/atomic"
	"testing"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// TestLeaseGroupRefused writes new chunks while the master holds the call for another one. The fake
// master knows no groups, like one of an earlier release.
func TestLeaseGroupRefused(t *testing.T) {
	const chunks, held = 5, time.Second
	inBubble(t, 3, nil, func(w *world) {
		var calls atomic.Int64
		w.master.mu.Lock()
		w.master.fences[1] = time.Now().Add(held)
		w.master.refuse = func(method string) error {
			if method == "AcquireLease" {
				calls.Add(1)
			}
			return nil
		}
		w.master.mu.Unlock()
		wr, data, begun := w.writer(w.nodes[0]), text(1, 100), time.Now()
		var acks []chan *dfsv1.WriteAck
		for chunk := uint64(1); chunk <= chunks; chunk++ {
			version := w.master.configure(chunk, nil, w.nodes...).GetVersion()
			acks = append(acks, wr.send(writeHeader(chunk, version, 0, data, chunk, 1), data))
			time.Sleep(time.Millisecond)
		}
		for _, ack := range append(acks[1:], acks[0]) {
			if took := time.Since(begun); took > held/2 {
				t.Fatalf("the writes of other chunks have waited %v for the first", took)
			}
			if _, err := answer(ack); err != nil {
				t.Fatal(err)
			}
		}
		if n := calls.Load(); n != chunks+1 {
			t.Errorf("%d calls, want one for the group and one for each of %d chunks", n, chunks)
		}
	})
}
