package raftlog

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// A transfer to a master that cannot take over fails, and holds up no proposal.
func TestTransferToAnUnfitMaster(t *testing.T) {
	for name, disable := range map[string]func(*group, *slowDisk) (undo func()){
		"dead":         func(g *group, _ *slowDisk) func() { g.stop("b"); return func() {} },
		"cut off":      func(g *group, _ *slowDisk) func() { g.network.isolate("b", true); return func() {} },
		"frozen":       func(g *group, _ *slowDisk) func() { return g.network.freeze("b") },
		"hanging disk": func(_ *group, d *slowDisk) func() { return d.hang() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				disk := &slowDisk{FS: vfstest.NewMem()}
				g := newGroup(t, func(c *Config) {
					if c.ID == "b" {
						c.FS = disk
					}
				})
				defer g.close()
				leader := g.nodes["a"]
				g.reaches("b", propose(t, leader, "before"))
				defer disable(g, disk)()
				term := leader.Term()
				for round := range 3 {
					began := time.Now()
					ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
					wantErr(t, leader.TransferLeadership(ctx, "b"), dfserr.ErrBusy, "master b")
					cancel()
					propose(t, leader, fmt.Sprint("after ", round))
					if took := time.Since(began); took > 2*time.Second || leader.Term() != term {
						t.Fatalf("round %d took %v, and the term went from %d to %d", round, took, term, leader.Term())
					}
				}
				must(t, leader.TransferLeadership(context.Background(), ""))
				if id, _ := g.leader("a"); id != "c" {
					t.Errorf("master %s leads", id)
				}
			})
		})
	}
}

// Proposals that meet a transfer are either committed or refused: none is left in doubt.
func TestTransferUnderLoad(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		old := g.nodes["a"]
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for {
					if _, _, err := old.Propose(context.Background(), []byte("x")); err != nil {
						if dfserr.Sentinel(err) != dfserr.ErrNotLeader {
							t.Errorf("a proposal ended with %v", err)
						}
						return
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		must(t, old.TransferLeadership(context.Background(), "c"))
		wg.Wait()
		if id, _ := g.leader("a"); id != "c" {
			t.Errorf("master %s leads", id)
		}
	})
}
