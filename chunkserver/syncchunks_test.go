package chunkserver

import (
	"sync/atomic"
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// The leader clears the marks of the reported chunks, so a busy disk must delay the report.
func TestSyncChunksReportsOnlyFinishedSyncs(t *testing.T) {
	hold := new(atomic.Pointer[chan struct{}])
	tune := func(c *Config) {
		if c.Disks[0].Name == "cs3" {
			c.Disks[0].FS = slowFS{c.Disks[0].FS, hold, new(atomic.Int32)}
		}
	}
	inBubble(t, 3, tune, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 1000), 9, 1)
		idle := make(chan struct{})
		hold.Store(&idle)
		req := &dfsv1.SyncChunksRequest{Chunks: []*dfsv1.SyncedChunk{{Chunk: testChunk, Version: v}}}
		if reply, err := w.client(w.nodes[0]).SyncChunks(w.ctx, req); err != nil || len(reply.GetChunks()) != 0 {
			t.Errorf("while a disk is busy, the reply is %v, %v", reply, err)
		}
		close(idle)
		if reply, err := w.client(w.nodes[0]).SyncChunks(w.ctx, req); err != nil || len(reply.GetChunks()) != 1 {
			t.Errorf("afterwards, the reply is %v, %v", reply, err)
		}
	})
}
