package master

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master/internal/service/meta"
	dfsv1 "dfs/proto/dfs/v1"
)

// reportFailure reports a failure and returns the configuration to use next.
func (w *world) reportFailure(c *dfsv1.ChunkConfig, server, reporter uint64, corrupt bool) *dfsv1.ChunkConfig {
	w.t.Helper()
	r, err := w.client.ReportFailure(w.ctx(), &dfsv1.ReportFailureRequest{
		Chunk: c.GetChunk(), Version: c.GetVersion(), Server: server, Reporter: reporter, Reason: "test", Corrupt: corrupt,
	})
	if err != nil {
		w.t.Fatalf("report failure: %v", err)
	}
	return r.GetConfig()
}

// noCopies makes every copy fail, so that repair changes nothing.
func (w *world) noCopies() {
	for _, s := range w.servers {
		s.mu.Lock()
		s.copyErr = "refused by the test"
		s.mu.Unlock()
	}
}

func ids(c *dfsv1.ChunkConfig) []uint64 {
	var l []uint64
	for _, r := range c.GetReplicas() {
		l = append(l, r.GetServer())
	}
	return l
}

// newChunk makes a file with one chunk that has been written.
func (w *world) newChunk(name string, length int64) (ino uint64, c *dfsv1.ChunkConfig) {
	w.t.Helper()
	f := w.create(name, func(r *dfsv1.CreateRequest) { r.WantChunk = true })
	if len(f.GetChunks()) != 1 {
		w.t.Fatalf("create %s: no chunk: %v", name, f)
	}
	w.write(f.GetChunks()[0], length)
	return f.GetAttr().GetInode(), f.GetChunks()[0]
}

func (w *world) commit(ino uint64, c *dfsv1.ChunkConfig, length int64, closing bool) error {
	_, err := w.client.CommitLength(w.ctx(), &dfsv1.CommitLengthRequest{
		Header: w.header(), Inode: ino, Length: length, Chunk: c.GetChunk(), Version: c.GetVersion(), Modified: true, Closing: closing,
	})
	return err
}

func (w *world) config(ino uint64, index int64) *dfsv1.ChunkConfig {
	w.t.Helper()
	r, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: ino, First: index, Count: 1, ForWrite: true, Session: w.session})
	if err != nil || len(r.GetChunks()) != 1 {
		w.t.Fatalf("chunk %d of inode %d: %v %v", index, ino, r, err)
	}
	return r.GetChunks()[0]
}

func TestLeaseGoesToThePrimary(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		_, c := w.newChunk("f", 5)
		began := time.Now()
		lease, err := w.server(ids(c)[0]).acquire(c.GetChunk())
		if err != nil || lease.GetMinReplicas() != 2 || lease.GetLeaseMs() < 29_000 || lease.GetConfig().GetVersion() != c.GetVersion() {
			t.Fatalf("lease: %v %v", lease, err)
		}
		if d := time.Since(began); d > time.Second {
			t.Fatalf("the first lease of a chunk took %v", d)
		}
		_, err = w.server(ids(c)[1]).acquire(c.GetChunk())
		wantErr(t, "lease for a secondary", err, dfserr.ErrNotPrimary)
		_, err = w.server(ids(c)[0]).acquire(4711)
		wantErr(t, "lease on no chunk", err, dfserr.ErrNotExist)
	})
}

// TestFirstLease: only the first lease on a chunk that was created in this term says that the chunk
// is unwritten.
func TestFirstLease(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		grant := func(c *dfsv1.ChunkConfig) (first bool) {
			t.Helper()
			w.eventually("a lease", time.Minute, func() bool {
				r, err := w.server(ids(c)[0]).acquire(c.GetChunk())
				first = r.GetFirst()
				return err == nil
			})
			return first
		}
		a := w.addChunk(w.create("a").GetAttr().GetInode(), 0).GetChunk()
		b := w.addChunk(w.create("b").GetAttr().GetInode(), 0).GetChunk()
		if !grant(a) || grant(a) {
			t.Error("the first lease, and no other, is the first")
		}
		w.restart(true)
		if grant(b) {
			t.Error("a new master takes a chunk for unwritten on which an earlier one may have given a lease")
		}
	})
}

// TestFenceWaitsForTheServingLease excludes a paused server: the new primary gets its lease only
// when the paused one can no longer serve.
func TestFenceWaitsForTheServingLease(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		w.noCopies()
		_, c := w.newChunk("f", 5)
		victim := w.server(ids(c)[2])
		w.net.Pause(victim.host)
		now := w.reportFailure(c, victim.id, ids(c)[0], false)
		if len(now.GetReplicas()) != 2 || now.GetVersion() <= c.GetVersion() {
			t.Fatalf("configuration after the report: %v", now)
		}
		if _, err := w.server(ids(now)[0]).acquire(c.GetChunk()); err != nil {
			t.Fatalf("lease: %v", err)
		}
		victim.mu.Lock()
		until := victim.serveUntil
		victim.mu.Unlock()
		if time.Now().Before(until) {
			t.Fatalf("lease granted %v before the excluded server's serving lease lapsed", time.Until(until))
		}
		w.net.Resume(victim.host)
	})
}

