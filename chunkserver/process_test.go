package chunkserver

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestValidate(t *testing.T) {
	good := Config{Disks: []store.Disk{{Name: "a", FS: vfstest.NewMem()}}, Listen: "127.0.0.1:0", Masters: []string{"m:1"}}
	if err := good.Validate(); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*Config){
		"no disks":     func(c *Config) { c.Disks = nil },
		"disk twice":   func(c *Config) { c.Disks = append(c.Disks, c.Disks[0]) },
		"disk no FS":   func(c *Config) { c.Disks = []store.Disk{{Name: "a"}} },
		"no listen":    func(c *Config) { c.Listen = "" },
		"no masters":   func(c *Config) { c.Masters = nil },
		"empty master": func(c *Config) { c.Masters = []string{""} },
		"window":       func(c *Config) { c.StreamWindow = 10 },
		"memory":       func(c *Config) { c.FrameMemory = dfs.MiB },
		"queue":        func(c *Config) { c.ChunkQueue = 10 },
		"limit":        func(c *Config) { c.MaxChunks = -1 },
		"time":         func(c *Config) { c.PeerTimeout = -1 },
	} {
		c := good
		c.Disks = slices.Clone(good.Disks)
		change(&c)
		if _, err := New(c); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestFirstStartAndRestart(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		nd := w.nodes[0]
		id := nd.srv().ID()
		identity, err := store.ReadIdentity(store.Disk{Name: "d", FS: nd.disk})
		if err != nil || identity.Server != id || identity.Cluster != testCluster {
			t.Fatalf("identity %+v, %v", identity, err)
		}
		if err := nd.srv().Close(); err != nil {
			t.Fatal(err)
		}
		w.boot(nd)
		if nd.srv().ID() != id {
			t.Fatal("the id changed over a restart")
		}
		w.kill(nd)
	})
}

// TestMasterOfAnotherCluster: a master whose disk was not mounted may have created another cluster.
// The chunkservers reject it and wait for the right one.
func TestMasterOfAnotherCluster(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		nd := w.nodes[0]
		lead := func(cluster uint64) {
			w.master.mu.Lock()
			w.master.cluster = cluster
			w.master.mu.Unlock()
		}
		if err := nd.srv().Close(); err != nil {
			t.Fatal(err)
		}
		lead(0xdead)
		srv, err := New(Config{Disks: []store.Disk{{Name: "d", FS: nd.disk}}, Listen: "cs1:7", Masters: []string{"master:1"}, Network: w.net.Host("cs1")})
		if err == nil {
			err = srv.Start(w.ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
		wait := func() error {
			select {
			case err := <-srv.Failed():
				return err
			case <-srv.Ready():
				return nil
			case <-time.After(time.Minute):
				return errors.New("it waits")
			}
		}
		if err := wait(); err == nil || err.Error() != "it waits" {
			t.Errorf("with the master of another cluster: %v", err)
		}
		lead(testCluster)
		if err := wait(); err != nil {
			t.Errorf("with its own master: %v", err)
		}
		if err := srv.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestMastersAreTriedInTurn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 0, func(c *Config) { c.Masters = []string{"nobody:1", "master:1", "nobody:2"} })
		defer w.close()
		nd := &node{host: "cs1", fs: vfstest.NewMem()}
		nd.disk = vfstest.NewInject(nd.fs)
		w.nodes = append(w.nodes, nd)
		w.boot(nd)
		time.Sleep(time.Second)
		if !nd.serves() {
			t.Fatal("no serving lease")
		}
		w.net.Cut("cs1", "master")
		time.Sleep(time.Minute)
		if nd.serves() {
			t.Fatal("a serving lease without a master")
		}
		w.net.Heal("cs1", "master")
		time.Sleep(10 * time.Second)
		if !nd.serves() {
			t.Fatal("no serving lease after the master is back")
		}
	})
}

