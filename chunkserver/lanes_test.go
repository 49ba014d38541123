package chunkserver

import (
	"net"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

func fourLanes(c *Config) { c.DataConns = 4 }

// A relay takes the lane of its mutation. Otherwise the data would travel twice.
func TestLanesRelayOnce(t *testing.T) {
	inBubble(t, 3, fourLanes, func(w *world) {
		w.activeChain()
		wr, data, before := w.writer(w.nodes[0]), text(1, testRecord), w.received(w.nodes[2])
		acked := wr.beginAppend(data, 1)
		ahead := w.received(w.nodes[2]) - before
		wr.sendPieces(data[len(data)/2:])
		if _, err := answer(acked); err != nil {
			t.Error(err)
		}
		if all := w.received(w.nodes[2]) - before; ahead < testRecord/2 || all > testRecord+testPiece {
			t.Errorf("the last server got %d bytes for %d, and %d of them ahead", all, testRecord, ahead)
		}
		w.sameEverywhere(w.nodes...)
	})
}

// Traffic on another lane is no sign that a mutation is still in transit.
func TestLanesHideNoHungSuccessor(t *testing.T) {
	inBubble(t, 2, fourLanes, func(w *world) {
		const other = testChunk + 1
		version := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		otherVersion := w.master.configure(other, nil, w.nodes...).GetVersion()
		wr, data := w.writer(w.nodes[0]), text(1, 8*dfs.KiB)
		w.retry(0, data, 9, 1)
		hung := w.nodes[1].srv().chunks.find(testChunk)
		if err := hung.lock(w.ctx); err != nil {
			w.t.Fatal(err)
		}
		defer hung.unlock()
		acked := wr.send(writeHeader(testChunk, version, 0, data, 9, 2), data)
		for i := range uint64(60) {
			if _, err := answer(wr.send(writeHeader(other, otherVersion, 0, data, 10, i+1), data)); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Second)
		}
		if len(acked) == 0 {
			t.Error("the write still waits for the hung replica after a minute")
		}
	})
}

func TestLanesCountAsOneMachine(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var b backlog
		for port := range 4 {
			b.add(source{conn: &net.TCPAddr{Port: port}, host: "one"})
		}
		time.Sleep(congestedAfter)
		if n := b.waiting(source{host: "asker"}); n != 1 {
			t.Errorf("%d machines wait, want 1", n)
		}
	})
}