// TestNoSpaceToGrow reduces a chunk to one replica. A writer waits for another replica, or learns
// that the servers are full.
func TestNoSpaceToGrow(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		servers := w.addServers(3)
		w.noCopies()
		f, c := w.newChunk("f", 5)
		c = w.reportFailure(c, ids(c)[2], ids(c)[0], false)
		if c = w.reportFailure(c, ids(c)[1], ids(c)[0], false); len(c.GetReplicas()) != 1 {
			t.Fatalf("configuration after two reports: %v", c)
		}
		if now := w.config(f, 0); now.GetVersion() != c.GetVersion() {
			t.Fatalf("with room elsewhere: %v, want version %d", now, c.GetVersion())
		}
		full := func(s *fakeServer, free int64) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.diskFree = free
		}
		write := func() error {
			time.Sleep(2 * time.Second) // servers report their disk usage each second
			_, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: f, Count: 1, ForWrite: true, Session: w.session})
			return err
		}
		room := servers[0].diskFree
		for _, s := range servers {
			full(s, 0)
		}
		err := write()
		wantErr(t, "write with one replica and full servers", err, dfserr.ErrNoSpace)
		if !strings.Contains(err.Error(), "2 of 2 other live chunkservers are full") {
			t.Fatalf("error names no counts: %v", err)
		}
		if _, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: f, Count: 1}); err != nil {
			t.Fatalf("read with one replica and full servers: %v", err)
		}
		one := servers[slices.IndexFunc(servers, func(s *fakeServer) bool { return s.id != ids(c)[0] })]
		full(one, room)
		if err := write(); err != nil {
			t.Fatalf("with room on one of them again: %v", err)
		}

		// Space for a chunk, but not for this one.
		one.mu.Lock()
		one.diskFree, one.copyReason = dfs.MinChunkSize*3/2, dfserr.Reason(dfserr.ErrNoSpace)
		tried := one.copies
		one.mu.Unlock()
		err = nil
		for tries := 0; tries < 100 && err == nil; tries++ {
			err = write()
		}
		wantErr(t, "write after a copy has found no room", err, dfserr.ErrNoSpace)
		one.mu.Lock()
		if one.copies == tried {
			t.Error("no copy was tried")
		}
		one.mu.Unlock()
		full(one, room)
		if err := write(); err != nil {
			t.Fatalf("with room for a whole chunk: %v", err)
		}
	})
}

// TestFenceByOrder excludes a healthy server: it is notified, and the lease is granted immediately.
func TestFenceByOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		w.noCopies()
		_, c := w.newChunk("f", 5)
		victim := w.server(ids(c)[2])
		began := time.Now()
		now := w.reportFailure(c, victim.id, ids(c)[0], false)
		if _, err := w.server(ids(now)[0]).acquire(c.GetChunk()); err != nil {
			t.Fatalf("lease: %v", err)
		}
		if d := time.Since(began); d > 500*time.Millisecond {
			t.Fatalf("lease took %v", d)
		}
		if r, ok := victim.get(c.GetChunk()); ok && r.fenced < c.GetVersion() {
			t.Fatal("the excluded replica is neither deleted nor fenced")
		}
		time.Sleep(5 * time.Second)
		if !victim.serving() {
			t.Fatal("the server got no serving lease after its replica was dealt with")
		}
	})
}

// TestFenceWithheld excludes a server that sends heartbeats but cannot be called. It gets no new
// serving lease until its current one has expired, and then serves again.
func TestFenceWithheld(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		time.Sleep(6 * time.Second) // the previous leader's leases have expired
		w.noCopies()
		_, c := w.newChunk("f", 5)
		victim := w.server(ids(c)[2])
		victim.mu.Lock()
		victim.failCalls = dfserr.Errorf(dfserr.ErrDiskFailed, "test")
		victim.mu.Unlock()
		now := w.reportFailure(c, victim.id, ids(c)[0], false)
		began := time.Now()
		if _, err := w.server(ids(now)[0]).acquire(c.GetChunk()); err != nil {
			t.Fatalf("lease: %v", err)
		}
		if victim.serving() {
			t.Fatal("lease granted while the excluded server may serve")
		}
		if d := time.Since(began); d < time.Second || d > 4*time.Second {
			t.Fatalf("lease after %v, want about the serving lease", d)
		}
		w.eventually("new serving lease", 5*time.Second, victim.serving)
	})
}

// TestFenceRefusedConnection kills the primary. A refused connection shortens the wait only if the
// master trusts it. By default it does not, because the servers of these tests are on other hosts.
func TestFenceRefusedConnection(t *testing.T) {
	for _, fence := range []string{"auto", "process", "lease"} {
		t.Run(fence, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(4)
				time.Sleep(6 * time.Second) // the previous leader's leases have expired
				_, c := w.newChunk("f", 5)
				w.server(ids(c)[0]).kill()
				began := time.Now()
				var now *dfsv1.ChunkConfig
				w.eventually("new configuration", 10*time.Second, func() bool {
					now = w.reportFailure(c, ids(c)[0], 0, false)
					return now.GetVersion() > c.GetVersion()
				})
				if _, err := w.server(ids(now)[0]).acquire(c.GetChunk()); err != nil {
					t.Fatalf("lease: %v", err)
				}
				d := time.Since(began)
				if fence == "process" && d > time.Second {
					t.Fatalf("failover took %v although the process was seen gone", d)
				}
				if fence != "process" && d < 2*time.Second {
					t.Fatalf("failover took %v, the serving lease was not waited for", d)
				}
			}, func(c *Config) { c.Fence = fence })
		})
	}
}

func TestFailureReports(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		w.noCopies()
		_, c := w.newChunk("f", 5)
		p := ids(c)
		if now := w.reportFailure(c, 0, p[1], false); now.GetVersion() != c.GetVersion() || len(now.GetReplicas()) != 3 {
			t.Fatalf("a look-up changed something: %v", now)
		}
		if now := w.reportFailure(c, p[1], 0, false); now.GetVersion() != c.GetVersion() {
			t.Fatal("a client's word cost a secondary its place")
		}
		if now := w.reportFailure(c, p[0], 0, false); now.GetVersion() != c.GetVersion() {
			t.Fatal("a client's first word cost a healthy primary its place")
		}
		if now := w.reportFailure(c, p[0], p[2], false); now.GetVersion() != c.GetVersion() {
			t.Fatal("a secondary's first word cost a healthy primary its place")
		}
		now := c
		for begun := time.Now(); time.Since(begun) < 10*time.Second; now = w.reportFailure(c, p[0], 0, false) {
			if now.GetVersion() != c.GetVersion() {
				t.Fatalf("clients were believed after %v", time.Since(begun))
			}
			time.Sleep(2 * time.Second)
		}
		if now.GetVersion() == c.GetVersion() || ids(now)[0] == p[0] || len(ids(now)) != 3 {
			t.Fatalf("a complaint repeated for long was not believed: %v", now)
		}
		if again := w.reportFailure(c, p[1], p[0], false); again.GetVersion() != now.GetVersion() {
			t.Fatal("a report about an old configuration changed the new one")
		}
		_, err := w.client.ReportFailure(w.ctx(), &dfsv1.ReportFailureRequest{Chunk: 4711, Server: 1})
		wantErr(t, "report about no chunk", err, dfserr.ErrNotExist)
	})
}