// TestNoMasterIsLogged: a server that reaches no master warns at once, and then rarely.
func TestNoMasterIsLogged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 0, nil)
		defer w.close()
		var mu sync.Mutex
		var log bytes.Buffer // guarded by mu
		srv, err := New(Config{
			Disks: []store.Disk{{Name: "d", FS: vfstest.NewMem()}}, Listen: "cs1:7", Masters: []string{"nobody:1", "nobody:2"}, Network: w.net.Host("cs1"),
			Logger: hclog.New(&hclog.LoggerOptions{Output: &log, Mutex: &mu}),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := srv.Start(w.ctx); err != nil {
			t.Fatal(err)
		}
		for i, pause := range []time.Duration{time.Second, remindAfter} {
			time.Sleep(pause)
			mu.Lock()
			said := log.String()
			mu.Unlock()
			if !strings.Contains(said, "nobody:1") || !strings.Contains(said, "nobody:2") ||
				!strings.Contains(said, "error=") || strings.Count(said, "any master") != i+1 {
				t.Errorf("after %v the log says %q", pause, said)
			}
		}
		if err := srv.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestCleanStop(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 5000), 9, 1)
		w.master.mu.Lock()
		w.master.beforeRelease = func() error { time.Sleep(100 * time.Millisecond); return nil } // it is busy
		w.master.mu.Unlock()
		start := time.Now()
		if err := w.nodes[0].srv().Close(); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > 2*time.Second {
			t.Fatalf("a clean stop took %v", took)
		}
		w.master.mu.Lock()
		released := slices.Contains(w.master.released, testChunk)
		w.master.mu.Unlock()
		if !released {
			t.Error("the lease was not given back")
		}
		for _, nd := range w.nodes[1:] {
			if _, state := nd.onDisk(t); state.Synced != 1 {
				t.Errorf("%s is synced up to %d", nd.host, state.Synced)
			}
		}
	})
}

// A lease that is released and acquired again before the next heartbeat is not reported as
// released.
func TestIdleLeaseIsReacquired(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 5000), 9, 1)
		s := w.nodes[0].srv()
		idle := s.beats.hasReleases
		for !idle() {
			time.Sleep(time.Millisecond)
		}
		w.master.mu.Lock()
		w.master.fences[testChunk] = time.Now().Add(5 * time.Second) // the grant takes longer than the next heartbeat
		w.master.mu.Unlock()
		w.retry(0, text(2, 5000), 9, 2)
		w.master.mu.Lock()
		defer w.master.mu.Unlock()
		if w.master.grants != 2 || len(w.master.released) != 0 {
			t.Errorf("%d grants, %d given back, while in use", w.master.grants, len(w.master.released))
		}
	})
}

// A request for a new lease overtook the release of the previous one, which then ended the new
// lease at the master.
func TestLeaseRequestFollowsRelease(t *testing.T) {
	for name, outcome := range map[string]error{"delayed": nil, "lost": dfserr.ErrUnavailable} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, nil, func(w *world) {
				m := w.master
				m.configure(testChunk, nil, w.nodes...)
				w.retry(0, text(1, 5000), 9, 1)
				sent := make(chan struct{})
				var seen atomic.Bool
				m.mu.Lock()
				m.beforeRelease = func() (err error) {
					if !seen.Swap(true) {
						close(sent)
						time.Sleep(3 * testInterval / 2)
						err = outcome
					}
					m.mu.Lock()
					defer m.mu.Unlock()
					if m.grants > 1 {
						t.Error("the second lease was granted while the first one's release was on its way")
					}
					return err
				}
				m.mu.Unlock()
				<-sent
				w.retry(0, text(2, 5000), 9, 2)
				time.Sleep(5 * testInterval)
				m.mu.Lock()
				defer m.mu.Unlock()
				if len(m.released) != 1 {
					t.Errorf("the master has processed %d releases, want 1", len(m.released))
				}
			})
		})
	}
}

