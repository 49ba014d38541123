package master

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

func (w *world) drain(r *dfsv1.DrainServerRequest) *dfsv1.DrainServerReply {
	w.t.Helper()
	reply, err := w.client.DrainServer(w.ctx(), r)
	if err != nil {
		w.t.Fatal(err)
	}
	return reply
}

// count returns how many replicas the server has.
func (s *fakeServer) count() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int64(len(s.replicas))
}

// holdCopies blocks copies to the server until a channel is closed. Nil unblocks them.
func (s *fakeServer) holdCopies(until chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.copyHold = until
}

func (w *world) reportOf(s *fakeServer) *dfsv1.ServerReport {
	w.t.Helper()
	for _, r := range w.report().GetServers() {
		if r.GetServer() == s.id {
			return r
		}
	}
	w.t.Fatalf("the master does not know server %d", s.id)
	return nil
}

// whole fails the test unless each chunk has three replicas with all its data on servers that run.
func (w *world) whole(inodes []uint64, length int64) {
	w.t.Helper()
	for _, ino := range inodes {
		good := 0
		c := w.config(ino, 0)
		for _, id := range ids(c) {
			if r, ok := w.server(id).get(c.GetChunk()); ok && r.length == length && w.server(id).cancel != nil {
				good++
			}
		}
		if good < 3 {
			w.t.Fatalf("chunk %d has %d good replicas on %v", c.GetChunk(), good, ids(c))
		}
	}
}

// files creates n files of one chunk.
func (w *world) files(n int, length int64) (inodes []uint64) {
	w.t.Helper()
	for range n {
		w.nonce++
		ino, c := w.newChunk(fmt.Sprintf("f%d", w.nonce), length)
		if err := w.commit(ino, c, length, true); err != nil {
			w.t.Fatal(err)
		}
		inodes = append(inodes, ino)
	}
	return inodes
}

// TestDrain empties a server. The master is killed meanwhile, and no chunk ever has fewer replicas.
func TestDrain(t *testing.T) {
	suite.Long(t)
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(5)
		defer w.keepAlive(w.session)()
		inodes := w.files(12, 1000)
		w.eventually("first walk", 5*time.Second, w.healed)
		victim := w.servers[slices.IndexFunc(w.servers, func(s *fakeServer) bool { return s.count() > 2 })]
		held := victim.count()
		if r := w.drain(&dfsv1.DrainServerRequest{Server: victim.id, Plan: true}); r.GetRefusal() != "" ||
			r.GetPlan().GetReplicas() != held || r.GetPlan().GetBytes() != held*1000 {
			t.Fatalf("the plan for %d replicas is %v", held, r)
		}
		if w.reportOf(victim).GetDraining() {
			t.Fatal("a plan has begun it")
		}
		hold := make(chan struct{})
		for _, s := range w.servers {
			s.holdCopies(hold)
		}
		w.drain(&dfsv1.DrainServerRequest{Server: victim.id})
		w.eventually("a count of what is left", 30*time.Second, func() bool { return w.reportOf(victim).GetChunksLeft() == held })
		w.restart(true)
		w.eventually("return", 10*time.Second, func() bool {
			return w.servers[0].serving() && !w.report().GetSafeMode() && w.reportOf(victim).GetState() == "live"
		})
		if !w.reportOf(victim).GetDraining() {
			t.Fatal("the new master does not empty it")
		}
		for _, s := range w.servers {
			s.holdCopies(nil)
		}
		close(hold)
		inodes = append(inodes, w.files(12, 1000)...)
		w.eventually("the end", 5*time.Minute, func() bool {
			w.whole(inodes, 1000)
			return w.reportOf(victim).GetChunksLeft() == 0 && w.healed()
		})
		for _, ino := range inodes {
			if c := w.config(ino, 0); slices.Contains(ids(c), victim.id) {
				t.Errorf("chunk %d is still there: %v", c.GetChunk(), ids(c))
			}
		}
		w.eventually("deletion", time.Minute, func() bool { return victim.count() == 0 })
		victim.kill()
		w.eventually("death", 2*time.Minute, func() bool { return w.reportOf(victim).GetState() == "dead" })
		if refusal := w.forget(victim); refusal != "" {
			t.Error(refusal)
		}
	})
}

// TestDrainCancelled: the server keeps what it still has, and gets replicas again.
func TestDrainCancelled(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		defer w.keepAlive(w.session)()
		inodes := w.files(6, 1000)
		victim := w.servers[1]
		w.drain(&dfsv1.DrainServerRequest{Server: victim.id})
		w.eventually("the end", 5*time.Minute, func() bool { return w.reportOf(victim).GetChunksLeft() == 0 && w.healed() })
		w.drain(&dfsv1.DrainServerRequest{Server: victim.id, Cancel: true})
		inodes = append(inodes, w.files(12, 1000)...)
		w.whole(inodes, 1000)
		if victim.count() == 0 {
			t.Error("it gets no replicas")
		}
		if w.reportOf(victim).GetDraining() {
			t.Error("it is still being emptied")
		}
	})
}

func TestDrainRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		defer w.keepAlive(w.session)()
		w.files(3, 1000)
		refused := func(s *fakeServer, why string) {
			t.Helper()
			for _, plan := range []bool{true, false} {
				if r := w.drain(&dfsv1.DrainServerRequest{Server: s.id, Plan: plan}); !strings.Contains(r.GetRefusal(), why) {
					t.Fatalf("refused with %q, want %q", r.GetRefusal(), why)
				}
			}
			if w.reportOf(s).GetDraining() {
				t.Fatal("it has begun")
			}
		}
		victim := w.servers[0]
		refused(victim, "too few other chunkservers accept replicas: there are 2, and 3 are needed")
		w.addServers(1)
		full := w.servers[3]
		full.mu.Lock()
		full.diskFree = dfs.MinChunkSize - 1
		full.mu.Unlock()
		w.eventually("word of the disk", 10*time.Second, func() bool { return w.reportOf(full).GetFreeBytes() < dfs.MinChunkSize })
		refused(victim, "enough free space")
		victim.kill()
		time.Sleep(5 * time.Second)
		refused(victim, "receives no heartbeats")
		time.Sleep(2 * time.Minute)
		refused(victim, "it is dead")
	})
}
