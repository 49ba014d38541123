package garbage

import (
	"context"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// remove deletes a chunk, and waits for the next pass.
func (w *world) remove(id dfs.ChunkID) {
	w.Truncate(id, 0)
	w.Sleep(garbageEvery)
}

func (w *world) expectGarbage(want ...dfs.ChunkID) {
	w.t.Helper()
	expectList(w, "the garbage records", w.Garbage(), want...)
}

// confirmNothing answers an order to delete or fence replicas without carrying it out.
func confirmNothing(_ context.Context, call *replicatest.Call) error {
	call.Reply = &dfsv1.DeleteReplicasReply{}
	return nil
}

func failOnce() replicatest.Hook { return replicatest.Once(replicatest.Fail(dfserr.ErrBusy)) }

func TestHandOver(t *testing.T) {
	run(t, "a chunk is deleted lazily", func(w *world) {
		w.Fleet.Leases.RecordUnsynced(w.id, w.Record(w.id).Inode, 1)
		w.Sleep(garbageEvery)
		w.expectFate(w.id, untouched, 1, 2)
		w.remove(w.id)
		w.expectFate(w.id, discarded, 1, 2)
		w.expectGarbage()
		expectList(w, "the unsynced chunks", w.Fleet.Leases.UnsyncedChunks())
	})
	run(t, "so is a stripe", func(w *world) {
		stripe := w.AddStripe(w.id, 2, 1, 2, 3)
		w.remove(w.id)
		w.expectFate(stripe, discarded, 1, 2, 3)
	})
	run(t, "an incomplete stripe is deleted at once", func(w *world) {
		stripe := w.BeginStripe(w.id, 2, 1, 2, 3)
		w.Server(1).Put(stripe, replicatest.Valid(w.Record(stripe).Version, 1))
		w.remove(w.id)
		w.expectFate(stripe, deleted, 1)
		w.expectFate(w.id, discarded, 1)
	})
	run(t, "a newer replica stays", func(w *world) {
		w.Server(2).Put(w.id, replicatest.Valid(dfs.Version(w.Truncate(w.id, 0))+1, 1))
		w.Sleep(garbageEvery)
		w.expectFate(w.id, discarded, 1)
		w.expectFate(w.id, untouched, 2)
	})
	run(t, "an unknown server is not waited for", func(w *world) {
		w.SetReplicas(w.id, 1, 99)
		w.remove(w.id)
		w.expectGarbage()
	})
	run(t, "nothing is deleted in safe mode", func(w *world) {
		w.NewTerm()
		w.start()
		w.Server(1).Register()
		w.remove(w.id)
		w.expectFate(w.id, untouched, 1, 2)
		w.Server(2).Register()
		w.Sleep(garbageEvery)
		w.expectFate(w.id, discarded, 1, 2)
	})
}

func TestRecordStaysUntilAllServersAccept(t *testing.T) {
	for name, fault := range map[string]func(w *world){
		"a call fails":              func(w *world) { w.Server(2).Hook("Discard", failOnce()) },
		"a server does not confirm": func(w *world) { w.Server(2).Hook("Discard", replicatest.Once(confirmNothing)) },
		"a server is away":          func(w *world) { w.Server(2).Disconnect() },
	} {
		run(t, name, func(w *world) {
			fault(w)
			w.remove(w.id)
			w.Server(2).Register()
			w.Sleep(garbageRetry - garbageEvery)
			w.expectGarbage(w.id)
			w.Sleep(garbageEvery)
			w.expectGarbage()
			w.expectFate(w.id, discarded, 1, 2)
			if len(w.Seen("Barrier")) > 0 {
				w.t.Error("an empty command was committed")
			}
		})
	}
	run(t, "or are dead", func(w *world) {
		w.Server(2).Stop()
		w.remove(w.id)
		w.Sleep(deadAfter - time.Second)
		w.expectGarbage(w.id)
		w.Sleep(garbageRetry)
		w.expectGarbage()
	})
}

func TestRetries(t *testing.T) {
	run(t, "later garbage neither waits for a retry nor postpones it", func(w *world) {
		refused, accepted := w.AddChunk(2), w.AddChunk(1)
		w.Server(2).Hook("Discard", confirmNothing)
		for _, id := range []dfs.ChunkID{w.id, refused, accepted} {
			w.remove(id)
		}
		w.expectGarbage(w.id, refused)
		w.Sleep(garbageRetry)
		w.expectOffers(2, 1, 1, 2)
	})
	run(t, "a retry whose commit fails is repeated", func(w *world) {
		w.Server(2).Hook("Discard", failOnce())
		w.Hook("GarbageDone", failOnce())
		w.remove(w.id)
		w.Sleep(garbageRetry)
		w.expectGarbage(w.id)
		w.Sleep(garbageRetry)
		w.expectGarbage()
	})
	run(t, "a slow pass is repeated less often", func(w *world) {
		w.Server(1).Hook("Discard", replicatest.Delay(time.Second))
		w.Server(2).Hook("Discard", confirmNothing)
		w.remove(w.id)
		w.Sleep(garbageRetryFactor * time.Second)
		w.expectOffers(2, 1)
		w.Sleep(2 * time.Second)
		w.expectOffers(2, 1, 1)
	})
}

func TestGarbageIsOfferedInPages(t *testing.T) {
	run(t, "a page ends within the chunks of one command", func(w *world) {
		w.Server(1).Hook("Discard", confirmNothing)
		w.Truncate(w.id, 0)
		w.remove(w.AddFile(replicatest.File{Servers: []dfs.ServerID{1}, Chunks: garbagePage})[0])
		w.expectOffers(1, garbagePage, 1)
		w.Sleep(garbageEvery)
		w.expectOffers(1, garbagePage, 1)
	})
}