func TestIdleLeaseIsReleased(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 5000), 9, 1)
		time.Sleep(20 * time.Second)
		w.retry(0, text(2, 5000), 9, 2)
		time.Sleep(20 * time.Second)
		w.master.mu.Lock()
		grants, released := w.master.grants, len(w.master.released)
		w.master.mu.Unlock()
		if grants != 1 || released != 0 {
			t.Fatalf("%d grants, %d given back, while in use", grants, released)
		}
		time.Sleep(20 * time.Second)
		w.master.mu.Lock()
		released = len(w.master.released)
		w.master.mu.Unlock()
		if released != 1 {
			t.Fatalf("%d leases given back after being idle", released)
		}
		for _, nd := range w.nodes {
			if _, state := nd.onDisk(t); state.Synced != 2 {
				t.Errorf("%s is synced up to %d", nd.host, state.Synced)
			}
			w.mustRead(nd, v, 0, text(2, 5000))
		}
	})
}

func TestCopyReplica(t *testing.T) {
	inBubble(t, 4, nil, func(w *world) {
		cfg := w.master.configure(testChunk, nil, w.nodes[:3]...)
		w.retry(0, text(1, 50_000), 9, 1)
		target := w.nodes[3]
		order := &dfsv1.CopyReplicaRequest{Config: cfg, Source: uint64(w.nodes[1].srv().ID())}
		if _, err := w.client(target).CopyReplica(w.ctx, order); err != nil {
			t.Fatal(err)
		}
		w.retry(50_000, text(2, 1000), 9, 2) // writing goes on
		time.Sleep(time.Second)
		w.master.mu.Lock()
		copied := w.master.copied
		w.master.mu.Unlock()
		if len(copied) != 1 || copied[0].GetError() != "" || copied[0].GetServer() != uint64(target.srv().ID()) || copied[0].GetSeq() < 1 {
			t.Fatalf("copies reported: %v", copied)
		}
		if _, _, err := w.read(target, cfg.GetVersion(), 0, 100); !errors.Is(err, dfserr.ErrStaleVersion) {
			t.Fatalf("read from a replica outside the configuration: %v", err)
		}
		cfg = w.master.configure(testChunk, nil, w.nodes...)
		reply, err := w.client(w.nodes[0]).Activate(w.ctx, &dfsv1.ActivateRequest{Config: cfg})
		if err != nil || reply.GetReplica().GetLength() != 51_000 {
			t.Fatalf("activate: %v, %v", reply, err)
		}
		w.mustRead(target, cfg.GetVersion(), 0, append(text(1, 50_000), text(2, 1000)...))
		// A copy never overwrites a replica that is in the configuration.
		if _, err := w.client(target).CopyReplica(w.ctx, &dfsv1.CopyReplicaRequest{Config: cfg, Source: order.GetSource()}); !errors.Is(err, dfserr.ErrExist) {
			t.Fatalf("copy over a member: %v", err)
		}
		// Nor is anything copied from damaged bytes.
		damage(t, w.nodes[1])
		smaller := w.master.configure(testChunk, nil, w.nodes[:3]...)
		_, err = w.client(target).DeleteReplicas(w.ctx,
			&dfsv1.DeleteReplicasRequest{Items: []*dfsv1.DeleteReplicasRequest_Item{{Chunk: testChunk, Version: cfg.GetVersion()}}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.client(target).CopyReplica(w.ctx, &dfsv1.CopyReplicaRequest{Config: smaller, Source: order.GetSource()}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		w.master.mu.Lock()
		copied = w.master.copied
		w.master.mu.Unlock()
		if len(copied) != 2 || copied[1].GetError() == "" {
			t.Fatalf("copies reported: %v", copied)
		}
		if _, err := target.srv().store().Replica(testChunk); !errors.Is(err, dfserr.ErrNotExist) {
			t.Fatalf("a replica was made of damaged bytes: %v", err)
		}
	})
}

// damage flips a bit in the first data of a node's replica.
func damage(t *testing.T, nd *node) {
	t.Helper()
	damageAt(t, nd, text(1, 64))
}

// damageAt flips a bit in a node's replica where it holds data.
func damageAt(t *testing.T, nd *node, data []byte) {
	t.Helper()
	name := "chunks/" + dfs.ChunkID(testChunk).String()[14:] + "/" + dfs.ChunkID(testChunk).String()
	err := nd.fs.Corrupt(name, func(contents []byte) {
		at := bytes.Index(contents, data)
		if at < 0 {
			t.Errorf("%s: the data is not in %s", nd.host, name)
			return
		}
		contents[at+10] ^= 1
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestCorruptReplicaIsReportedAndReplaced(t *testing.T) {
	for position := range 3 {
		inBubble(t, 3, nil, func(w *world) {
			v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
			w.retry(0, text(1, 50_000), 9, 1)
			nd := w.nodes[position]
			damage(t, nd)
			if _, _, err := w.read(nd, v, 0, 50_000); !errors.Is(err, dfserr.ErrCorrupt) {
				t.Fatalf("read of damaged bytes: %v", err)
			}
			time.Sleep(100 * time.Millisecond)
			w.master.mu.Lock()
			corrupt := slices.Contains(w.master.corrupt, testChunk)
			w.master.mu.Unlock()
			if !corrupt {
				t.Fatal("the master was not told")
			}
			var others []*node
			for _, o := range w.nodes {
				if o != nd {
					others = append(others, o)
					w.mustRead(o, v, 0, text(1, 50_000))
				}
			}
			// The master replaces it.
			cfg := w.master.configure(testChunk, nil, others...)
			_, err := w.client(nd).DeleteReplicas(w.ctx,
				&dfsv1.DeleteReplicasRequest{Items: []*dfsv1.DeleteReplicasRequest_Item{{Chunk: testChunk, Version: v}}})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := w.client(nd).CopyReplica(w.ctx, &dfsv1.CopyReplicaRequest{Config: cfg, Source: uint64(others[0].srv().ID())}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
			cfg = w.master.configure(testChunk, nil, append(others, nd)...)
			w.mustRead(nd, cfg.GetVersion(), 0, text(1, 50_000))
		})
	}
}

// TestDamagedReplicasServeTheRest: corrupt replicas keep working, except for their bad blocks. The
// server reports them to the master, also to one that has just started.
func TestDamagedReplicasServeTheRest(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		want := make([]byte, 50_000)
		rand.NewChaCha8([32]byte{}).Read(want)
		w.retry(0, want, 9, 1)
		time.Sleep(time.Minute) // it is synced: what is damaged is not taken for a torn tail
		for i, nd := range w.nodes {
			damageAt(t, nd, want[i*10_000:][:64])
		}
		look := func(when string) {
			t.Helper()
			for i, nd := range w.nodes {
				for off := int64(0); off+dfs.BlockSize < int64(len(want)); off += dfs.BlockSize {
					bad := int64(i)*10_000/dfs.BlockSize*dfs.BlockSize == off
					got, _, err := w.read(nd, v, off, dfs.BlockSize)
					if bad && !errors.Is(err, dfserr.ErrCorrupt) || !bad && (err != nil || !bytes.Equal(got, want[off:off+dfs.BlockSize])) {
						t.Errorf("%s, %s: read at %d: %v", when, nd.host, off, err)
					}
				}
				reply, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk})
				if err != nil || reply.GetReplica().GetState() != "corrupt" {
					t.Errorf("%s, %s: state %v, %v", when, nd.host, reply, err)
				}
			}
		}
		look("at first")
		look("again")
		for _, nd := range w.nodes {
			w.kill(nd)
		}
		for _, nd := range w.nodes {
			w.boot(nd)
		}
		time.Sleep(10 * time.Second)
		look("after a restart")
		w.retry(50_000, text(2, 100), 9, 2)
		for _, nd := range w.nodes {
			w.mustRead(nd, v, 50_000, text(2, 100))
		}
	})
}

// TestRepair: each of three replicas is repaired from the others while the chunk is written, except
// for a block that is corrupt on all.
func TestRepair(t *testing.T) {
	for _, lost := range []bool{false, true} {
		inBubble(t, 3, nil, func(w *world) {
			v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
			want := make([]byte, 50_000)
			rand.NewChaCha8([32]byte{}).Read(want)
			w.retry(0, want, 9, 1)
			time.Sleep(time.Minute)
			for i, nd := range w.nodes {
				damageAt(t, nd, want[i*10_000:][:64])
				if lost {
					damageAt(t, nd, want[40_000:][:64])
				}
			}
			for i, nd := range w.nodes {
				update := text(i, 5000)
				w.retry(int64(i)*10_000+2000, update, 9, uint64(i)+2) // a part of the bad block among others
				copy(want[i*10_000+2000:], update)
				reply, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Verify: true, Mend: true})
				if state := reply.GetReplica().GetState(); err != nil || (state == "valid") == lost {
					t.Fatalf("%s, lost: %v: %s, %v", nd.host, lost, state, err)
				}
			}
			for _, nd := range w.nodes {
				if !lost {
					w.mustRead(nd, v, 0, want)
				}
				w.mustRead(nd, v, 45_056, want[45_056:])
			}
		})
	}
}

func TestDeleteKeepsNewerReplicas(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 100), 9, 1)
		items := func(v uint64) *dfsv1.DeleteReplicasRequest {
			return &dfsv1.DeleteReplicasRequest{Items: []*dfsv1.DeleteReplicasRequest_Item{{Chunk: testChunk, Version: v}, {Chunk: 0x99, Version: v}}}
		}
		reply, err := w.client(w.nodes[2]).DeleteReplicas(w.ctx, items(v-1))
		if err != nil || !slices.Equal(reply.GetDeleted(), []uint64{0x99}) {
			t.Fatalf("delete below the version: %v, %v", reply, err)
		}
		// Also when the process has forgotten what it was prepared for.
		w.kill(w.nodes[2])
		w.boot(w.nodes[2])
		reply, err = w.client(w.nodes[2]).DeleteReplicas(w.ctx, items(v-1))
		if err != nil || !slices.Equal(reply.GetDeleted(), []uint64{0x99}) {
			t.Fatalf("delete below the version after a restart: %v, %v", reply, err)
		}
		// Fencing ends the use and keeps the bytes.
		fence := items(v)
		fence.FenceOnly = true
		w.master.configure(testChunk, nil, w.nodes[0], w.nodes[1])
		reply, err = w.client(w.nodes[2]).DeleteReplicas(w.ctx, fence)
		if err != nil || len(reply.GetDeleted()) != 2 {
			t.Fatalf("fence: %v, %v", reply, err)
		}
		if _, _, err := w.read(w.nodes[2], v, 0, 100); err == nil {
			t.Fatal("a fenced replica served a read")
		}
		if _, err := w.nodes[2].srv().store().Replica(testChunk); err != nil {
			t.Fatal(err)
		}
		cfg := w.master.configure(testChunk, nil, w.nodes...)
		w.retry(100, text(2, 100), 9, 2) // a read before all replicas have caught up may have to retry
		w.mustRead(w.nodes[2], cfg.GetVersion(), 0, text(1, 100))
	})
}

