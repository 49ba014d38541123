package master

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// A close finalizes the tail only if no other session may have written. Otherwise the master fences
// the file first.
func TestClosingAfterAGhost(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", 10)
		w.open() // the creating session is no longer renewed
		stop := w.keepAlive(w.session)
		defer stop()
		if _, err := w.openFile(path("/f"), true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Second) // it has ended
		if err := w.commit(ino, c, 10, true); err != nil {
			t.Fatal(err)
		}
		if !w.mustStat("/f").GetTailOpen() {
			t.Fatal("the tail was settled although the session that has ended may still be writing")
		}
		w.closeFile(ino, true)
		w.eventually("the tail is settled", 10*time.Second, func() bool { return !w.mustStat("/f").GetTailOpen() })
		r, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: ino, Count: 1})
		if err != nil || len(r.GetChunks()) != 1 || r.GetChunks()[0].GetVersion() == c.GetVersion() {
			t.Fatalf("the chunk is still writable as it was: %v %v", r, err)
		}
	})
}

// A tail is finalized only when every chunk that its writers could write to is active under its new
// version, including those whose activation has failed before.
func TestFinalizeAfterALostActivation(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", dfs.MinChunkSize)
		reply, err := w.client.AddChunk(w.ctx(), &dfsv1.AddChunkRequest{Header: w.header(), Inode: ino, Index: 1})
		if err != nil {
			t.Fatal(err)
		}
		w.write(reply.GetChunk(), 10)
		lost := 5
		primary := w.server(ids(c)[0])
		primary.mu.Lock()
		primary.inert = map[uint64]int{c.GetChunk(): lost}
		primary.mu.Unlock()
		w.open() // the creating session is no longer renewed
		w.eventually("an activation is lost", time.Minute, func() bool {
			primary.mu.Lock()
			left := primary.inert[c.GetChunk()]
			primary.mu.Unlock()
			if left == lost {
				w.write(c, dfs.MinChunkSize) // it goes on writing
			}
			return left < lost
		})
		w.eventually("the tail is settled", 3*time.Minute, func() bool { return !w.mustStat("/f").GetTailOpen() })
		r, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: ino, Count: 1})
		if err != nil {
			t.Fatal(err)
		}
		now := r.GetChunks()[0]
		if now.GetVersion() == c.GetVersion() {
			t.Fatal("the first chunk is still writable as it was")
		}
		for _, id := range ids(now) { // repairs may be about to give it yet another version
			if r, _ := w.server(id).get(c.GetChunk()); r.version <= c.GetVersion() {
				t.Errorf("server %d takes writes under version %d", id, r.version)
			}
		}
	})
}

// If a master stops after giving a chunk a new version but before activating it, the next master
// activates it.
func TestActivationOfTheLastTerm(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", dfs.MinChunkSize)
		w.write(w.addChunk(ino, 1).GetChunk(), 10)
		primary := w.server(ids(c)[0])
		loseActivations := func(n int) {
			primary.mu.Lock()
			defer primary.mu.Unlock()
			primary.inert = map[uint64]int{c.GetChunk(): n}
		}
		loseActivations(1 << 30)
		w.open() // the creating session is no longer renewed
		w.eventually("the first chunk is fenced", time.Minute, func() bool { return w.config(ino, 0).GetVersion() != c.GetVersion() })
		w.restart(true)
		loseActivations(0)
		w.eventually("the first chunk is in step", 10*time.Minute, func() bool { return w.inStep(w.config(ino, 0)) })
	})
}

// A vanished writer cannot write once the tail is finalized, whichever chunk it knew, and whichever
// server has that chunk's lease by then, if any.
func TestFinalizeFencesEveryChunk(t *testing.T) {
	suite.Long(t)
	for name, between := range map[string]func(w *world, c *dfsv1.ChunkConfig){
		"its lease goes on":      func(*world, *dfsv1.ChunkConfig) {},
		"its lease was returned": func(w *world, c *dfsv1.ChunkConfig) { w.server(ids(c)[0]).release(c.GetChunk()) },
		"there is a new master":  func(w *world, _ *dfsv1.ChunkConfig) { w.restart(true) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(3)
				ino, first := w.newChunk("f", dfs.MinChunkSize)
				last := w.addChunk(ino, 1).GetChunk()
				w.write(last, 10)
				between(w, first)
				w.open() // the creating session is no longer renewed
				w.eventually("the tail is settled", 3*time.Minute, func() bool { return !w.mustStat("/f").GetTailOpen() })
				w.restart(true) // the next master knows, too
				w.refused(first)
				w.refused(last)
			})
		})
	}
}

// refused checks that no write under a configuration can take effect.
func (w *world) refused(c *dfsv1.ChunkConfig) {
	w.t.Helper()
	var lease *dfsv1.AcquireLeaseReply
	w.eventually("a lease", 20*time.Second, func() (ok bool) {
		var err error
		lease, err = w.server(ids(c)[0]).acquire(c.GetChunk())
		return err == nil
	})
	if lease.GetConfig().GetVersion() <= c.GetVersion() {
		w.t.Errorf("chunk %d of the file is still writable as it was", c.GetIndex())
	}
}

// A client that writes only to a middle chunk is a writer like any other.
func TestFinalizeAfterAWriterOfTheMiddle(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, _ := w.newChunk("f", dfs.MinChunkSize)
		last := w.addChunk(ino, 1).GetChunk()
		w.write(last, 10)
		if err := w.commit(ino, last, dfs.MinChunkSize+10, true); err != nil {
			t.Fatal(err)
		}
		w.closeFile(ino, true)
		if _, err := w.openFile(path("/f"), true); err != nil {
			t.Fatal(err)
		}
		first := w.config(ino, 0)
		w.write(first, dfs.MinChunkSize)
		w.open() // the session is no longer renewed
		stop := w.keepAlive(w.session)
		defer stop()
		time.Sleep(time.Minute)
		if w.mustStat("/f").GetTailOpen() {
			t.Fatal("the tail is not settled")
		}
		w.refused(first)
	})
}

// A chunkserver that returns a lease may acquire it again before the master sees the return. It
// then keeps the lease.
func TestLeaseReturnedLate(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", 10)
		l, err := w.m.lead()
		if err != nil {
			t.Fatal(err)
		}
		inUse := func() bool { return len(l.replicas.Configs.Unsynced(dfs.InodeID(ino))) > 0 }
		time.Sleep(10 * time.Second)
		primary := w.server(ids(c)[0])
		primary.release(c.GetChunk())
		w.write(c, 20)
		time.Sleep(10 * time.Second)
		if !inUse() {
			t.Fatal("the master takes a chunk that is being written to be in nobody's hands")
		}
		primary.release(c.GetChunk())
		time.Sleep(10 * time.Second)
		if inUse() {
			t.Fatal("the lease was not taken back")
		}
	})
}
