package masters

import (
	"context"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

func TestWaitingChangesHoldOnlyTheirSlots(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w, taken, last := newSeqWindow(), map[uint64]bool{0: true}, uint64(0)
		acquire := func() (release func()) {
			seq, release, err := w.acquire(ctx)
			if err != nil || seq <= last || taken[seq%dfs.ReplyWindow] {
				t.Fatalf("with %d slots taken, number %d follows %d: %v", len(taken), seq, last, err)
			}
			last = seq
			return release
		}
		for len(taken) < dfs.ReplyWindow {
			for range 3 {
				acquire()()
			}
			acquire() // This change waits for ever.
			taken[last%dfs.ReplyWindow] = true
		}
		if seq, _, err := w.acquire(ctx); err == nil {
			t.Errorf("number %d shares its slot", seq)
		}
	})
}
