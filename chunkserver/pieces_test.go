package chunkserver

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/mem"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	testPiece  = 64 * dfs.KiB
	testRecord = 8 * testPiece
)

// sendPieces sends data as pieces, and lets the servers process them.
func (wr *writer) sendPieces(data []byte) {
	for piece := range slices.Chunk(data, testPiece) {
		_ = wr.stream.SendMsg(&rpc.Frame{Data: mem.BufferSlice{mem.SliceBuffer(piece)}})
	}
	time.Sleep(10 * time.Millisecond)
}

// beginAppend announces an append of data in pieces, and sends the first half.
func (wr *writer) beginAppend(data []byte, writer uint64) chan *dfsv1.WriteAck {
	h := appendHeader(testChunk, wr.w.master.config(testChunk).GetVersion(), data, writer, 1)
	h.InPieces = true
	ch := wr.send(h, nil)
	wr.sendPieces(data[:len(data)/2])
	return ch
}

// mustAppend appends data in a whole frame, at the current primary, and retries as a client does.
func (w *world) mustAppend(data []byte, writer uint64) {
	w.t.Helper()
	var err error
	for range 5 {
		cfg := w.master.config(testChunk)
		i := slices.IndexFunc(w.nodes, func(nd *node) bool { return uint64(nd.srv().ID()) == cfg.GetReplicas()[0].GetServer() })
		if _, err = answer(w.writer(w.nodes[i]).send(appendHeader(testChunk, cfg.GetVersion(), data, writer, 1), data)); err == nil {
			return
		}
		time.Sleep(time.Second)
	}
	w.t.Fatal(err)
}

// activeChain configures the test chunk on all nodes, and opens its chain with a first record.
func (w *world) activeChain() (first []byte) {
	w.master.configure(testChunk, func(c *dfsv1.ChunkConfig) { c.ChunkSize = dfs.DefaultChunkSize }, w.nodes...)
	first = text(0, 100_001)
	w.mustAppend(first, 1000)
	return first
}

func (nd *node) memoryUsed(class int) int64 {
	m := nd.srv().memory
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pools[class].used
}

// wantNoFrames checks that the nodes hold no memory for frames and have no open relay.
func (w *world) wantNoFrames(nodes ...*node) {
	w.t.Helper()
	time.Sleep(time.Second)
	for _, nd := range nodes {
		for class := range staging + 1 {
			if used := nd.memoryUsed(class); used != 0 {
				w.t.Errorf("%s: %d bytes of class %d remain", nd.host, used, class)
			}
		}
		for _, d := range nd.srv().downs.all() {
			d.mu.Lock()
			if len(d.relays) > 0 {
				w.t.Errorf("%s: %d relays remain", nd.host, len(d.relays))
			}
			d.mu.Unlock()
		}
	}
}

func (w *world) received(nd *node) int64 {
	_, n := w.net.Carried(nd.host)
	return n
}

// TestPiecesTravelAhead: each server gets the data once. It gets the first half before the client
// has sent the second, unless it or a predecessor is distant or takes only whole frames.
func TestPiecesTravelAhead(t *testing.T) {
	for name, tc := range map[string]struct {
		servers, ahead int
		old, distant   string
	}{
		"one replica":     {servers: 1, ahead: 1},
		"two replicas":    {servers: 2, ahead: 2},
		"four replicas":   {servers: 4, ahead: 4},
		"old second":      {servers: 3, ahead: 1, old: "cs2"},
		"old third":       {servers: 3, ahead: 2, old: "cs3"},
		"distant replica": {servers: 3, ahead: 2, distant: "cs3"},
	} {
		t.Run(name, func(t *testing.T) {
			tune := func(c *Config) {
				if c.Disks[0].Name == tc.old {
					c.PieceSize = -1
				}
			}
			inBubble(t, tc.servers, tune, func(w *world) {
				w.net.SetDelay(tc.distant, "cs2", rpc.LongRoundTrip)
				first, data, wr := w.activeChain(), text(1, testRecord), w.writer(w.nodes[0])
				var before []int64
				for _, nd := range w.nodes {
					before = append(before, w.received(nd))
				}
				ch := wr.beginAppend(data, 1)
				for i, nd := range w.nodes {
					if got := w.received(nd) - before[i]; (got >= testRecord/2) != (i < tc.ahead) {
						t.Errorf("%s has received %d bytes of the first half", nd.host, got)
					}
				}
				wr.sendPieces(data[testRecord/2:])
				if ack, err := answer(ch); err != nil || ack.GetOffset() != int64(len(first)) {
					t.Fatalf("%v, %v", ack, err)
				}
				for i, nd := range w.nodes {
					if got := w.received(nd) - before[i]; got > testRecord+testPiece/4 {
						t.Errorf("%s has received %d bytes for %d", nd.host, got, testRecord)
					}
				}
				if !bytes.Equal(w.sameEverywhere(w.nodes...), slices.Concat(first, data)) {
					t.Error("the chunk has other bytes than were appended")
				}
				w.wantNoFrames(w.nodes...)
			})
		})
	}
}

