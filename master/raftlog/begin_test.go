package raftlog

import (
	"context"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/internal/vfs/vfstest"
)

// TestBegin starts from a state at a high index, with a power loss at every disk operation. The
// directory is then either complete, or Begin can be repeated.
func TestBegin(t *testing.T) {
	const index = 1 << 48
	before := newListState()
	before.list = []applied{{index: index, data: "what was before"}}
	state := func(w io.Writer) error { return before.WriteStream(context.Background(), index, w) }
	for i := 0; ; i++ {
		disk := vfstest.NewCrashable()
		in := vfstest.NewInject(disk)
		in.FailNthOf(i, func(op vfstest.Op) bool { return op.Kind.Mutates() }, vfstest.Fault{Dead: true, Apply: i%2 == 0, Short: true})
		err := Begin(t.Context(), in, "log", "a", index, state)
		if in.Fired() > 0 {
			if err == nil {
				t.Fatalf("operation %d failed, and nobody knows", i)
			}
			continue
		}
		must(t, err)
		if i < 10 {
			t.Fatalf("only %d operations", i)
		}
		after := disk.Crash(rand.New(rand.NewPCG(1, 2)))
		cfg := config(after, newListState(), newPipes().host("a"))
		cfg.Dir = "log"
		reopenAndPropose(t, cfg, index)
		return
	}
}

// reopenAndPropose opens the node, changes something, and opens it again.
func reopenAndPropose(t *testing.T, cfg Config, index uint64) {
	t.Helper()
	for _, data := range []string{"three", "four"} {
		n, err := Open(t.Context(), cfg)
		must(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		must(t, n.WaitLeader(ctx))
		cancel()
		propose(t, n, data)
		if got := uint64(n.Applied()); got <= index {
			t.Fatalf("it is at index %d", got)
		}
		must(t, n.Close())
	}
}