// TestReportedCorrupt: a faulty or malicious reader reports every replica as corrupt. Each server
// verifies its replica, at a limited rate, and nothing else happens. For a replica that really is
// corrupt, the same report is enough.
func TestReportedCorrupt(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		stop := w.keepAlive(w.session)
		defer stop()
		ino, c := w.newChunk("f", 5)
		if err := w.commit(ino, c, 5, true); err != nil {
			t.Fatal(err)
		}
		w.eventually("first walk", 5*time.Second, w.healed)
		for range 30 {
			for _, id := range ids(c) {
				if now := w.reportFailure(c, id, 0, true); now.GetVersion() != c.GetVersion() {
					t.Fatalf("a reader's word cost server %d its place", id)
				}
			}
			time.Sleep(500 * time.Millisecond)
		}
		if r := w.report(); r.GetCorrupt() != 0 {
			t.Fatalf("%d chunks are said to have corrupt replicas", r.GetCorrupt())
		}
		for _, id := range ids(c) {
			s := w.server(id)
			s.mu.Lock()
			n := len(s.verified)
			s.mu.Unlock()
			if n != 2 {
				t.Fatalf("server %d verified its replica %d times in 15 s, want one every 10 s", id, n)
			}
		}
		for _, s := range w.servers {
			if !slices.Contains(ids(c), s.id) {
				w.reportFailure(c, s.id, 0, true)
				time.Sleep(time.Second)
				if len(s.verified) != 0 {
					t.Fatal("a server was made to verify a replica that the chunk does not have")
				}
			}
		}
		time.Sleep(10 * time.Second)
		bad := w.server(ids(c)[1])
		bad.mu.Lock()
		bad.rotten = map[uint64]bool{c.GetChunk(): true}
		bad.mu.Unlock()
		w.reportFailure(c, bad.id, 0, true)
		w.eventually("removal of the corrupt replica", 10*time.Second, func() bool { return w.config(ino, 0).GetVersion() > c.GetVersion() })
		w.eventually("healing", 30*time.Second, w.healed)
		w.checkReplicas(w.config(ino, 0), 3, 5)
	})
}

// TestWhoIsCutOff: a primary reports a live secondary. Other servers decide which of the two is
// excluded.
func TestWhoIsCutOff(t *testing.T) {
	suite.Long(t)
	for _, x := range []struct {
		name          string
		servers       int
		cutOff, gone  []int // by place in the chain, 3 for the server outside it
		accuser, goes int
	}{
		{"the primary", 4, []int{0}, nil, 0, 0},
		{"the primary, with one witness", 3, []int{0}, nil, 0, 0},
		{"the secondary", 4, []int{1}, nil, 0, 1},
		{"neither: the path between the two", 4, nil, nil, 0, 1},
		{"no witness answers", 3, []int{0}, []int{2}, 0, 1},
		{"both", 4, []int{0, 1}, nil, 0, 1},
		{"the secondary, which accuses the primary for long", 4, []int{2}, nil, 2, 2},
	} {
		t.Run(x.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(x.servers)
				w.noCopies()
				_, c := w.newChunk("f", 5)
				chain := ids(c)
				for _, s := range w.servers {
					if !slices.Contains(chain, s.id) {
						chain = append(chain, s.id)
					}
				}
				for _, i := range x.cutOff {
					w.server(chain[i]).cutOff = true
				}
				for _, i := range x.gone {
					s := w.server(chain[i])
					s.mu.Lock()
					s.failCalls = dfserr.Errorf(dfserr.ErrUnavailable, "refused by the test")
					s.mu.Unlock()
				}
				accused := chain[1]
				if x.accuser != 0 {
					accused = chain[0]
				}
				now := w.reportFailure(c, accused, chain[x.accuser], false)
				for end := time.Now().Add(5 * time.Second); x.accuser != 0 && now.GetVersion() == c.GetVersion() && time.Now().Before(end); {
					time.Sleep(500 * time.Millisecond)
					now = w.reportFailure(c, accused, chain[x.accuser], false)
				}
				want := slices.DeleteFunc(slices.Clone(ids(c)), func(id uint64) bool { return id == chain[x.goes] })
				if !slices.Equal(ids(now), want) {
					t.Fatalf("configuration %v after %v, want %v", ids(now), ids(c), want)
				}
				if _, err := w.server(ids(now)[0]).acquire(c.GetChunk()); err != nil {
					t.Fatalf("lease: %v", err)
				}
			})
		})
	}
}

// TestCutOffPrimaryStaysWhenItIsTheLast: the replica that it reports has only just joined, and may
// be incomplete.
func TestCutOffPrimaryStaysWhenItIsTheLast(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		w.noCopies()
		ino, c := w.newChunk("f", 5)
		primary := w.server(ids(c)[0])
		for _, id := range ids(c)[1:] {
			w.reportFailure(w.config(ino, 0), id, primary.id, false)
		}
		if alone := w.config(ino, 0); len(ids(alone)) != 1 {
			t.Fatalf("replicas: %v", ids(alone))
		}
		primary.mu.Lock()
		primary.cutOff, primary.failCalls = true, dfserr.Errorf(dfserr.ErrUnavailable, "refused by the test") // no replica catches up
		primary.mu.Unlock()
		for _, s := range w.servers {
			s.mu.Lock()
			s.copyErr = ""
			s.mu.Unlock()
		}
		w.eventually("copies join", 2*time.Minute, func() bool { return len(ids(w.config(ino, 0))) == 3 })
		joined := w.config(ino, 0)
		now := w.reportFailure(joined, ids(joined)[1], primary.id, false)
		if !slices.Equal(ids(now), []uint64{primary.id, ids(joined)[2]}) {
			t.Fatalf("configuration %v after %v", ids(now), ids(joined))
		}
	})
}

