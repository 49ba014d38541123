package chunkserver

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// Once a server has accepted a restored master, whose index is far above all earlier ones, it
// rejects the previous master, even after a restart.
func TestOldMasterIsRejected(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		tell := func(index uint64) {
			w.master.mu.Lock()
			w.master.index = index
			w.master.mu.Unlock()
			time.Sleep(2 * time.Second)
		}
		nd := w.nodes[0]
		leads := nd.serves
		const restored = 1 << 45
		tell(100)
		tell(restored)
		if !leads() || nd.srv().store().MaxMasterIndex() != restored {
			t.Fatalf("a restored master is not obeyed (noted: %d)", nd.srv().store().MaxMasterIndex())
		}
		tell(101)
		time.Sleep(dfs.LongestServingLease) // the restored master may have granted a lease just before
		if leads() {
			t.Error("the old master is obeyed")
		}
		w.kill(nd)
		srv := w.launch(nd)
		time.Sleep(10 * time.Second)
		select {
		case <-srv.Ready():
			t.Error("after a restart the old master is obeyed")
		default:
		}
		tell(restored + 5)
		if !leads() {
			t.Error("the restored master is not obeyed again")
		}
		time.Sleep(indexPersistInterval)
		if noted := srv.store().MaxMasterIndex(); noted != dfs.Index(restored+5) {
			t.Errorf("%d is noted", noted)
		}
	})
}

// A server that is read-only because its disk has failed still accepts a restored master. It may
// hold the last replicas.
func TestFailedDiskAcceptsRestoredMaster(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		nd := w.nodes[0]
		w.kill(nd)
		if err := vfs.WriteFile(nd.fs, "FAILED", []byte("a write failed\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		w.launch(nd)
		for _, index := range []uint64{100, 1 << 45} {
			w.master.mu.Lock()
			w.master.index = index
			w.master.mu.Unlock()
			time.Sleep(5 * time.Second)
			if !nd.serves() {
				t.Errorf("a master at index %d is not obeyed", index)
			}
		}
	})
}
