package chunkserver

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

// powered gives each host a disk that can lose what was not synced.
type powered map[string]*vfstest.Crashable

func (p powered) tune(cfg *Config) {
	host := cfg.Disks[0].Name
	if p[host] == nil {
		p[host] = vfstest.NewCrashable()
	}
	cfg.Disks[0].FS = p[host]
	cfg.IdleRelease = 5 * time.Second
}

// losePower kills nodes, discards their unsynced data, and restarts them.
func (p powered) losePower(w *world, nodes ...*node) {
	for _, nd := range nodes {
		w.kill(nd)
		p[nd.host] = p[nd.host].CrashKeepNothing()
	}
	for _, nd := range nodes {
		w.boot(nd)
	}
	time.Sleep(testInterval + time.Second)
}

// halfLost creates a chunk whose last acknowledged mutation survives only on the last node.
func halfLost(w *world, p powered) (v uint64, want []byte) {
	w.master.configure(testChunk, nil, w.nodes...)
	wr := w.writer(w.nodes[0])
	for i := range 2 {
		if _, err := wr.put(0, text(i, 5000), 1, uint64(i+1)); err != nil {
			w.t.Fatal(err)
		}
	}
	time.Sleep(20 * time.Second)
	v = w.master.configure(testChunk, nil, w.nodes...).GetVersion() // as after a truncation, or when writers have gone
	if _, err := wr.put(0, text(1, 5000), 1, 2); err != nil {       // a retry, which adds no mutation
		w.t.Fatal(err)
	}
	time.Sleep(20 * time.Second) // the lease is released, after a sync
	want = text(9, 5000)
	if _, err := wr.put(0, want, 1, 3); err != nil {
		w.t.Fatal(err)
	}
	p.losePower(w, w.nodes[0], w.nodes[1])
	return v, want
}

// A replica that matches its primary's log has not caught up while a third may have more. Two
// machines have lost power, and the third is slow to answer.
func TestReadWhileLongestLogIsSought(t *testing.T) {
	p := powered{}
	inBubble(t, 3, p.tune, func(w *world) {
		v, want := halfLost(w, p)
		w.net.SetDelay(w.nodes[0].host, w.nodes[2].host, 300*time.Millisecond)
		first := make(chan error, 1)
		go func() {
			_, _, err := w.read(w.nodes[0], v, 0, int64(len(want)))
			first <- err
		}()
		time.Sleep(100 * time.Millisecond) // virtual: the second is prepared, the third not yet
		got, _, err := w.read(w.nodes[1], v, 0, int64(len(want)))
		if err == nil && !bytes.Equal(got, want) {
			t.Error("the second replica answers without what was acknowledged")
		}
		<-first
		w.mustRead(w.nodes[1], v, 0, want)
	})
}

// The same with an interrupted activation. The second replica must not act as if it had caught up,
// nor remember that after its state is evicted.
func TestReadAfterBrokenActivation(t *testing.T) {
	for _, forgotten := range []bool{false, true} {
		t.Run(fmt.Sprint("forgotten ", forgotten), func(t *testing.T) {
			p := powered{}
			inBubble(t, 3, p.tune, func(w *world) {
				v, want := halfLost(w, p)
				w.net.SetDelay(w.nodes[0].host, w.nodes[2].host, 300*time.Millisecond)
				go func() { _, _, _ = w.read(w.nodes[0], v, 0, int64(len(want))) }()
				time.Sleep(100 * time.Millisecond) // virtual: the second is prepared, the third not yet
				w.kill(w.nodes[0])
				time.Sleep(10 * time.Second)
				if forgotten {
					w.nodes[1].srv().chunks.evict(time.Now().Add(2 * time.Hour))
				}
				w.mustRead(w.nodes[1], v, 0, want)
			})
		})
	}
}

// As TestReadWhileLongestLogIsSought, of a chunk that is new: two machines have lost all of it.
func TestReadOfNewChunkAfterPowerLoss(t *testing.T) {
	p := powered{}
	inBubble(t, 3, p.tune, func(w *world) {
		v, want := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), text(1, 5000)
		if _, err := w.writer(w.nodes[0]).put(0, want, 1, 1); err != nil {
			t.Fatal(err)
		}
		p.losePower(w, w.nodes[0], w.nodes[1])
		w.net.SetDelay(w.nodes[0].host, w.nodes[2].host, 300*time.Millisecond)
		first := make(chan struct{})
		go func() {
			defer close(first)
			_, _, _ = w.read(w.nodes[0], v, 0, int64(len(want)))
		}()
		time.Sleep(100 * time.Millisecond) // virtual: the second is prepared, the third not yet
		got, _, err := w.read(w.nodes[1], v, 0, int64(len(want)))
		if err == nil && !bytes.Equal(got, want) {
			t.Errorf("%d bytes are read of %d that were acknowledged", len(got), len(want))
		}
		<-first
	})
}

