package raftlog

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// pausingState calls pause in the middle of each stream that it sends.
type pausingState struct {
	*listState
	pause func(context.Context)
}

func (p pausingState) WriteStream(ctx context.Context, index dfs.Index, w io.Writer) error {
	p.streams.Add(1)
	var stream bytes.Buffer
	if err := p.listState.WriteStream(ctx, index, &stream); err != nil {
		return err
	}
	if _, err := w.Write(stream.Next(stream.Len() / 2)); err != nil {
		return err
	}
	p.pause(ctx)
	_, err := stream.WriteTo(w)
	return err
}

// beginJoin adds master b to a leader whose log no longer has the first entries. The state is less
// than a megabyte, for which Raft would allow 30 seconds.
func beginJoin(t *testing.T, pause func(context.Context)) *group {
	g := &group{t: t, network: newPipes(), nodes: map[string]*Node{}, states: map[string]*listState{}, disks: map[string]vfs.FS{}}
	g.tune = func(c *Config) {
		c.CheckpointBytes, c.SegmentBytes, c.State = -1, 64<<10, pausingState{g.states[c.ID], pause}
		c.Heartbeat = time.Second // fewer heartbeats to simulate
	}
	for _, id := range []string{"a", "b"} {
		g.disks[id], g.states[id] = vfstest.NewMem(), newListState()
		g.start(id)
	}
	leader := g.nodes["a"]
	must(t, leader.WaitLeader(t.Context()))
	for i := range 100 {
		propose(t, leader, fmt.Sprint(i, strings.Repeat(".", 8<<10)))
	}
	must(t, leader.Snapshot(t.Context()))
	must(t, leader.Add(t.Context(), "b"))
	return g
}

// A leader sends nothing while it steps over deleted keys, however small the state is.
func TestStateTransferOutlastsAPause(t *testing.T) {
	for _, pause := range []time.Duration{2 * leaderSilence, 2 * time.Minute} {
		t.Run(pause.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				g := beginJoin(t, func(ctx context.Context) {
					select {
					case <-time.After(pause):
					case <-ctx.Done():
					}
				})
				defer g.close()
				time.Sleep(pause + 10*time.Second)
				if got, want := g.nodes["b"].Applied(), g.nodes["a"].Applied(); got != want || g.states["a"].streams.Load() != 1 {
					t.Errorf("after %d transfers the follower is at index %d of %d", g.states["a"].streams.Load(), got, want)
				}
			})
		})
	}
}

// When one end of a transfer falls silent and its connections stay open, the other end gives up.
func TestStateTransferEndsWithItsPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		g := beginJoin(t, func(ctx context.Context) {
			select {
			case <-resume:
			case <-ctx.Done():
			}
		})
		defer g.close()
		time.Sleep(10 * time.Second)

		if g.states["b"].staging.Load() != 1 {
			t.Error("the follower is not loading a stream")
		}
		// A leader that gets no reply to a heartbeat sends no further one.
		release := g.network.hold("a")
		time.Sleep(2*leaderSilence + time.Second)
		if n := g.states["b"].staging.Load(); n != 0 {
			t.Error("the follower still waits for the stream")
		}
		release()
		close(resume)
		g.reaches("b", g.nodes["a"].Applied())
	})
	bubble.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		g := beginJoin(t, func(context.Context) { <-resume })
		defer g.close()
		time.Sleep(10 * time.Second)
		thaw := g.network.freeze("b")
		defer thaw()
		close(resume)
		if time.Sleep(followerSilence / 2); g.states["a"].streams.Load() != 1 {
			t.Error("the leader has given up early")
		}
		if time.Sleep(followerSilence); g.states["a"].streams.Load() == 1 {
			t.Error("the leader still waits for the frozen follower")
		}
	})
}