// TestAllCorrupt: a corrupt replica is dropped only if a whole one remains. If none is whole, all
// are repaired in place.
func TestAllCorrupt(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		stop := w.keepAlive(w.session)
		defer stop()
		ino, c := w.newChunk("f", 5)
		if err := w.commit(ino, c, 5, true); err != nil {
			t.Fatal(err)
		}
		w.eventually("first walk", 5*time.Second, w.healed)
		for _, id := range ids(c) {
			s := w.server(id)
			s.mu.Lock()
			s.rotten = map[uint64]bool{c.GetChunk(): true}
			s.mu.Unlock()
		}
		w.reportFailure(c, ids(c)[1], 0, true) // the state of the others is not known yet
		w.eventually("what is corrupt is found", 10*time.Second, func() bool { return !w.healed() })
		w.eventually("mending", 30*time.Second, w.healed)
		if now := w.config(ino, 0); now.GetVersion() != c.GetVersion() {
			t.Errorf("configuration %v has followed %v", now, c)
		}
		for _, id := range ids(c) {
			if s := w.server(id); s.rotten[c.GetChunk()] {
				t.Errorf("server %d still has a corrupt replica", id)
			}
		}
	})
}

// TestUnreachablePrimary partitions the primary from the master and the clients, without killing
// it.
func TestUnreachablePrimary(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		_, c := w.newChunk("f", 5)
		primary := w.server(ids(c)[0])
		w.net.Cut("master", primary.host)
		began := time.Now()
		var now *dfsv1.ChunkConfig
		w.eventually("new configuration", 20*time.Second, func() bool {
			now = w.reportFailure(c, primary.id, 0, false)
			return now.GetVersion() > c.GetVersion()
		})
		if d := time.Since(began); d > 5*time.Second {
			t.Fatalf("an unreachable primary was kept for %v", d)
		}
		w.net.Heal("master", primary.host)
	})
}

func TestLastReplicaStays(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		w.noCopies()
		_, c := w.newChunk("f", 5)
		for _, id := range ids(c)[1:] {
			w.server(id).kill()
		}
		time.Sleep(2 * time.Second)
		now := w.reportFailure(c, ids(c)[1], ids(c)[0], false)
		if len(ids(now)) != 1 || ids(now)[0] != ids(c)[0] {
			t.Fatalf("configuration: %v", now)
		}
		for _, corrupt := range []bool{false, true} {
			if last := w.reportFailure(now, ids(c)[0], ids(c)[0], corrupt); last.GetVersion() != now.GetVersion() {
				t.Fatalf("the last replica was excluded: %v", last)
			}
		}
	})
}

// TestFailureReportsCoalesce reports one failure many times at once.
func TestFailureReportsCoalesce(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		w.noCopies()
		_, c := w.newChunk("f", 5)
		var wg sync.WaitGroup
		versions := make([]uint64, 20)
		for i := range versions {
			wg.Go(func() { versions[i] = w.reportFailure(c, ids(c)[1], ids(c)[0], false).GetVersion() })
		}
		wg.Wait()
		for _, v := range versions {
			if v != versions[0] || v == c.GetVersion() {
				t.Fatalf("versions: %v", versions)
			}
		}
	})
}

func TestExactLength(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		stop := w.keepAlive(w.session)
		defer stop()
		ino, c := w.newChunk("f", 1000)
		if n := w.mustStat("/f").GetLength(); n != 1000 {
			t.Fatalf("length %d of a file that is being written, want 1000", n)
		}
		w.write(c, 2000)
		o, err := w.openFile(path("/f"), false)
		if err != nil || o.GetAttr().GetLength() != 2000 || len(o.GetChunks()) != 1 {
			t.Fatalf("open: %v %v", o, err)
		}
		list, err := w.client.ReadDir(w.ctx(), &dfsv1.ReadDirRequest{Caller: &dfsv1.Caller{}, Ref: path("/")})
		if err != nil || list.GetEntries().GetLength()[0] != 2000 {
			t.Fatalf("listing: %v %v", list, err)
		}
		// A new chunk ahead of the writer does not change the length, and what the old tail then
		// gets still counts.
		next := w.addChunk(ino, 1)
		if n := w.mustStat("/f").GetLength(); n != 2000 {
			t.Fatalf("length %d after a chunk was added, want 2000", n)
		}
		w.write(c, dfs.MinChunkSize)
		if n := w.mustStat("/f").GetLength(); n != dfs.MinChunkSize {
			t.Fatalf("length %d after the first chunk was filled", n)
		}
		w.write(next.GetChunk(), 7)
		if n := w.mustStat("/f").GetLength(); n != dfs.MinChunkSize+7 {
			t.Fatalf("length %d with two chunks", n)
		}
		// The only writer's close finalizes the tail, so no chunkserver is asked from now on.
		if err := w.commit(ino, next.GetChunk(), dfs.MinChunkSize+7, true); err != nil {
			t.Fatal(err)
		}
		asked := w.server(ids(next.GetChunk())[0]).statCount()
		if a := w.mustStat("/f"); a.GetTailOpen() || a.GetLength() != dfs.MinChunkSize+7 {
			t.Fatalf("after the close: %v", a)
		}
		if got := w.server(ids(next.GetChunk())[0]).statCount(); got != asked {
			t.Fatal("a primary was asked for a settled length")
		}
		w.config(ino, 1)
		if a := w.mustStat("/f"); !a.GetTailOpen() {
			t.Fatal("GetChunks for writing did not open the tail")
		}
	})
}

func (s *fakeServer) statCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats
}

// TestClosingWithOtherWriters: only the last writer's close finalizes the tail.
func TestClosingWithOtherWriters(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		stop := w.keepAlive(w.session)
		defer stop()
		ino, c := w.newChunk("f", 10)
		if _, err := w.openFile(path("/f"), true); err != nil {
			t.Fatal(err)
		}
		if err := w.commit(ino, c, 10, true); err != nil {
			t.Fatal(err)
		}
		w.closeFile(ino, true)
		if !w.mustStat("/f").GetTailOpen() {
			t.Fatal("the tail was settled while another handle is open for writing")
		}
		w.write(c, 20)
		if n := w.mustStat("/f").GetLength(); n != 20 {
			t.Fatalf("length %d", n)
		}
		if err := w.commit(ino, c, 20, true); err != nil {
			t.Fatal(err)
		}
		if w.mustStat("/f").GetTailOpen() {
			t.Fatal("the last writer's close did not settle the tail")
		}
	})
}

