package chunkserver

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// pause begins a snapshot of the test chunk: the master grants no writable lease from now on.
func (w *world) pause() {
	w.master.mu.Lock()
	defer w.master.mu.Unlock()
	w.master.paused = true
}

// hold makes the primary's lease read-only.
func (w *world) hold() {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, time.Second)
	defer cancel()
	req := &dfsv1.ChunkStatRequest{Chunk: testChunk, Version: w.master.config(testChunk).GetVersion(), Exact: true, HoldWrites: true}
	if _, err := w.client(w.nodes[0]).Stat(ctx, req); err != nil {
		w.t.Fatal(err)
	}
}

// commitSnapshot ends the pause and returns the snapshot's index.
func (w *world) commitSnapshot() uint64 {
	m := w.master
	m.mu.Lock()
	defer m.mu.Unlock()
	m.version++
	m.paused, m.heldBy = false, m.version
	return m.version
}

func (w *world) snapshot() uint64 {
	w.t.Helper()
	w.pause()
	w.hold()
	return w.commitSnapshot()
}

// readAsOf reads the test chunk, which must fit into one frame.
func (w *world) readAsOf(nd *node, asOf uint64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	req := &dfsv1.ReadRequest{Chunk: testChunk, Version: w.master.config(testChunk).GetVersion(), Length: dfs.FrameSize, AsOf: asOf}
	stream, err := w.client(nd).Read(ctx, req)
	if err != nil {
		return nil, err
	}
	f := rpc.Frame{Header: new(dfsv1.ReadHeader)}
	if err := stream.RecvMsg(&f); err != nil {
		return nil, err
	}
	defer f.Free()
	return slices.Clone(f.Bytes()), nil
}

// mustReadAsOf checks the bytes, the plan and the length of a snapshot on the nodes, the first of
// which must be the primary.
func (w *world) mustReadAsOf(asOf uint64, want []byte, nodes ...*node) {
	w.t.Helper()
	for i, nd := range nodes {
		if got, err := w.readAsOf(nd, asOf); err != nil || !bytes.Equal(got, want) {
			w.t.Fatalf("%s as of %d: %d bytes, %v; want %d other bytes", nd.host, asOf, len(got), err, len(want))
		}
		plan, err := w.client(nd).ReadPlan(w.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Length: dfs.FrameSize, WithoutLog: true, AsOf: asOf})
		if err != nil || plan.GetLength() != int64(len(want)) || plan.GetChunkLength() != int64(len(want)) {
			w.t.Fatalf("%s as of %d: plan %v, %v", nd.host, asOf, plan, err)
		}
		stat, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Exact: i == 0, AsOf: asOf})
		if err != nil || stat.GetReplica().GetLength() != int64(len(want)) {
			w.t.Fatalf("%s as of %d: state %v, %v", nd.host, asOf, stat, err)
		}
	}
}

// TestOnlyTheFirstWriteAfterASnapshotAsks also checks that reads cost no version and no disk write.
func TestOnlyTheFirstWriteAfterASnapshotAsks(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		old := text(1, 5000)
		w.retry(0, old, 9, 1)
		first := w.snapshot()
		time.Sleep(2 * time.Minute) // the primary releases its lease, and the logs get their footers
		_, before := w.nodes[1].onDisk(t)
		second := w.snapshot()
		w.mustReadAsOf(first, old, w.nodes...)
		if _, after := w.nodes[1].onDisk(t); after.DiskBytes != before.DiskBytes || w.master.config(testChunk).GetVersion() != v {
			t.Errorf("an unchanged replica went from %+v to %+v", before, after)
		}
		for i := range 3 {
			w.retry(int64(i)*3000, text(2, 3000), 9, uint64(i)+2)
		}
		if w.master.forWrite != 1 {
			t.Errorf("%d requests for a writable lease", w.master.forWrite)
		}
		w.mustReadAsOf(first, old, w.nodes...)
		w.mustReadAsOf(second, old, w.nodes...)
		w.mustRead(w.nodes[2], v, 0, bytes.Repeat(text(2, 3000), 3))
	})
}

