package raftlog

import (
	"context"
	"testing"
	"time"

	"dfs/internal/bubble"
)

func TestReadAsksOneFollower(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		time.Sleep(time.Second)
		const reads = 50
		leader := g.nodes["a"]
		before := leader.trans.next()
		for range reads {
			_, err := leader.ReadBarrier(context.Background())
			must(t, err)
		}
		// A check takes one number for itself, and one for each message.
		if messages := leader.trans.next() - before - 1 - reads; messages < reads || messages > reads+4 {
			t.Errorf("%d reads took %d messages", reads, messages)
		}
	})
}

func TestFrozenFollowerDelaysOneRead(t *testing.T) {
	for _, frozen := range []string{"b", "c"} {
		bubble.Test(t, func(t *testing.T) {
			g := newGroup(t, nil)
			defer g.close()
			time.Sleep(time.Second)
			defer g.network.freeze(frozen)()
			began := time.Now()
			for range 20 {
				_, err := g.nodes["a"].ReadBarrier(context.Background())
				must(t, err)
			}
			if took := time.Since(began); took > minAskTimeout {
				t.Errorf("with %s frozen, the reads took %v", frozen, took)
			}
		})
	}
}