// TestWriterDies: the session of a writer expires; the file's length is recorded under a new
// version, so that frames of the dead writer are refused.
func TestWriterDies(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", 4321)
		w.open() // the old session is no longer renewed
		stop := w.keepAlive(w.session)
		defer stop()
		time.Sleep(50 * time.Second)
		a := w.mustStat("/f")
		if a.GetTailOpen() || a.GetLength() != 4321 {
			t.Fatalf("after the writer's session expired: %v", a)
		}
		now := w.config(ino, 0)
		if now.GetVersion() <= c.GetVersion() || len(ids(now)) != 3 {
			t.Fatalf("configuration: %v", now)
		}
		wantErr(t, "length under the old version", w.commit(ino, c, 5000, false), dfserr.ErrStaleVersion)
	})
}

// TestLengthWithDeadPrimary: the master goes through the failure rules before it answers.
func TestLengthWithDeadPrimary(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		stop := w.keepAlive(w.session)
		defer stop()
		_, c := w.newChunk("f", 99)
		w.server(ids(c)[0]).kill()
		if n := w.mustStat("/f").GetLength(); n != 99 {
			t.Fatalf("length %d after the primary died", n)
		}
		for _, id := range ids(c)[1:] {
			w.server(id).kill()
		}
		_, err := w.stat("/f")
		wantErr(t, "length that nobody knows", err, dfserr.ErrBusy)
		if dfserr.ClassOf(err) != dfserr.Backoff {
			t.Fatalf("%v is not of the kind that clients retry", err)
		}
		// A listing succeeds, and marks this length as a lower bound. So does a stat that allows
		// it.
		begun := time.Now()
		list, err := w.client.ReadDir(w.ctx(), &dfsv1.ReadDirRequest{Caller: &dfsv1.Caller{}, Ref: path("/")})
		if err != nil || len(list.GetEntries().GetLengthIsBound()) != 1 || !list.GetEntries().GetLengthIsBound()[0] {
			t.Fatalf("listing with a length that nobody knows: %v, %v", list, err)
		}
		reply, err := w.client.GetAttr(w.ctx(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{}, Ref: path("/f"), BoundOk: true})
		if err != nil || !reply.GetAttr().GetLengthIsBound() || reply.GetAttr().GetLength() > 99 {
			t.Fatalf("stat that is content with a lower bound: %v, %v", reply, err)
		}
		if took := time.Since(begun); took > 3*meta.ExactLengthTimeout {
			t.Fatalf("they took %v", took)
		}
		reply, err = w.client.Rename(w.ctx(), &dfsv1.RenameRequest{
			Header: w.header(), OldParent: inode(1), OldName: []byte("f"), NewParent: inode(1), NewName: []byte("g"),
		})
		if err != nil || !reply.GetAttr().GetLengthIsBound() {
			t.Fatalf("a rename, which needs no length: %v, %v", reply, err)
		}
	})
}

// These changes took effect, but reported an error, because their replies needed the length.
func TestChangesOfAFileWithUnknownLength(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		defer w.keepAlive(w.session)()
		ino, c := w.newChunk("f", 99)
		for _, id := range ids(c) {
			w.server(id).kill()
		}
		time.Sleep(5 * time.Second)
		wantBound := func(reply *dfsv1.AttrReply, err error) {
			t.Helper()
			if err != nil || !reply.GetAttr().GetLengthIsBound() {
				t.Errorf("the reply is %v, %v", reply, err)
			}
		}
		chmod := func(file *dfsv1.Ref, mode uint32) (*dfsv1.AttrReply, error) {
			return w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: file, Mode: &mode})
		}
		link := func(file *dfsv1.Ref, name string) (*dfsv1.AttrReply, error) {
			return w.client.Link(w.ctx(), &dfsv1.LinkRequest{Header: w.header(), Target: file, Parent: inode(1), Name: []byte(name)})
		}
		wantBound(chmod(path("/f"), 0o600))
		wantBound(link(path("/f"), "g"))
		wantBound(w.client.SetXattr(w.ctx(), &dfsv1.SetXattrRequest{Header: w.header(), Ref: inode(ino), Name: []byte("user.a")}))
		wantBound(w.client.RemoveXattr(w.ctx(), &dfsv1.RemoveXattrRequest{Header: w.header(), Ref: inode(ino), Name: []byte("user.a")}))

		// A mount cannot use a lower bound, so its calls wait, and have no effect meanwhile.
		_, err := chmod(inode(ino), 0o400)
		wantErr(t, "a mount's chmod", err, dfserr.ErrBusy)
		_, err = link(inode(ino), "h")
		wantErr(t, "a mount's link", err, dfserr.ErrBusy)
		reply, err := w.client.GetAttr(w.ctx(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{}, Ref: path("/f"), BoundOk: true})
		if a := reply.GetAttr(); a.GetMode()&0o777 != 0o600 || a.GetNlink() != 2 {
			t.Errorf("the attributes are %v, %v", a, err)
		}
	})
}

func TestTruncate(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		stop := w.keepAlive(w.session)
		defer stop()
		ino, c0 := w.newChunk("f", dfs.MinChunkSize)
		c1 := w.addChunk(ino, 1).GetChunk()
		w.write(c1, 500)
		truncate := func(length int64) *dfsv1.Attr {
			t.Helper()
			r, err := w.client.Truncate(w.ctx(), &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: length, HandleInode: ino})
			if err != nil {
				t.Fatalf("truncate to %d: %v", length, err)
			}
			return r.GetAttr()
		}
		if a := truncate(dfs.MinChunkSize + 100); a.GetLength() != dfs.MinChunkSize+100 || a.GetChunks() != 2 {
			t.Fatalf("cut in the second chunk: %v", a)
		}
		cut := w.config(ino, 1)
		if cut.GetVersion() <= c1.GetVersion() || cut.GetCutVersion() != 0 {
			t.Fatalf("the cut is still pending: %v", cut)
		}
		for _, id := range ids(cut) {
			if r, _ := w.server(id).get(cut.GetChunk()); r.length != 100 || r.version != cut.GetVersion() {
				t.Fatalf("replica on server %d: %+v", id, r)
			}
		}
		wantErr(t, "length under the version before the cut", w.commit(ino, c1, dfs.MinChunkSize+500, false), dfserr.ErrStaleVersion)
		if a := truncate(dfs.MinChunkSize * 5); a.GetLength() != dfs.MinChunkSize*5 || a.GetChunks() != 2 {
			t.Fatalf("growth: %v", a)
		}
		// Dropping the second chunk fences the primary that has its lease.
		primary := w.server(ids(cut)[0])
		w.write(cut, 100)
		if a := truncate(10); a.GetLength() != 10 || a.GetChunks() != 1 {
			t.Fatalf("cut in the first chunk: %v", a)
		}
		if r, ok := primary.get(cut.GetChunk()); ok && r.fenced < cut.GetVersion() {
			t.Fatal("the primary of a dropped chunk still takes writes")
		}
		for _, id := range ids(c0) {
			if r, _ := w.server(id).get(c0.GetChunk()); r.length != 10 {
				t.Fatalf("replica on server %d: %+v", id, r)
			}
		}
		if a := truncate(0); a.GetLength() != 0 || a.GetChunks() != 0 {
			t.Fatalf("cut to nothing: %v", a)
		}
	})
}