// Replicas of deleted chunks are kept for a while: they count as free, can be read for a minute,
// and are there when another master needs them.
func TestKeepDeletedReplicas(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 5000), 9, 1)
		last := w.nodes[2]
		used := func() int64 { return last.srv().store().Usage()[0].Used }
		if used() < 5000 {
			t.Fatalf("%d bytes are in use", used())
		}
		req := &dfsv1.DeleteReplicasRequest{
			KeepMs: (90 * time.Second).Milliseconds(),
			Items:  []*dfsv1.DeleteReplicasRequest_Item{{Chunk: testChunk, Version: v}},
		}
		reply, err := w.client(last).DeleteReplicas(w.ctx, req)
		if err != nil || len(reply.GetDeleted()) != 1 || used() != 0 {
			t.Fatalf("%v, %v, %d bytes are in use", reply, err, used())
		}
		w.mustRead(last, v, 0, text(1, 5000))
		if err := last.srv().sendReport(w.ctx, "master:1"); err != nil || !slices.Equal(w.master.garbage, []uint64{testChunk}) {
			t.Fatalf("the report lists %v as garbage: %v", w.master.garbage, err)
		}
		time.Sleep(61 * time.Second)
		w.master.configure(testChunk, nil, w.nodes[0], w.nodes[1]) // as if it did not exist
		if _, _, err := w.read(last, v, 0, 100); err == nil {
			t.Fatal("a deleted chunk is still read after a minute")
		}
		cfg := w.master.configure(testChunk, nil, w.nodes...)
		w.retry(5000, text(2, 100), 9, 2)
		w.mustRead(last, cfg.GetVersion(), 0, text(1, 5000))
		time.Sleep(time.Minute)
		if used() < 5000 {
			t.Fatal("a replica that is needed again was taken for garbage")
		}
		req.Items[0].Version = cfg.GetVersion()
		if _, err := w.client(last).DeleteReplicas(w.ctx, req); err != nil {
			t.Fatal(err)
		}
		time.Sleep(95 * time.Second)
		if n := len(last.srv().store().Chunks()); n != 0 {
			t.Fatalf("%d replicas are left when the time is over", n)
		}
	})
}

