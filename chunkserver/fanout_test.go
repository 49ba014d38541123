package chunkserver

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/mem"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestFanOutAndChain mixes fanned-out mutations with mutations that go along a chain of four, over
// connections of different speed.
func TestFanOutAndChain(t *testing.T) {
	const limit = 1000
	inBubble(t, 4, func(c *Config) { c.SpreadBelow = limit }, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(0, 10), 9, 1)
		for i, a := range w.nodes {
			for j, b := range w.nodes[:i] {
				w.net.SetDelay(a.host, b.host, time.Duration(1+7*(i*3+j)%11)*time.Millisecond)
			}
		}
		rng := rand.New(rand.NewPCG(3, 4))
		wr := w.writer(w.nodes[0])
		want := append(text(0, 10), make([]byte, 100_000)...)
		spread, chain := 0, 0
		var chans []chan *dfsv1.WriteAck
		for i := range 300 {
			data, off := text(i+1, 1+rng.IntN(2*limit)), rng.IntN(90_000)
			copy(want[off:], data)
			chans = append(chans, wr.send(writeHeader(testChunk, v, int64(off), data, 9, uint64(i+2)), data))
			if rng.IntN(3) > 0 {
				continue
			}
			for _, ch := range chans {
				if _, err := answer(ch); err != nil {
					t.Fatal(err)
				}
			}
			chans = chans[:0]
			if rng.IntN(4) == 0 {
				time.Sleep(time.Second) // the commit notices are sent
			}
			c := w.nodes[0].srv().chunks.find(testChunk)
			c.mu.Lock()
			if c.fanOut {
				spread++
			} else {
				chain++
			}
			c.mu.Unlock()
		}
		for _, ch := range chans {
			if _, err := answer(ch); err != nil {
				t.Fatal(err)
			}
		}
		if spread < 20 || chain < 20 {
			t.Fatalf("%d times spread and %d times along the chain", spread, chain)
		}
		got := w.sameEverywhere(w.nodes...)
		if !bytes.Equal(got, want[:len(got)]) {
			t.Fatal("not what was written")
		}
		time.Sleep(2 * time.Second)
		for _, nd := range w.nodes {
			if _, state := nd.onDisk(t); state.LastSeq != 301 || state.Committed != 301 {
				t.Errorf("%s has %d mutations and knows of commits up to %d, want 301", nd.host, state.LastSeq, state.Committed)
			}
		}
	})
}

// TestNoRouteChangeInFlight acts as a primary that switches between chain and fan-out while a
// mutation is in flight.
func TestNoRouteChangeInFlight(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		cfg := w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 100), 9, 1)
		s := w.client(w.nodes[1])
		primary, last := uint64(w.nodes[0].srv().ID()), uint64(w.nodes[2].srv().ID())
		r, err := s.Prepare(w.ctx, &dfsv1.PrepareRequest{
			Config: cfg, Primary: primary, Activation: 50,
			Settled: true, LastSeq: 1, LastVersion: cfg.GetVersion(),
		})
		if err != nil || !r.GetReady() {
			t.Fatalf("prepare: %v, %v", r, err)
		}
		stream, err := s.Forward(w.ctx)
		if err != nil {
			t.Fatal(err)
		}
		w.net.SetDelay("cs2", "cs3", time.Second)
		data := text(2, 100)
		h := &dfsv1.ForwardHeader{
			Chunk: testChunk, Version: cfg.GetVersion(), Kind: dfsv1.MutationKind_WRITE, Offset: 50, Length: 100, Writer: 9,
			Crcs: dfs.BlockCRCs(50, data), CommittedSeq: 1, Activation: 50,
		}
		send := func(seq uint64, chain ...uint64) {
			h.Seq, h.Request, h.Chain = seq, seq, chain
			if err := stream.SendMsg(&rpc.Frame{Header: h, Data: mem.BufferSlice{mem.SliceBuffer(data)}}); err != nil {
				t.Fatal(err)
			}
		}
		send(2, last)
		synctest.Wait()
		send(3)
		ack, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if ack.GetErrorReason() == "" { // an acknowledgement of the last server's log
			if ack, err = stream.Recv(); err != nil {
				t.Fatal(err)
			}
		}
		if err := dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText()); !errors.Is(err, dfserr.ErrUnavailable) || ack.GetSeq() != 3 {
			t.Fatalf("answered by %v", ack)
		}
		if _, state := w.nodes[1].onDisk(t); state.LastSeq != 2 {
			t.Errorf("%d mutations in the log, want 2", state.LastSeq)
		}
	})
}