// TestFaultBetweenPieces: whatever happens in the middle of a record, another client appends at
// once. The record and its retry are stored exactly once, and no memory stays in use.
func TestFaultBetweenPieces(t *testing.T) {
	restart := func(i int) func(*world, *writer) {
		return func(w *world, _ *writer) {
			w.kill(w.nodes[i])
			w.boot(w.nodes[i])
			time.Sleep(2 * testInterval)
		}
	}
	for name, fault := range map[string]func(w *world, wr *writer){
		"none":             func(*world, *writer) {},
		"client dies":      func(w *world, wr *writer) { wr.cancel(); w.wantNoFrames(w.nodes...) },
		"client closes":    func(w *world, wr *writer) { _ = wr.stream.CloseSend(); w.wantNoFrames(w.nodes...) },
		"client stalls":    func(w *world, _ *writer) { time.Sleep(time.Minute); w.wantNoFrames(w.nodes[1:]...) },
		"retry overtakes":  func(w *world, _ *writer) { w.mustAppend(text(1, testRecord), 1) },
		"new version":      func(w *world, _ *writer) { w.master.configure(testChunk, nil, w.nodes...) },
		"new chain":        func(w *world, _ *writer) { w.master.configure(testChunk, nil, w.nodes[0], w.nodes[2], w.nodes[1]) },
		"new primary":      func(w *world, _ *writer) { w.master.configure(testChunk, nil, w.nodes[1], w.nodes[2], w.nodes[0]) },
		"primary restarts": restart(0),
		"second restarts":  restart(1),
		"third restarts":   restart(2),
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, nil, func(w *world) {
				first, data, other, wr := w.activeChain(), text(1, testRecord), text(2, 70_000), w.writer(w.nodes[0])
				ch := wr.beginAppend(data, 1)
				if w.nodes[2].memoryUsed(staging) == 0 {
					t.Fatal("the last replica has staged nothing")
				}
				fault(w, wr)
				began := time.Now()
				w.mustAppend(other, 2)
				if took := time.Since(began); took > time.Second {
					t.Errorf("another client waited for %v", took)
				}
				wr.sendPieces(data[testRecord/2:])
				_, err := answer(ch)
				if err != nil && (name == "none" || name == "client stalls" || name == "retry overtakes") {
					t.Error(err)
				}
				w.mustAppend(data, 1)
				want := slices.Concat(first, other, data)
				if name == "retry overtakes" {
					want = slices.Concat(first, data, other)
				}
				if got := w.sameEverywhere(w.nodes...); !bytes.Equal(got, want) {
					t.Errorf("the chunk has %d bytes, which are not the %d that were appended", len(got), len(want))
				}
				w.wantNoFrames(w.nodes...)
			})
		})
	}
}

// TestPiecesBeyondStagingMemory: more clients are in the middle of a record than the secondaries
// have memory for. All records arrive, and no replica is reported.
func TestPiecesBeyondStagingMemory(t *testing.T) {
	const limit, clients = 16 * dfs.MiB, 8
	inBubble(t, 3, func(c *Config) { c.FrameMemory = limit }, func(w *world) {
		want := w.activeChain()
		var writers []*writer
		var answers []chan *dfsv1.WriteAck
		for i := range clients {
			writers = append(writers, w.writer(w.nodes[0]))
			answers = append(answers, writers[i].beginAppend(text(i, testRecord), uint64(1+i)))
		}
		if used := w.nodes[1].memoryUsed(staging); used == 0 || used > limit/8 {
			t.Errorf("%d bytes are staged, want some and at most %d", used, limit/8)
		}
		for i, wr := range slices.Backward(writers) {
			wr.sendPieces(text(i, testRecord)[testRecord/2:])
			if _, err := answer(answers[i]); err != nil {
				t.Fatal(err)
			}
			want = append(want, text(i, testRecord)...)
		}
		if !bytes.Equal(w.sameEverywhere(w.nodes...), want) {
			t.Error("the chunk has other bytes than were appended")
		}
		w.wantNoFrames(w.nodes...)
		w.master.mu.Lock()
		defer w.master.mu.Unlock()
		if f := w.master.failures; len(f) > 0 {
			t.Errorf("reports: %v", f)
		}
	})
}