func TestReportAndStat(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 100), 9, 1)
		for i, nd := range w.nodes {
			reply, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk})
			if err != nil || reply.GetReplica().GetVersion() != v || reply.GetReplica().GetSeq() != 1 || reply.GetReplica().GetState() != "valid" {
				t.Fatalf("stat: %v, %v", reply, err)
			}
			reply, err = w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Version: v, Exact: true})
			if i == 0 && (err != nil || reply.GetReplica().GetLength() != 100) {
				t.Fatalf("exact stat: %v, %v", reply, err)
			}
			if i > 0 && !errors.Is(err, dfserr.ErrNotPrimary) {
				t.Fatalf("exact stat of a secondary: %v, %v", reply, err)
			}
		}
		if _, err := w.client(w.nodes[1]).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: 0x99}); !errors.Is(err, dfserr.ErrNotExist) {
			t.Fatalf("stat of nothing: %v", err)
		}
		nd := w.nodes[1]
		w.kill(nd)
		w.boot(nd)
		time.Sleep(time.Second)
		w.master.mu.Lock()
		reported := w.master.reported[uint64(nd.srv().ID())]
		w.master.mu.Unlock()
		if !slices.Equal(reported, []uint64{testChunk}) {
			t.Fatalf("reported %x", reported)
		}
	})
}