// TestHoldWrites: what the primary had ordered survives a power failure, and a write during the
// pause is not in the snapshot.
func TestHoldWrites(t *testing.T) {
	p := powered{}
	inBubble(t, 3, p.tune, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 5000), 9, 1)
		w.net.SetDelay(w.nodes[0].host, w.nodes[2].host, 50*time.Millisecond)
		wr, inFlight := w.writer(w.nodes[0]), text(2, 6000)
		wr.send(writeHeader(testChunk, v, 0, inFlight, 9, 2), inFlight)
		time.Sleep(time.Millisecond)
		w.pause()
		w.hold()
		waiting := wr.send(writeHeader(testChunk, v, 0, text(3, 7000), 9, 3), text(3, 7000))
		time.Sleep(100 * time.Millisecond)
		w.mustRead(w.nodes[0], v, 0, inFlight) // reads continue
		s := w.commitSnapshot()
		if _, err := answer(waiting); !errors.Is(err, dfserr.ErrStaleVersion) {
			t.Errorf("a write during the pause: %v", err)
		}
		p.losePower(w, w.nodes...)
		w.retry(0, text(3, 7000), 9, 3)
		w.mustReadAsOf(s, inFlight, w.nodes...)
	})
}

// TestHoldOvertakesAGrant: a writable lease that is still on its way does not end the hold.
func TestHoldOvertakesAGrant(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.net.SetDelay("master", w.nodes[0].host, 100*time.Millisecond)
		w.writer(w.nodes[0]).send(writeHeader(testChunk, v, 0, text(1, 100), 9, 1), text(1, 100))
		for w.master.mu.Lock(); w.master.grants == 0; w.master.mu.Lock() {
			w.master.mu.Unlock()
			time.Sleep(10 * time.Millisecond)
		}
		w.master.mu.Unlock()
		s := w.snapshot()
		w.retry(0, text(1, 100), 9, 1)
		w.mustReadAsOf(s, nil, w.nodes...)
	})
}

// TestHoldWhileAWriteWaits: a request that the master delays does not keep the primary from
// activating the version that the hold names.
func TestHoldWhileAWriteWaits(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 100), 9, 1)
		w.snapshot()
		w.pause()
		w.writer(w.nodes[0]).send(writeHeader(testChunk, v, 0, text(2, 100), 9, 2), text(2, 100))
		time.Sleep(10 * time.Millisecond)
		w.master.configure(testChunk, nil, w.nodes...)
		w.hold()
		s := w.commitSnapshot()
		w.retry(0, text(2, 100), 9, 2)
		w.mustReadAsOf(s, text(1, 100), w.nodes...)
	})
}

// TestSnapshotSurvivesRepair replaces one replica between a snapshot and the next write, another
// after it, and mends a block that only the snapshot needs.
func TestSnapshotSurvivesRepair(t *testing.T) {
	inBubble(t, 4, nil, func(w *world) {
		n := w.nodes
		w.master.configure(testChunk, nil, n[0], n[1])
		old := bytes.Repeat([]byte("old."), 2000)
		w.retry(0, old, 9, 1)
		s := w.snapshot()
		w.master.configure(testChunk, nil, n[0], n[2])
		w.retry(0, text(2, 9000), 9, 2)
		order := &dfsv1.CopyReplicaRequest{Config: w.master.config(testChunk), Source: uint64(n[2].srv().ID())}
		if _, err := w.client(n[3]).CopyReplica(w.ctx, order); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if _, got := n[3].onDisk(t); len(got.Pins) != 1 {
			t.Errorf("the copy has the pins %v", got.Pins)
		}
		w.master.configure(testChunk, nil, n[0], n[2], n[3])
		w.mustReadAsOf(s, old, n[0], n[2], n[3])
		damageAt(t, n[3], old[:64])
		if _, err := w.readAsOf(n[3], s); !errors.Is(err, dfserr.ErrCorrupt) {
			t.Errorf("read of a damaged block: %v", err)
		}
		reply, err := w.client(n[3]).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Verify: true, Mend: true})
		if got := reply.GetReplica(); err != nil || got.GetState() != "valid" || !slices.Equal(got.GetPins(), []uint64{s}) {
			t.Fatalf("after the repair: %v, %v", got, err)
		}
		w.mustReadAsOf(s, old, n[0], n[3])
	})
}