// A replica is fenced, because its chunk was truncated away, while its repair asks the primary for
// the commit point.
func TestFencedWhileRepaired(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		if _, err := w.writer(w.nodes[0]).put(0, text(1, 5000), 1, 1); err != nil {
			t.Fatal(err)
		}
		nd := w.nodes[1]
		w.mustRead(nd, v, 0, text(1, 5000))
		if _, err := w.writer(w.nodes[0]).put(0, text(2, 5000), 1, 2); err != nil {
			t.Fatal(err)
		}
		damageAt(t, nd, text(2, 5000)[100:200])
		w.net.SetDelay(nd.host, w.nodes[0].host, 300*time.Millisecond)
		c, err := nd.srv().chunks.acquire(testChunk)
		if err != nil {
			t.Fatal(err)
		}
		defer nd.srv().chunks.release(c)
		time.AfterFunc(100*time.Millisecond, func() { _ = nd.srv().fenceReplica(w.ctx, testChunk, dfs.Version(v)) })
		defer func() {
			if r := recover(); r != nil {
				t.Errorf("the chunkserver would end: %v\n%s", r, debug.Stack())
			}
		}()
		if err := c.repair(w.ctx); err == nil {
			t.Error("a replica that was put out of its chunk was mended")
		}
	})
}

// A power failure brings back the footer that an acknowledged write had removed. The log then has
// the current version and looks cleanly closed, but its server must not answer from it.
func TestReadAfterFooterReturns(t *testing.T) {
	for victim := range 3 {
		t.Run(fmt.Sprint("replica ", victim), func(t *testing.T) {
			p := powered{}
			inBubble(t, 3, p.tune, func(w *world) {
				v, nd := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), w.nodes[victim]
				wr := w.writer(w.nodes[0])
				if _, err := wr.put(0, text(1, 5000), 1, 1); err != nil {
					t.Fatal(err)
				}
				time.Sleep(8 * idleInterval) // the logs get their footers
				if err := p[nd.host].SyncAll(); err != nil {
					t.Fatal(err)
				}
				if _, err := wr.put(0, text(2, 5000), 1, 2); err != nil {
					t.Fatal(err)
				}
				p.losePower(w, nd)
				w.mustRead(nd, v, 0, text(2, 5000))
			})
		})
	}
}

// tearTail kills a node, and appends a part of a record to its log.
func (p powered) tearTail(w *world, nd *node) {
	time.Sleep(8 * idleInterval) // the logs get their footers
	w.kill(nd)
	f, err := p[nd.host].OpenFile(fmt.Sprintf("chunks/%02x/%016x", testChunk&0xff, testChunk), os.O_RDWR, 0)
	if err != nil {
		w.t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("torn"), 10_000)
	if err := errors.Join(err, f.Close()); err != nil {
		w.t.Fatal(err)
	}
}

// The first start cuts the tail off, so only the mark tells the second one.
func TestTornMarkOutlastsARestart(t *testing.T) {
	p := powered{}
	inBubble(t, 3, p.tune, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		nd := w.nodes[2]
		w.retry(0, text(1, 5000), 1, 1)
		p.tearTail(w, nd)
		for start := range 2 {
			w.boot(nd)
			state, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk})
			if err != nil || !state.GetReplica().GetTorn() {
				t.Errorf("after start %d the replica is %v, %v", start, state, err)
			}
			w.kill(nd)
		}
	})
}

// A torn tail need not have had a mutation. An activation must clear the mark all the same, or the
// leader would never accept that replica as the last one.
func TestActivationClearsTornMark(t *testing.T) {
	p := powered{}
	inBubble(t, 3, p.tune, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		nd, want := w.nodes[2], text(1, 5000)
		w.retry(0, want, 1, 1)
		p.tearTail(w, nd)
		w.boot(nd)
		time.Sleep(testInterval + time.Second)
		w.mustRead(w.nodes[0], w.master.configure(testChunk, nil, w.nodes...).GetVersion(), 0, want)
		if rep, err := nd.srv().store().Replica(testChunk); err != nil || rep.Torn() {
			t.Errorf("the replica still counts as torn, or is missing: %v", err)
		}
	})
}

