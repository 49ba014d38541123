package raftlog

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// withBacklog runs f when follower b has committed entries that it has not applied.
func withBacklog(t *testing.T, f func(g *group, committed dfs.Index)) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		time.Sleep(time.Second)
		for i := range 5 {
			propose(t, g.nodes["a"], fmt.Sprint(i))
			time.Sleep(time.Millisecond)
		}
		b := g.nodes["b"]
		if applied := len(g.states["b"].data()); applied != 1 || b.Committed() <= b.Applied() {
			t.Fatalf("the follower has applied %d entries, up to index %d of %d; want only the first", applied, b.Applied(), b.Committed())
		}
		f(g, b.Committed())
	})
}

func TestFollowerAppliesInBatches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		time.Sleep(time.Second)
		var last dfs.Index
		for i := range 100 {
			last = propose(t, g.nodes["a"], fmt.Sprint(i))
			time.Sleep(applyEvery / 20)
		}
		g.reaches("b", last)
		if s := g.states["b"]; !slices.Equal(s.data(), g.states["a"].data()) || s.applies > 8 {
			t.Errorf("the follower has applied %q in %d batches", s.data(), s.applies)
		}
	})
}

func TestBacklogEnds(t *testing.T) {
	for name, cause := range map[string]func(g *group){
		"without a further message": func(g *group) {
			g.network.isolate("b", true)
			time.Sleep(applyEvery)
		},
		"before a snapshot": func(g *group) { must(g.t, g.nodes["b"].Snapshot(context.Background())) },
		"at Close":          func(g *group) { g.stop("b") },
		"before a new leader serves": func(g *group) {
			must(g.t, g.nodes["a"].TransferLeadership(context.Background(), "b"))
			must(g.t, g.nodes["b"].WaitLeader(context.Background()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBacklog(t, func(g *group, committed dfs.Index) {
				if cause(g); g.states["b"].Applied() < committed {
					g.t.Errorf("the follower has applied index %d of %d", g.states["b"].Applied(), committed)
				}
			})
		})
	}
}

// Raft may deliver a node's own entries after it has lost the leadership. Their proposers still
// need the results.
func TestOwnEntriesNeverWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		state := newListState()
		cfg := Config{FSM: state, State: state}.withDefaults()
		b := newBacklog(&stateMachine{cfg: cfg, latch: newLatch(cfg.Logger)}, func(term uint64) bool { return term != 2 })
		index := uint64(0)
		apply := func(want string, terms ...uint64) {
			t.Helper()
			var logs []*raft.Log
			for _, term := range terms {
				index++
				logs = append(logs, &raft.Log{Index: index, Term: term, Data: seal(fmt.Append(nil, index))})
			}
			if got := fmt.Sprint(b.ApplyBatch(logs)); got != want {
				t.Errorf("entries of terms %v have the results %s, want %s", terms, got, want)
			}
		}
		apply("[did 1]", 1)
		apply("[<nil>]", 1)
		apply("[did 3 did 4]", 1, 2)
		apply("[did 5]", 2)
		apply("[did 6 did 7]", 2, 3)
	})
}
