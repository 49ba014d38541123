package chunkserver

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

// The primary reported a healthy secondary whose window was full of frames for a slow successor.
func TestSlowTailBlocksTheChain(t *testing.T) {
	started := 0
	tune := func(c *Config) {
		if c.StallTimeout, started = 2*time.Second, started+1; started == 2 {
			c.StreamWindow = 2 * dfs.FrameSize
		}
	}
	inBubble(t, 3, tune, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 1000), 9, 1)
		w.net.SetRate(w.nodes[2].host, dfs.FrameSize/15)
		wr, data := w.writer(w.nodes[0]), text(2, dfs.FrameSize)
		for i := range uint64(7) {
			wr.send(writeHeader(testChunk, 100, 0, data, 9, 2+i), data)
		}
		time.Sleep(2 * time.Minute)
		hangWorld{world: w}.wantOut()
	})
}

// The leader dropped a healthy primary that was sending its log to a secondary with a slow link.
func TestCatchUpOverSlowLink(t *testing.T) {
	for slow := range 2 {
		inBubble(t, 3, nil, func(w *world) {
			w.master.configure(testChunk, nil, w.nodes...)
			w.retry(0, text(1, 1000), 9, 1)
			w.master.configure(testChunk, nil, w.nodes[0], w.nodes[2])
			w.retry(0, text(2, dfs.FrameSize), 9, 2)
			w.net.SetRate(w.nodes[slow].host, dfs.FrameSize/20)
			w.master.mu.Lock()
			w.master.slowLinks = []uint64{uint64(w.nodes[slow].srv().ID())}
			w.master.mu.Unlock()
			ctx, cancel := context.WithTimeout(w.ctx, 15*time.Second)
			defer cancel()
			_, err := w.client(w.nodes[0]).Activate(ctx, &dfsv1.ActivateRequest{Config: w.master.configure(testChunk, nil, w.nodes...)})
			if !errors.Is(err, dfserr.ErrBusy) {
				w.t.Errorf("server %d is slow, and the leader gets %v", slow, err)
			}
		})
	}
}

// The leader dropped a healthy primary whose appends were on their way over a slow link.
func TestLengthBehindSlowLink(t *testing.T) {
	for slow := range 2 {
		inBubble(t, 2, nil, func(w *world) {
			cfg, data := w.master.configure(testChunk, nil, w.nodes...), text(2, dfs.FrameSize)
			w.retry(0, text(1, 1000), 9, 1)
			w.net.SetRate(w.nodes[1].host, dfs.FrameSize/20)
			w.master.mu.Lock()
			w.master.slowLinks = []uint64{uint64(w.nodes[slow].srv().ID())}
			w.master.mu.Unlock()
			w.writer(w.nodes[0]).send(appendHeader(testChunk, cfg.GetVersion(), data, 9, 2), data)
			time.Sleep(3 * time.Second)
			ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
			defer cancel()
			req := &dfsv1.ChunkStatRequest{Chunk: cfg.GetChunk(), Version: cfg.GetVersion(), Exact: true, HoldAppends: true}
			if _, err := w.client(w.nodes[0]).Stat(ctx, req); !errors.Is(err, dfserr.ErrBusy) {
				w.t.Errorf("server %d has the verdict, and the leader gets %v", slow, err)
			}
		})
	}
}

// A primary waited behind a large frame before it wrote a small one, and then blamed its own disk.
func TestSmallWriteBehindLargeFrame(t *testing.T) {
	inBubble(t, 2, nil, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 1000), 9, 1)
		w.net.SetRate(w.nodes[1].host, dfs.FrameSize/60)
		wr := w.writer(w.nodes[0])
		for i, data := range [][]byte{text(2, dfs.FrameSize), text(3, 1000)} {
			wr.send(writeHeader(testChunk, 100, 0, data, 9, uint64(2+i)), data)
			time.Sleep(time.Second)
		}
		c := w.nodes[0].srv().chunks.find(testChunk)
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.localSeq != 3 {
			w.t.Errorf("the primary has written %d of 3 mutations", c.localSeq)
		}
	})
}

// Later frames kept the stream moving, so a slow link excused the hung sync for ever.
func TestSlowLinkExcusesNoEndlessWait(t *testing.T) {
	cannotLeave := func(_ context.Context, _, method string) rpc.Fault {
		return rpc.Fault{DropRequest: strings.HasSuffix(method, "/ConfirmSync")}
	}
	withHangs(t, "sync", cannotLeave, func(w hangWorld) {
		w.master.mu.Lock()
		w.master.slowLinks = []uint64{uint64(w.nodes[2].srv().ID())}
		w.master.mu.Unlock()
		w.disks[1].Hang(vfstest.OpSync)
		go w.client(w.nodes[0]).Sync(w.ctx, &dfsv1.SyncRequest{Chunk: testChunk})
		for i := range uint64(72) {
			if w.retry(0, text(2, 16*dfs.KiB), 9, 2+i); i == 30 {
				w.wantOut()
			}
			time.Sleep(10 * time.Second)
		}
		w.wantOut(1)
	})
}
