package chunkserver

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// After a kill, a server need not scan a log that had been idle for a minute.
func TestIdleLogNeedsNoScan(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		const size = 512 * dfs.KiB
		nd, data := w.nodes[0], text(1, 8*dfs.KiB)
		version := w.master.configure(testChunk, nil, nd).GetVersion()
		for off := 0; off < size; off += len(data) {
			w.retry(int64(off), data, 9, uint64(off/len(data)+1))
		}
		time.Sleep(time.Minute + idleInterval)
		w.kill(nd)
		nd.disk.Record()
		w.boot(nd)
		w.mustRead(nd, version, 0, data)
		read := 0
		for _, op := range nd.disk.Log() {
			if op.Kind == vfstest.OpRead {
				read += op.Len
			}
		}
		if read > size/8 {
			t.Errorf("the server has read %d bytes for the start of a chunk of %d", read, size)
		}
	})
}