// TestSnapshotOfPendingOrders takes snapshots of a chunk whose seed, and then whose truncation, no
// replica has yet.
func TestSnapshotOfPendingOrders(t *testing.T) {
	inBubble(t, 2, nil, func(w *world) {
		seed := text(1, 3000)
		w.master.configure(testChunk, func(c *dfsv1.ChunkConfig) { c.Seed = seed }, w.nodes...)
		first := w.commitSnapshot()
		w.master.configure(testChunk, func(c *dfsv1.ChunkConfig) {
			c.Pins, c.CutLength, c.CutVersion = []uint64{first}, 1000, c.GetVersion()
		}, w.nodes...)
		second := w.commitSnapshot()
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(2, 2000), 9, 1)
		w.mustReadAsOf(first, seed, w.nodes...)
		w.mustReadAsOf(second, seed[:1000], w.nodes...)
	})
}

// TestMutationThatOnlyThePrimaryHas: the primary died before it could forward a mutation, and the
// leader that takes the snapshot does not know of its lease. Whether or not the primary is back for
// the first read, all later reads agree with that one.
func TestMutationThatOnlyThePrimaryHas(t *testing.T) {
	for _, back := range []bool{true, false} {
		inBubble(t, 3, nil, func(w *world) {
			v, primary := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), w.nodes[0]
			w.retry(0, text(1, 100), 9, 1)
			time.Sleep(time.Second) // the secondaries learn that the write is committed
			rep, err := primary.srv().store().Replica(testChunk)
			if err == nil {
				err = rep.Append(mutation(dfs.Version(v), 2, 0, text(2, 100), 9, 2))
			}
			if err != nil {
				t.Fatal(err)
			}
			w.kill(primary)
			want, members := text(1, 100), w.nodes[1:]
			if back {
				w.boot(primary)
				time.Sleep(testInterval + time.Second)
				want, members = text(2, 100), w.nodes
			}
			s := w.commitSnapshot()
			if got, err := w.readAsOf(w.nodes[2], s); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("the primary is back: %v; the first read returns %.8x, %v", back, got, err)
			}
			if !back {
				w.boot(primary)
			}
			w.mustReadAsOf(s, want, members...)
		})
	}
}

// TestOwnerlessChunk: only snapshots can use a chunk until a file adopts it.
func TestOwnerlessChunk(t *testing.T) {
	inBubble(t, 2, nil, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		old := text(1, 5000)
		w.retry(0, old, 9, 1)
		s := w.snapshot()
		w.master.configure(testChunk, func(c *dfsv1.ChunkConfig) { c.Pins, c.Ownerless = []uint64{s}, true }, w.nodes...)
		w.mustReadAsOf(s, old, w.nodes...)
		_, writeErr := w.writer(w.nodes[0]).put(0, text(2, 100), 9, 2)
		_, readErr := w.readAsOf(w.nodes[1], 0)
		_, statErr := w.client(w.nodes[0]).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Exact: true})
		for _, err := range []error{writeErr, readErr, statErr} {
			if !errors.Is(err, dfserr.ErrNotExist) {
				t.Errorf("use of an ownerless chunk: %v", err)
			}
		}
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(2, 5000), 9, 2)
		w.mustReadAsOf(0, text(2, 5000), w.nodes...)
		w.mustReadAsOf(s, old, w.nodes...)
	})
}