// TestPiecesToFrozenReplica: a secondary that freezes between pieces is removed, as usual.
func TestPiecesToFrozenReplica(t *testing.T) {
	for _, frozen := range []int{1, 2} {
		t.Run(fmt.Sprint(frozen), func(t *testing.T) {
			inBubble(t, 3, nil, func(w *world) {
				first, data, wr := w.activeChain(), text(1, testRecord), w.writer(w.nodes[0])
				ch, began := wr.beginAppend(data, 1), time.Now()
				w.net.Pause(w.nodes[frozen].host)
				wr.sendPieces(data[testRecord/2:])
				_, _ = answer(ch)
				w.mustAppend(data, 1)
				if took := time.Since(began); took > dfs.WriterStall+testLease {
					t.Errorf("the append took %v", took)
				}
				if !bytes.Equal(w.sameEverywhere(w.nodes[0], w.nodes[3-frozen]), slices.Concat(first, data)) {
					t.Error("the chunk has other bytes than were appended")
				}
				w.net.Resume(w.nodes[frozen].host)
				w.wantNoFrames(w.nodes...)
			})
		})
	}
}

// TestBadPieces: damaged or malformed pieces change no replica, and leave nothing behind.
func TestBadPieces(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		first, data := w.activeChain(), text(1, testRecord)
		damaged := slices.Clone(data)
		damaged[3*testPiece]++
		for name, tc := range map[string]struct {
			length int64
			send   func(wr *writer)
			want   error
		}{
			"damaged":         {testRecord, func(wr *writer) { wr.sendPieces(damaged) }, dfserr.ErrCorrupt},
			"too many bytes":  {testRecord - 1, func(wr *writer) { wr.sendPieces(data) }, dfserr.ErrInvalid},
			"beyond a frame":  {dfs.FrameSize + 1, func(*writer) {}, dfserr.ErrInvalid},
			"negative length": {-1, func(*writer) {}, dfserr.ErrInvalid},
			"empty piece":     {testRecord, func(wr *writer) { _ = wr.stream.SendMsg(&rpc.Frame{}) }, dfserr.ErrInvalid},
			"tiny pieces": {testRecord, func(wr *writer) {
				for i := range 1000 {
					wr.sendPieces(data[i : i+1])
				}
				wr.sendPieces(data[1000:])
			}, dfserr.ErrInvalid},
		} {
			wr, h := w.writer(w.nodes[0]), appendHeader(testChunk, 100, data, 1, 1)
			h.InPieces, h.Length = true, tc.length
			ch := wr.send(h, nil)
			tc.send(wr)
			ack, err := answer(ch)
			if ack == nil {
				err = wr.err
			}
			if !errors.Is(err, tc.want) {
				t.Errorf("%s: %v, want %v", name, err, tc.want)
			}
			w.wantNoFrames(w.nodes...)
		}
		if !bytes.Equal(w.sameEverywhere(w.nodes...), first) {
			t.Error("the chunk has changed")
		}
	})
}

// TestBadRelay: a secondary refuses a relay of another activation. It ends a stream that breaks the
// protocol, and stores nothing.
func TestBadRelay(t *testing.T) {
	inBubble(t, 2, nil, func(w *world) {
		first, second := w.activeChain(), w.nodes[1]
		c := second.srv().chunks.find(testChunk)
		c.mu.Lock()
		activation := c.activation
		c.mu.Unlock()
		data := text(1, 100)
		begin := func(activation uint64) *dfsv1.ForwardFrame {
			return &dfsv1.ForwardFrame{Header: &dfsv1.ForwardHeader{
				Relay: 1, RelayStep: dfsv1.RelayStep_RELAY_BEGIN, Chunk: testChunk, Version: 100, Activation: activation, Length: 100,
			}}
		}
		piece := func(n int) *dfsv1.ForwardFrame {
			return &dfsv1.ForwardFrame{Header: &dfsv1.ForwardHeader{Relay: 1, RelayStep: dfsv1.RelayStep_RELAY_PIECE}, Data: data[:n]}
		}
		mutation := &dfsv1.ForwardFrame{Header: &dfsv1.ForwardHeader{
			Relay: 1, Chunk: testChunk, Version: 100, Activation: activation, Seq: 2,
			Kind: dfsv1.MutationKind_WRITE, Length: 100, Crcs: dfs.BlockCRCs(0, data),
		}}
		for name, frames := range map[string][]*dfsv1.ForwardFrame{
			"never begun":    {mutation},
			"refused":        {begin(activation + 1), piece(100), mutation},
			"begun twice":    {begin(activation), begin(activation)},
			"incomplete":     {begin(activation), piece(99), mutation},
			"too many bytes": {begin(activation), piece(99), piece(2)},
		} {
			stream, err := w.client(second).Forward(w.ctx)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range frames {
				_ = stream.Send(f)
			}
			_ = stream.CloseSend()
			for err == nil {
				_, err = stream.Recv()
			}
			if !errors.Is(err, dfserr.ErrInvalid) {
				t.Errorf("%s: the stream ended with %v", name, err)
			}
			w.wantNoFrames(second)
		}
		if !bytes.Equal(w.sameEverywhere(w.nodes...), first) {
			t.Error("the chunk has changed")
		}
	})
}
