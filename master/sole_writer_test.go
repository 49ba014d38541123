package master

import (
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// soleWorld is a session table with sessions 1 and 2.
func soleWorld() *sessionTable {
	st := newSessionTable(time.Minute, func(_, _ []dfs.InodeID) {})
	st.add(1, "")
	st.add(2, "")
	return st
}

func (t *sessionTable) mustOpen(tt *testing.T, id dfs.SessionID, ino dfs.InodeID, write bool) {
	tt.Helper()
	if err := t.open(id, ino, write); err != nil {
		tt.Fatal(err)
	}
}

// claimed makes session 1 the sole writer of inode 7.
func (t *sessionTable) claimed(tt *testing.T) {
	tt.Helper()
	t.mustOpen(tt, 1, 7, true)
	c := t.claimSole(1, 7)
	if c == nil || t.soleWriter(7) != 0 {
		tt.Fatalf("claim %v, sole writer %d before it is proven", c, t.soleWriter(7))
	}
	t.proveSole(7, c, true)
	if t.soleWriter(7) != 1 {
		tt.Fatalf("sole writer %d, want 1", t.soleWriter(7))
	}
}

func TestSoleWriterTable(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(st *sessionTable)
		want dfs.SessionID
	}{
		"another opens it for writing": {func(st *sessionTable) { st.mustOpen(t, 2, 7, true) }, 0},
		"another announces a handle": {func(st *sessionTable) {
			if err := st.announce(2, []dfs.InodeID{7}, nil); err != nil {
				t.Fatal(err)
			}
		}, 0},
		"another is told where to write":    {func(st *sessionTable) { st.recordWriter(7, 2) }, 0},
		"somebody is told where to write":   {func(st *sessionTable) { st.recordWriter(7, 0) }, 0},
		"it ends":                           {func(st *sessionTable) { st.end(1) }, 0},
		"another reads":                     {func(st *sessionTable) { st.mustOpen(t, 2, 7, false) }, 1},
		"another opens another file":        {func(st *sessionTable) { st.mustOpen(t, 2, 8, true) }, 1},
		"it is told itself, and opens more": {func(st *sessionTable) { st.recordWriter(7, 1); st.mustOpen(t, 1, 7, true) }, 1},
		"another ends":                      {func(st *sessionTable) { st.end(2) }, 1},
		"it closes":                         {func(st *sessionTable) { st.close(1, 7, true) }, 1},
		"it closes, and the tail is settled": {func(st *sessionTable) {
			st.forgetSole(7) // it has it open
			st.close(1, 7, true)
			st.forgetSole(7)
		}, 0},
	} {
		st := soleWorld()
		st.claimed(t)
		c.end(st)
		if got := st.soleWriter(7); got != c.want {
			t.Errorf("%s: sole writer %d, want %d", name, got, c.want)
		}
	}
}

func TestSoleWriterRefused(t *testing.T) {
	for name, prepare := range map[string]func(st *sessionTable){
		"without a handle":                 func(*sessionTable) {},
		"with a handle for reading":        func(st *sessionTable) { st.mustOpen(t, 1, 7, false) },
		"with another writer":              func(st *sessionTable) { st.mustOpen(t, 1, 7, true); st.mustOpen(t, 2, 7, true) },
		"before all sessions have come":    func(st *sessionTable) { st.mustOpen(t, 1, 7, true); st.load(map[dfs.SessionID]string{3: ""}) },
		"while it is being claimed":        func(st *sessionTable) { st.mustOpen(t, 1, 7, true); st.claimSole(1, 7) },
		"when its end has been proposed":   func(st *sessionTable) { st.mustOpen(t, 1, 7, true); st.expired(time.Now().Add(time.Hour)) },
		"when too many files have writers": func(st *sessionTable) { st.fill(t, 1) },
	} {
		st := soleWorld()
		prepare(st)
		if st.claimSole(1, 7) != nil {
			t.Errorf("%s: claimed", name)
		}
	}
	st := soleWorld()
	st.mustOpen(t, 1, 7, true)
	c := st.claimSole(1, 7)
	st.recordWriter(7, 2)
	st.proveSole(7, c, true)
	if st.soleWriter(7) != 0 {
		t.Error("a claim that was spoilt before it was proven counts")
	}
	st.proveSole(7, st.claimSole(1, 7), false)
	if st.soleWriter(7) != 0 || len(st.sole) != 0 {
		t.Error("a claim that was disproved is remembered")
	}
}

// fill makes a session the writer of inode 7 and of as many others as are remembered.
func (t *sessionTable) fill(tt *testing.T, id dfs.SessionID) {
	tt.Helper()
	t.mustOpen(tt, id, 7, true)
	for ino := dfs.InodeID(1000); ino < 1000+maxSole; ino++ {
		t.mustOpen(tt, id, ino, true)
		t.proveSole(ino, t.claimSole(id, ino), true)
	}
}

// Claims on files that are no longer open for writing are dropped to admit others.
func TestSoleWriterLimit(t *testing.T) {
	st := soleWorld()
	st.fill(t, 1)
	st.close(1, 1000, true)
	if st.claimSole(1, 7) == nil || st.soleWriter(1000) != 0 || st.soleWriter(1001) != 1 {
		t.Error("what is not needed makes no room")
	}
}

func TestOtherWriterSince(t *testing.T) {
	st := soleWorld()
	since := st.writerMark()
	st.recordWriter(7, 1)
	st.recordWriter(8, 2)
	if st.otherWriterSince(7, 1, since) || !st.otherWriterSince(8, 1, since) || st.otherWriterSince(8, 1, st.writerMark()) {
		t.Error("the wrong ones were told")
	}
	for range len(st.recentWriters.last) {
		st.recordWriter(9, 2)
	}
	if !st.otherWriterSince(7, 1, since) {
		t.Error("what is not remembered counts as not having been")
	}
}

// Finalizing a tail and handing out write locations exclude each other.
func TestUseAndClosing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		st := soleWorld()
		use, err := st.beginUse(t.Context(), 7)
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := st.beginClosing(7); ok {
			t.Fatal("a tail may be settled while it is being used")
		}
		use()
		done, ok := st.beginClosing(7)
		if !ok {
			t.Fatal("a tail may not be settled after it was used")
		}
		used := make(chan struct{})
		go func() {
			defer close(used)
			use, err := st.beginUse(t.Context(), 7)
			if err != nil {
				t.Error(err)
				return
			}
			use()
		}()
		synctest.Wait()
		select {
		case <-used:
			t.Fatal("a tail is used while it is being settled")
		default:
		}
		done()
		<-used
	})
}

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
		inUse := func() bool { return len(l.replicas.Unsynced(dfs.InodeID(ino))) > 0 }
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
