package chunkserver

import (
	"context"
	"errors"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

const callTimeout = 5 * time.Second

// leaderCall is a call to the first server, whose timeout the leader would hold against it.
type leaderCall func(ctx context.Context, w *world) error

func callActivate(ctx context.Context, w *world) error {
	_, err := w.client(w.nodes[0]).Activate(ctx, &dfsv1.ActivateRequest{Config: w.master.config(testChunk)})
	return err
}

func callHoldWrites(ctx context.Context, w *world) error {
	_, err := w.client(w.nodes[0]).Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Exact: true, HoldWrites: true})
	return err
}

func callSync(ctx context.Context, w *world) error {
	_, err := w.client(w.nodes[0]).Sync(ctx, &dfsv1.SyncRequest{Chunk: testChunk})
	return err
}

func callActivateEmpty(ctx context.Context, w *world) error {
	_, err := w.client(w.nodes[0]).Activate(ctx, &dfsv1.ActivateRequest{Config: w.master.config(testChunk + 1)})
	return err
}

// whileBusy repeats a call for at most five minutes, and returns the first other answer than
// ErrBusy, and the time until then.
func (w *world) whileBusy(call leaderCall) (time.Duration, error) {
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		ctx, cancel := context.WithTimeout(w.ctx, callTimeout)
		err := call(ctx, w)
		if deadline, _ := ctx.Deadline(); !time.Now().Before(deadline) {
			err = context.DeadlineExceeded // The server's reset of the stream may arrive first.
		}
		if cancel(); !errors.Is(err, dfserr.ErrBusy) || time.Since(began) > 5*time.Minute {
			return time.Since(began), err
		}
	}
}

// startWrites sends n writes to the first server, and gives them time to arrive.
func (w *world) startWrites(n uint64, size int) {
	wr, data := w.writer(w.nodes[0]), text(2, size)
	for i := range n {
		wr.send(writeHeader(testChunk, 100, 0, data, 9, 2+i), data)
	}
	time.Sleep(time.Second)
}

// rejoinSlowly lets a server miss a write, which it then needs the given time to fetch.
func (w *world) rejoinSlowly(node int, takes time.Duration) {
	w.master.configure(testChunk, nil, w.nodes[1-node], w.nodes[2])
	w.retry(0, text(2, dfs.FrameSize), 9, 2)
	w.net.SetRate(w.nodes[node].host, int64(dfs.FrameSize/takes.Seconds()))
	w.master.configure(testChunk, nil, w.nodes...)
}

// The waits last longer than openTimeout, and no server has a verdict.
func TestWaitingPrimaryAnswersBusy(t *testing.T) {
	const wait = 45 * time.Second
	for name, tc := range map[string]struct {
		call  leaderCall
		cause func(w *world)
	}{
		"a secondary catches up": {callActivate, func(w *world) { w.rejoinSlowly(1, wait) }},
		"the primary catches up": {callActivate, func(w *world) { w.rejoinSlowly(0, wait) }},
		"a secondary syncs":      {callHoldWrites, func(w *world) { w.nodes[1].delays().syncs <- wait }},
		"the primary syncs":      {callHoldWrites, func(w *world) { w.nodes[0].delays().syncs <- wait }},
		"a sync was asked for":   {callSync, func(w *world) { w.nodes[1].delays().syncs <- wait }},
		"an empty log syncs": {callActivateEmpty, func(w *world) {
			w.master.configure(testChunk+1, nil, w.nodes...)
			w.nodes[0].delays().syncs <- 20 * time.Second
		}},
		"a write is on its way": {callHoldWrites, func(w *world) {
			w.net.SetRate(w.nodes[1].host, int64(dfs.FrameSize/wait.Seconds()))
			w.startWrites(1, dfs.FrameSize)
		}},
		"the primary's disk works through a queue": {callHoldWrites, func(w *world) {
			for range 3 {
				w.nodes[0].delays().writes <- 20 * time.Second
			}
			w.startWrites(3, 1000)
			time.Sleep(wait)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withDelayedLogs(t, func(w *world) {
				tc.cause(w)
				if took, err := w.whileBusy(tc.call); err != nil || took < callTimeout {
					w.t.Errorf("after %v, the leader gets %v", took, err)
				}
				hangWorld{world: w}.wantOut()
			})
		})
	}
}

// Each step keeps its own timeout, but their sum exceeds that of the activation.
func TestActivationOutOfTimeAnswersBusy(t *testing.T) {
	withDelayedLogs(t, func(w *world) {
		w.rejoinSlowly(1, 45*time.Second)
		w.nodes[0].delays().writes <- 25 * time.Second
		w.nodes[2].delays().writes <- 25 * time.Second
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Minute)
		defer cancel()
		if err := callActivate(ctx, w); !errors.Is(err, dfserr.ErrBusy) {
			w.t.Errorf("the leader gets %v", err)
		}
		if err := callActivate(ctx, w); err != nil {
			w.t.Errorf("the next call gets %v", err)
		}
		hangWorld{world: w}.wantOut()
	})
}

// The disk completes its probes, so the replica does not leave by itself.
func TestPrimaryWithHungFileTimesOut(t *testing.T) {
	withDelayedLogs(t, func(w *world) {
		limit := w.nodes[0].srv().openTimeout()
		w.nodes[0].delays().writes <- 2 * limit
		w.master.configure(testChunk, nil, w.nodes...)
		if took, err := w.whileBusy(callActivate); !errors.Is(err, context.DeadlineExceeded) || took < limit || took > limit+2*callTimeout {
			w.t.Errorf("after %v, the leader gets %v", took, err)
		}
	})
}