// TestTruncateIsAtomic has a server not confirm that it has dropped a truncated chunk. It may serve
// the old bytes until its serving lease expires, and no client may learn the new length before
// then, even if the caller has gone.
func TestTruncateIsAtomic(t *testing.T) {
	cut := map[string]func(ctx context.Context, w *world, ino uint64) error{
		"truncate": func(ctx context.Context, w *world, ino uint64) error {
			_, err := w.client.Truncate(ctx, &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: dfs.MinChunkSize})
			return err
		},
		"create": func(ctx context.Context, w *world, _ uint64) error {
			_, err := w.client.Create(ctx, &dfsv1.CreateRequest{
				Header: w.header(), Parent: path("/"),
				Name: []byte("f"), Mode: 0o100644, Truncate: true, Data: make([]byte, 10),
			})
			return err
		},
	}
	for name, cut := range cut {
		for _, leaves := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, the caller leaves: %v", name, leaves), func(t *testing.T) {
				inBubble(t, func(t *testing.T, w *world) {
					w.addServers(3)
					stop := w.keepAlive(w.session)
					defer stop()
					ino, _ := w.newChunk("f", dfs.MinChunkSize)
					c1 := w.addChunk(ino, 1).GetChunk()
					w.write(c1, 500)
					deaf := w.server(ids(c1)[2])
					deaf.mu.Lock()
					deaf.failCalls = dfserr.Errorf(dfserr.ErrDiskFailed, "test")
					deaf.mu.Unlock()
					begun := time.Now()
					ctx, cancel := context.WithCancel(w.ctx())
					defer cancel()
					done := make(chan error, 1)
					go func() { done <- cut(ctx, w, ino) }()
					synctest.Wait()
					if leaves {
						cancel()
						<-done
					}
					attr, err := w.client.GetAttr(w.ctx(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{}, Ref: path("/f"), BoundOk: true})
					if err != nil {
						t.Fatal(err)
					}
					if served := w.m.cfg.ServingLease / 2; time.Since(begun) < served || attr.GetAttr().GetLength() > dfs.MinChunkSize {
						t.Fatalf("after %v the length is said to be %d, and server %d may serve more for at least %v",
							time.Since(begun), attr.GetAttr().GetLength(), ids(c1)[2], served)
					}
					if !leaves {
						if err := <-done; err != nil {
							t.Fatal(err)
						}
					}
				})
			})
		}
	}
}

// TestTruncateAcrossRestart kills the master while a truncation waits for a partitioned server,
// which may serve the old bytes until its serving lease expires. The next master must not reveal
// the new length before then.
func TestTruncateAcrossRestart(t *testing.T) {
	for name, length := range map[string]int64{"a chunk goes": dfs.MinChunkSize, "a chunk is cut": dfs.MinChunkSize + 100} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(3)
				ino, _ := w.newChunk("f", dfs.MinChunkSize)
				c1 := w.addChunk(ino, 1).GetChunk()
				w.write(c1, 500)
				if err := w.commit(ino, c1, dfs.MinChunkSize+500, true); err != nil {
					t.Fatal(err)
				}
				primary, deaf := w.server(ids(c1)[0]), w.server(ids(c1)[2])
				primary.mu.Lock()
				primary.inert = map[uint64]int{c1.GetChunk(): 1000} // it does not apply the truncation
				primary.mu.Unlock()
				w.net.Cut("master", deaf.host)
				ctx, cancel := context.WithCancel(w.ctx())
				done := make(chan struct{})
				req := &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: length}
				go func() {
					defer close(done)
					_, _ = w.client.Truncate(ctx, req) // its master dies
				}()
				time.Sleep(100 * time.Millisecond)
				w.restart(true)
				cancel()
				<-done
				if !deaf.serving() {
					t.Fatal("the script is wrong: the server that is cut off serves no more")
				}
				if a := w.mustStat("/f"); a.GetLength() != length || deaf.serving() {
					t.Errorf("the length is said to be %d, want %d; server %d may serve more: %v", a.GetLength(), length, deaf.id, deaf.serving())
				}
				w.net.Heal("master", deaf.host)
			})
		})
	}
}

// TestTruncateBeforeRestart: a finished truncation does not delay the next master.
func TestTruncateBeforeRestart(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", 1000)
		if err := w.commit(ino, c, 1000, true); err != nil {
			t.Fatal(err)
		}
		if _, err := w.client.Truncate(w.ctx(), &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: 100}); err != nil {
			t.Fatal(err)
		}
		w.mkdir("d") // this command records that it has finished
		w.restart(true)
		begun := time.Now()
		if w.mustStat("/f"); time.Since(begun) > time.Second {
			t.Fatalf("the first answer took %v", time.Since(begun))
		}
	})
}

// TestTruncatePending resends the request after the truncation could not be applied. The retry
// completes it.
func TestTruncatePending(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		stop := w.keepAlive(w.session)
		defer stop()
		ino, c := w.newChunk("f", 1000)
		if err := w.commit(ino, c, 1000, true); err != nil {
			t.Fatal(err)
		}
		for _, s := range w.servers {
			s.mu.Lock()
			s.failCalls = dfserr.Errorf(dfserr.ErrDiskFailed, "test")
			s.mu.Unlock()
		}
		req := &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: 100}
		_, err := w.client.Truncate(w.ctx(), req)
		wantErr(t, "truncate with deaf servers", err, dfserr.ErrBusy)
		other := &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: 50}
		_, err = w.client.Truncate(w.ctx(), other)
		wantErr(t, "second truncate behind a pending cut", err, dfserr.ErrBusy)
		for _, s := range w.servers {
			s.mu.Lock()
			s.failCalls = nil
			s.mu.Unlock()
		}
		for _, r := range []*dfsv1.TruncateRequest{req, other} {
			reply, err := w.client.Truncate(w.ctx(), r)
			if err != nil {
				t.Fatal(err)
			}
			if reply.GetAttr().GetLength() != r.GetLength() {
				t.Fatalf("length %d, want %d", reply.GetAttr().GetLength(), r.GetLength())
			}
		}
		for _, id := range ids(c) {
			if r, _ := w.server(id).get(c.GetChunk()); r.length != 50 {
				t.Fatalf("replica on server %d: %+v", id, r)
			}
		}
	})
}