// TestVerifyOnDemand: the master has one replica read and verified.
func TestVerifyOnDemand(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 50_000), 9, 1)
		verify := func(nd *node, chunk uint64) (string, error) {
			reply, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: chunk, Verify: true})
			return reply.GetReplica().GetState(), err
		}
		for _, nd := range w.nodes {
			if state, err := verify(nd, testChunk); state != "valid" || err != nil {
				t.Fatalf("a sound replica: %s, %v", state, err)
			}
		}
		if _, err := verify(w.nodes[0], 0x99); !errors.Is(err, dfserr.ErrNotExist) {
			t.Fatalf("no replica: %v", err)
		}
		damage(t, w.nodes[2])
		if state, err := verify(w.nodes[2], testChunk); state != "corrupt" || err != nil {
			t.Fatalf("a damaged replica: %s, %v", state, err)
		}
		time.Sleep(time.Second)
		w.master.mu.Lock()
		if !slices.Contains(w.master.corrupt, testChunk) {
			t.Error("the damage was not told")
		}
		w.master.mu.Unlock()
		for range maxVerifies {
			w.nodes[0].srv().verifying <- struct{}{}
		}
		if _, err := verify(w.nodes[0], testChunk); !errors.Is(err, dfserr.ErrBusy) {
			t.Fatalf("one too many: %v", err)
		}
	})
}

