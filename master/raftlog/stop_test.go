package raftlog

import (
	"context"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// Raft closes its transport only after its goroutines have ended, so a leader waited for the
// timeout of each exchange with a silent follower.
func TestLeaderStopsBesideSilentFollowers(t *testing.T) {
	for name, silence := range map[string]func(*group, map[string]*slowDisk) (undo []func()){
		"one is frozen": func(g *group, _ map[string]*slowDisk) []func() {
			return []func(){g.network.freeze("b")}
		},
		"both are frozen": func(g *group, _ map[string]*slowDisk) []func() {
			return []func(){g.network.freeze("b"), g.network.freeze("c")}
		},
		"both disks hang": func(_ *group, disks map[string]*slowDisk) []func() {
			return []func(){disks["b"].hang(), disks["c"].hang()}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				disks := map[string]*slowDisk{}
				g := newGroup(t, func(c *Config) {
					disks[c.ID] = &slowDisk{FS: vfstest.NewMem()}
					c.FS = disks[c.ID]
				})
				defer g.close()
				leader := g.nodes["a"]
				index := propose(t, leader, "before")
				g.reaches("b", index)
				g.reaches("c", index)
				for _, undo := range silence(g, disks) {
					defer undo()
				}
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				_, _, _ = leader.Propose(ctx, leader.Term(), []byte("pending")) // it succeeds if one follower works
				closed := make(chan error, 1)
				go func() { closed <- leader.Close() }()
				select {
				case err := <-closed:
					must(t, err)
				case <-time.After(500 * time.Millisecond):
					t.Error("the leader has not stopped after half a second")
				}
			})
		})
	}
}

// A master hands over before it stops. That waited for a successor even after the loss of the
// quorum.
func TestTransferEndsWithTheLeadership(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		defer g.network.freeze("b")()
		defer g.network.freeze("c")()
		began := time.Now()
		wantErr(t, g.nodes["a"].TransferLeadership(t.Context(), ""), dfserr.ErrNotLeader)
		if took := time.Since(began); took >= catchUpTimeout {
			t.Errorf("it took %v", took)
		}
	})
}