// TestTruncateFails: a failed truncation leaves the old bytes on servers that keep serving. No
// client learns the new length while others may still read those bytes through cached locations.
func TestTruncateFails(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		stop := w.keepAlive(w.session)
		defer stop()
		ino, c := w.newChunk("f", 1000)
		if err := w.commit(ino, c, 1000, true); err != nil {
			t.Fatal(err)
		}
		inert := func(times int) {
			for _, s := range w.servers {
				s.mu.Lock()
				s.inert = map[uint64]int{c.GetChunk(): times}
				s.mu.Unlock()
			}
		}
		inert(1000)
		req := &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: 100}
		begun, failed := time.Now(), make(chan error)
		go func() {
			_, err := w.client.Truncate(w.ctx(), req)
			failed <- err
		}()
		synctest.Wait()
		if a := w.mustStat("/f"); time.Since(begun) < 2*time.Second || a.GetLength() != 100 { // client.Config.LocationTTL
			t.Errorf("after %v the length is said to be %d", time.Since(begun), a.GetLength())
		}
		wantErr(t, "truncate with servers that do not cut", <-failed, dfserr.ErrBusy)
		inert(0)
		if _, err := w.client.Truncate(w.ctx(), req); err != nil {
			t.Fatal(err)
		}
		begun = time.Now()
		if w.mustStat("/f"); time.Since(begun) > time.Second {
			t.Errorf("the truncation is over, and an answer took %v", time.Since(begun))
		}
	})
}

// TestOpenTruncates is O_TRUNC on a file that another client is writing.
func TestOpenTruncates(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		stop := w.keepAlive(w.session)
		defer stop()
		_, c := w.newChunk("f", 1000)
		r := w.create("f", func(r *dfsv1.CreateRequest) { r.Truncate, r.Data = true, []byte("new") })
		if r.GetCreated() || r.GetAttr().GetLength() != 3 || !r.GetAttr().GetInline() {
			t.Fatalf("create with truncation: %v", r)
		}
		primary := w.server(ids(c)[0])
		if rep, ok := primary.get(c.GetChunk()); ok && rep.fenced < c.GetVersion() {
			t.Fatal("the primary of a dropped chunk still takes writes")
		}
	})
}

// TestTruncateByName: a name that is gone, and a repeat of a request whose file is gone.
func TestTruncateByName(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.create("f", func(r *dfsv1.CreateRequest) { r.Data = []byte("hello") })
		req := &dfsv1.TruncateRequest{Header: w.header(), Ref: path("/f"), Length: 2}
		first, err := w.client.Truncate(w.ctx(), req)
		if err != nil || first.GetAttr().GetLength() != 2 {
			t.Fatalf("truncate: %v %v", first, err)
		}
		if err := w.remove("f"); err != nil {
			t.Fatal(err)
		}
		again, err := w.client.Truncate(w.ctx(), req)
		if err != nil || again.GetIndex() != first.GetIndex() {
			t.Fatalf("repeat: %v %v", again, err)
		}
		_, err = w.client.Truncate(w.ctx(), &dfsv1.TruncateRequest{Header: w.header(), Ref: path("/f"), Length: 1})
		wantErr(t, "truncate of a name that is gone", err, dfserr.ErrNotExist)
	})
}

// The last chunk may be empty, because the client that created it has not written yet or has died,
// and the last written byte may be far before it. That byte counts, even after the writers are
// gone.
func TestLengthFarBeforeTheEnd(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, _ := w.newChunk("f", 10)
		w.addChunk(ino, 40)
		w.write(w.addChunk(ino, 5).GetChunk(), 100)
		const want = 5*dfs.MinChunkSize + 100
		if a := w.mustStat("/f"); a.GetLength() != want {
			t.Errorf("the file is %d bytes long, want %d", a.GetLength(), want)
		}
		w.restart(true) // the next master does not know which chunks are in use
		w.open()        // the writing session is no longer renewed
		w.eventually("the tail is settled", 3*time.Minute, func() bool { return !w.mustStat("/f").GetTailOpen() })
		if a := w.mustStat("/f"); a.GetLength() != want {
			t.Errorf("the file is %d bytes long for good, want %d", a.GetLength(), want)
		}
	})
}

// TestFinalizeBesideUnreachableFiles: files whose chunkserver is away or unresponsive neither block
// the finalizing of other tails nor delay their own next writers for long.
func TestFinalizeBesideUnreachableFiles(t *testing.T) {
	for name, c := range map[string]struct {
		cut   func(w *world, yes bool)
		files int
		wait  time.Duration // of a new writer
	}{
		"away": {func(w *world, yes bool) {
			if yes {
				w.net.Cut("master", w.server(1).host)
			} else {
				w.net.Heal("master", w.server(1).host)
			}
		}, 3 * meta.FinalizeParallel, time.Second},
		"stuck": {func(w *world, yes bool) {
			w.server(1).mu.Lock()
			defer w.server(1).mu.Unlock()
			w.server(1).stuck = yes
		}, meta.FinalizeParallel / 2, meta.FinalizeTimeout + time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(1)
				stop := w.keepAlive(w.session)
				defer stop()
				one := func(name string, server uint64) uint64 {
					f := w.create(name, func(r *dfsv1.CreateRequest) {
						r.WantChunk, r.Replication, r.ReplicationSet, r.NearServer = true, 1, true, server
					})
					if on := ids(f.GetChunks()[0]); on[0] != server {
						t.Fatalf("the script is wrong: %s is on server %d", name, on[0])
					}
					w.write(f.GetChunks()[0], 10)
					return f.GetAttr().GetInode()
				}
				far := make([]uint64, c.files)
				for i := range far {
					far[i] = one(fmt.Sprint("far", i), 1)
				}
				w.addServers(1)
				near := one("near", 2)
				c.cut(w, true)
				time.Sleep(5 * time.Second)
				for _, ino := range far {
					w.closeFile(ino, true)
				}
				time.Sleep(2 * meta.FinalizeEvery) // they are being tried
				w.closeFile(near, true)
				begun := time.Now()
				w.eventually("the tail is settled", time.Minute, func() bool { return !w.mustStat("/near").GetTailOpen() })
				if took := time.Since(begun); took > 3*meta.FinalizeEvery {
					t.Errorf("settling the tail of a file that can be reached took %v", took)
				}
				begun = time.Now()
				if w.config(far[0], 0); time.Since(begun) > c.wait {
					t.Errorf("a new writer of a file that cannot be reached has waited for %v", time.Since(begun))
				}
				c.cut(w, false)
				w.eventually("the other tails are settled", time.Minute, func() bool { return !w.mustStat("/far1").GetTailOpen() })
			})
		})
	}
}