// TestProbe: a server reports which others it can reach.
func TestProbe(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		probe := func(from *node, of uint64) (bool, error) {
			reply, err := w.client(from).Probe(w.ctx, &dfsv1.ProbeRequest{Server: of})
			return reply.GetReached(), err
		}
		want := func(what string, from, of int, want bool) {
			t.Helper()
			began := time.Now()
			reached, err := probe(w.nodes[from], uint64(w.nodes[of].srv().ID()))
			if err != nil || reached != want || time.Since(began) > probeTimeout {
				t.Errorf("%s: %v, %v after %v", what, reached, err, time.Since(began))
			}
		}
		want("up", 0, 1, true)
		w.net.Cut(w.nodes[0].host, w.nodes[1].host)
		want("cut off", 0, 1, false)
		want("cut off from somebody else", 2, 1, true)
		w.net.Heal(w.nodes[0].host, w.nodes[1].host)
		time.Sleep(30 * time.Second)
		want("healed", 0, 1, true)
		w.net.CutOneWay(w.nodes[1].host, w.nodes[0].host)
		want("answers are lost", 0, 1, false)
		w.net.Heal(w.nodes[0].host, w.nodes[1].host)
		w.net.Pause(w.nodes[2].host)
		want("stopped", 0, 2, false)
		w.net.Resume(w.nodes[2].host)
		time.Sleep(30 * time.Second)
		w.kill(w.nodes[2])
		want("gone", 0, 2, false)
		w.boot(w.nodes[2])
		want("back", 0, 2, true)
		if _, err := probe(w.nodes[0], 4711); !errors.Is(err, dfserr.ErrUnavailable) {
			t.Errorf("an unknown server: %v", err)
		}
	})
}

func TestScrubFindsDamage(t *testing.T) {
	inBubble(t, 3, func(c *Config) { c.ScrubInterval = time.Minute }, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 50_000), 9, 1)
		damage(t, w.nodes[2])
		time.Sleep(3 * time.Minute)
		w.master.mu.Lock()
		defer w.master.mu.Unlock()
		if !slices.Contains(w.master.corrupt, testChunk) {
			t.Fatal("scrubbing did not find the damage, or did not tell")
		}
	})
}

// TestManyChunksOneStream has one chunk wait for a lease while others on the same stream go on.
func TestManyChunksOneStream(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		for i := range uint64(20) {
			w.master.configure(1000+i, nil, w.nodes...)
		}
		w.master.configure(testChunk, nil, w.nodes...)
		w.master.mu.Lock()
		w.master.fences[testChunk] = time.Now().Add(5 * time.Second)
		w.master.mu.Unlock()
		wr := w.writer(w.nodes[0])
		data := text(1, 100_000)
		var slow, fast []chan *dfsv1.WriteAck
		for i := range 10 {
			slow = append(slow, wr.send(writeHeader(testChunk, 100, int64(i)*100_000, data, 9, uint64(i+1)), data))
		}
		for i := range uint64(20) {
			fast = append(fast, wr.send(writeHeader(1000+i, 100, 0, data, 9, 1), data))
		}
		start := time.Now()
		for _, ch := range fast {
			if _, err := answer(ch); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Fatalf("other chunks waited for %v", took)
		}
		for _, ch := range slow {
			if _, err := answer(ch); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took < 4*time.Second {
			t.Fatalf("the fence was not waited for: %v", took)
		}
		// Frames beyond the queue's limit are refused.
		w.master.configure(testChunk, nil, w.nodes[0], w.nodes[1])
		v := w.master.config(testChunk).GetVersion()
		w.master.mu.Lock()
		w.master.fences[testChunk] = time.Now().Add(5 * time.Second)
		w.master.mu.Unlock()
		big := text(1, dfs.FrameSize)
		busy := 0
		var all []chan *dfsv1.WriteAck
		for i := range 24 {
			all = append(all, wr.send(writeHeader(testChunk, v, 0, big, 9, uint64(i+100)), big))
		}
		for _, ch := range all {
			if _, err := answer(ch); errors.Is(err, dfserr.ErrBusy) {
				busy++
			} else if err != nil {
				t.Fatal(err)
			}
		}
		if busy < 14 || busy > 17 {
			t.Fatalf("%d of 24 MiB refused, want all but 8", busy)
		}
	})
}