// No fsync of a program covers an empty log, but the leader may come to expect it. A hole of a
// synced file or of a snapshot must not become a lost chunk then.
func TestEmptyChunkSurvivesPowerLoss(t *testing.T) {
	activate := func(w *world, cfg *dfsv1.ChunkConfig) error {
		_, err := w.client(w.nodes[0]).Activate(w.ctx, &dfsv1.ActivateRequest{Config: cfg})
		return err
	}
	for name, call := range map[string]func(*world, *dfsv1.ChunkConfig) error{
		"an activation": activate,
		"an activation during which the leader accepts the loss of all logs": func(w *world, cfg *dfsv1.ChunkConfig) error {
			before := proto.CloneOf(cfg)
			before.Born = true
			return activate(w, before)
		},
		"a question for its length": func(w *world, cfg *dfsv1.ChunkConfig) error {
			_, err := w.client(w.nodes[0]).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Version: cfg.GetVersion(), Exact: true})
			return err
		},
		"the first write, after a snapshot of the empty chunk": func(w *world, _ *dfsv1.ChunkConfig) error {
			cfg := w.master.configure(testChunk, func(c *dfsv1.ChunkConfig) { c.Pins = []uint64{c.GetVersion() - 1} }, w.nodes...)
			_, err := answer(w.writer(w.nodes[0]).send(writeHeader(testChunk, cfg.GetVersion(), 0, text(1, 100), 1, 1), text(1, 100)))
			return err
		},
		"a round of syncs": func(w *world, cfg *dfsv1.ChunkConfig) error {
			wanted := []*dfsv1.SyncedChunk{{Chunk: testChunk, Version: cfg.GetVersion()}}
			_, err := w.client(w.nodes[0]).SyncChunks(w.ctx, &dfsv1.SyncChunksRequest{Chunks: wanted})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := powered{}
			inBubble(t, 3, p.tune, func(w *world) {
				if err := call(w, w.master.configure(testChunk, nil, w.nodes...)); err != nil {
					w.t.Fatal(err)
				}
				p.losePower(w, w.nodes...)
				for _, nd := range w.nodes {
					if _, err := nd.srv().store().Replica(testChunk); err != nil {
						w.t.Errorf("%s: %v", nd.host, err)
					}
				}
			})
		})
	}
}

// Without syncfs, a restarted server told the leader that it had no unsynced data, and synced none.
func TestRestartSyncsWithoutSyncfs(t *testing.T) {
	p := powered{}
	withoutSyncfs := func(cfg *Config) {
		p.tune(cfg)
		disk := vfstest.NewInject(cfg.Disks[0].FS)
		disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpSyncAll {
				return &vfstest.Fault{Err: errors.ErrUnsupported}
			}
			return nil
		})
		cfg.Disks[0].FS = disk
	}
	inBubble(t, 1, withoutSyncfs, func(w *world) {
		v, nd, want := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), w.nodes[0], text(1, 5000)
		w.retry(0, want, 1, 1)
		w.kill(nd)
		w.boot(nd)
		if synctest.Wait(); !nd.srv().disksSynced.Load() {
			t.Fatal("the server is still syncing")
		}
		p.losePower(w, nd)
		w.mustRead(nd, v, 0, want)
	})
}

// A client may hear of a power failure only from the reply that shows what is left of its writes.
func TestRepliesNameThePowerFailure(t *testing.T) {
	const failedAt = 77
	inBubble(t, 1, nil, func(w *world) {
		v, nd := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), w.nodes[0]
		w.master.mu.Lock()
		w.master.powerFailedAt = failedAt
		w.master.mu.Unlock()
		time.Sleep(2 * testInterval)
		ack, c := w.retry(0, text(1, 5000), 1, 1), w.client(nd)
		_, header, readErr := w.read(nd, v, 0, 5000)
		plan, planErr := c.ReadPlan(w.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Version: v, Length: 5000, WithoutLog: true})
		digest, digestErr := c.Digest(w.ctx, &dfsv1.DigestRequest{Chunk: testChunk, Version: v, Length: 5000})
		synced, syncErr := c.Sync(w.ctx, &dfsv1.SyncRequest{Chunk: testChunk, Version: v})
		if err := errors.Join(readErr, planErr, digestErr, syncErr); err != nil {
			w.t.Fatal(err)
		}
		for call, reply := range map[string]interface{ GetPowerFailedAt() uint64 }{
			"Write": ack, "Read": header, "ReadPlan": plan, "Digest": digest, "Sync": synced,
		} {
			if got := reply.GetPowerFailedAt(); got != failedAt {
				w.t.Errorf("the reply to %s names the power failure %d, want %d", call, got, failedAt)
			}
		}
	})
}