// A new master does not know which chunks have unsynced data until their primaries have reported.
// Until then it lists all that might.
func TestUnsyncedAfterRestart(t *testing.T) {
	suite.Long(t)
	for _, returns := range []bool{true, false} {
		t.Run(fmt.Sprintf("the primary returns: %t", returns), func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(5)
				ino, first := w.newChunk("f", dfs.DefaultChunkSize)
				defer w.keepAlive(w.session, ino)()
				for i := int64(1); i < 8; i++ {
					w.write(w.addChunk(ino, i).GetChunk(), dfs.DefaultChunkSize)
				}
				primary := w.server(ids(first)[0])
				unsynced := func() (list []int64) {
					r, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: ino, Count: 100, Unsynced: true})
					if err != nil {
						t.Fatal(err)
					}
					for _, c := range r.GetChunks() {
						list = append(list, c.GetIndex())
					}
					return list
				}
				time.Sleep(dfs.SyncInterval + time.Second) // with marks, the next master would wait for the servers
				if got := unsynced(); len(got) != 8 {
					t.Fatalf("before the restart: %v", got)
				}
				// Only the first chunk has not been synced, and its primary does not reach the next
				// master.
				primary.mu.Lock()
				primary.silent, primary.unsynced = true, []uint64{first.GetChunk()}
				primary.mu.Unlock()
				w.restart(true)
				if got := unsynced(); len(got) != 8 {
					t.Fatalf("when nobody has told anything: %v", got)
				}
				time.Sleep(10 * time.Second)
				if got := unsynced(); !slices.Contains(got, 0) {
					t.Fatalf("while its primary is away, the unsynced chunk is not among %v", got)
				}
				if returns {
					primary.mu.Lock()
					primary.silent = false
					primary.mu.Unlock()
					w.eventually("only what is unsynced, and the last", 10*time.Second, func() bool { return slices.Equal(unsynced(), []int64{0, 7}) })
					return
				}
				w.eventually("another primary", 3*time.Minute, func() bool {
					if got := unsynced(); !slices.Contains(got, 0) {
						t.Fatalf("it was forgotten when its primary was replaced: %v", got)
					}
					return ids(w.config(ino, 0))[0] != primary.id
				})
				time.Sleep(time.Minute)
				if got := unsynced(); !slices.Contains(got, 0) {
					t.Fatalf("it was forgotten after its primary was replaced: %v", got)
				}
				w.eventually("the sync", 30*time.Second, func() bool {
					w.server(ids(w.config(ino, 0))[0]).release(first.GetChunk()) // as soon as the master does not have it synced itself
					return !slices.Contains(unsynced(), 0)
				})
			})
		})
	}
}

// TestTruncationWhileATailIsFinalized: the finalized length is never one from before a truncation.
func TestTruncationWhileATailIsFinalized(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		// After a restart, finalizing waits for the former leader's serving leases. Truncate during
		// that wait.
		if _, err := w.client.CloseSession(w.ctx(), &dfsv1.CloseSessionRequest{Session: w.session}); err != nil {
			t.Fatal(err)
		}
		w.restart(false)
		w.eventually("the master answers", time.Second, func() bool { _, err := w.stat("/"); return err == nil })
		w.open()
		w.eventually("the chunkservers are back", time.Second, func() bool { return !w.report().GetSafeMode() })
		ino, c := w.newChunk("f", 5000)
		if err := w.commit(ino, c, 5000, false); err != nil {
			t.Fatal(err)
		}
		w.closeFile(ino, true)
		l, err := w.m.lead()
		if err != nil {
			t.Fatal(err)
		}
		w.eventually("the tail is being settled", 2*meta.FinalizeEvery, func() bool {
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			done, err := l.sessions.BeginUse(ended, dfs.InodeID(ino)) // fails only if it has to wait
			if err == nil {
				done()
			}
			return err != nil
		})
		if _, err := w.client.Truncate(w.ctx(), &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: 1000}); err != nil {
			t.Fatal(err)
		}
		w.eventually("the tail is settled", time.Minute, func() bool { return !w.mustStat("/f").GetTailOpen() })
		if length := w.mustStat("/f").GetLength(); length != 1000 {
			t.Errorf("it has %d bytes, want 1000", length)
		}
	})
}

// TestNoTailIsFinalizedDuringATruncation: until the truncation ends, the last chunk may still have
// the truncated bytes.
func TestNoTailIsFinalizedDuringATruncation(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", 5000)
		if err := w.commit(ino, c, 5000, false); err != nil {
			t.Fatal(err)
		}
		l, err := w.m.lead()
		if err != nil {
			t.Fatal(err)
		}
		truncated, err := l.meta.LockEnd(w.ctx(), dfs.InodeID(ino))
		if err != nil {
			t.Fatal(err)
		}
		w.closeFile(ino, true)
		time.Sleep(2*meta.FinalizeEvery + meta.FinalizeTimeout)
		if !w.mustStat("/f").GetTailOpen() {
			t.Error("the tail was settled meanwhile")
		}
		truncated()
		w.eventually("the tail is settled", time.Minute, func() bool { return !w.mustStat("/f").GetTailOpen() })
	})
}