// TestDisksOfAnotherServer: if the certificate and the disks belong to different chunkservers, the
// error names the directory and the remedy.
func TestDisksOfAnotherServer(t *testing.T) {
	ca, err := auth.NewCA(testCluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	who, err := ca.Admit(auth.Identity{Cluster: testCluster, Role: auth.Chunkserver, ID: dfs.ServerID(1).String(), Admission: 1}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	for want, id := range map[string]store.Identity{
		"/old: found data of cluster 0000000000000009, but this machine has joined cluster 00000000000000c1. To discard the data, empty the listed directories": {
			Cluster: 9, Server: 1, Disk: 1,
		},
		"/old: found data of chunkserver 0000000000000002": {Cluster: testCluster, Server: 2, Disk: 1},
	} {
		disks := []store.Disk{{Name: "/new", FS: vfstest.NewMem()}, {Name: "/old", FS: vfstest.NewMem()}, {Name: "/own", FS: vfstest.NewMem()}}
		if err := errors.Join(store.Format(disks[1], id), store.Format(disks[2], store.Identity{Cluster: testCluster, Server: 1, Disk: 2})); err != nil {
			t.Fatal(err)
		}
		srv, err := New(Config{Disks: disks, Listen: "cs:7", Masters: []string{"master:1"}, Network: memnet.New().Host("cs"), Identity: who})
		if err != nil {
			t.Fatal(err)
		}
		if err := srv.Start(t.Context()); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%v\nwant %s", err, want)
		}
	}
}

// TestAnotherClustersMaster: a chunkserver that meets the master of another cluster says so, and
// what to do.
func TestAnotherClustersMaster(t *testing.T) {
	admit := func(cluster dfs.ClusterID, role auth.Role, id string) *auth.Holder {
		ca, err := auth.NewCA(cluster, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		h, err := ca.Admit(auth.Identity{Cluster: cluster, Role: role, ID: id, Admission: 1}, time.Now(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	network, master := memnet.New(), admit(2, auth.Master, "m")
	lis, err := network.Host("master").Listen(t.Context(), "master:1")
	if err != nil {
		t.Fatal(err)
	}
	rpcs := rpc.NewServer(rpc.ServerOptions{TLS: master.Server(), Guard: auth.NewGuard(master, false)})
	go func() { _ = rpcs.Serve(lis) }()
	defer rpcs.Stop()
	log, out := io.Pipe()
	srv, err := New(Config{
		Disks: []store.Disk{{Name: "/d", FS: vfstest.NewMem()}}, Listen: "cs:7", Masters: []string{"master:1"}, Network: network.Host("cs"),
		Identity: admit(1, auth.Chunkserver, dfs.ServerID(1).String()), Logger: hclog.New(&hclog.LoggerOptions{Output: out}),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(log).ReadString('\n')
	if err != nil || !strings.Contains(line, "does not belong to cluster 0000000000000001") {
		t.Errorf("%v: %s", err, line)
	}
	go io.Copy(io.Discard, log) //nolint:errcheck // the rest is not needed
	srv.Kill()
}

// TestDiskNotMounted: a chunkserver that has data on one disk, and finds another directory empty,
// warns when no disk is mounted there.
func TestDiskNotMounted(t *testing.T) {
	var log strings.Builder
	cfg := Config{Listen: "cs:7", Masters: []string{"master:1"}, Network: memnet.New().Host("cs"), Logger: hclog.New(&hclog.LoggerOptions{Output: &log})}
	for range 2 {
		dir := t.TempDir()
		disk, err := vfs.OS(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer disk.Close()
		cfg.Disks = append(cfg.Disks, store.Disk{Name: dir, FS: disk, Device: vfs.Device(dir)})
	}
	if err := store.Format(cfg.Disks[0], store.Identity{Cluster: testCluster, Server: 1, Disk: 1}); err != nil {
		t.Fatal(err)
	}
	srv, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	srv.Kill()
	if !strings.Contains(log.String(), "empty data directory is not a mount point") || !strings.Contains(log.String(), "disk="+cfg.Disks[1].Name) {
		t.Errorf("the log says %s", log.String())
	}
}
