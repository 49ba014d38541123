package chunkio

import (
	"context"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
)

func TestTurns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var all turns
		take := func(ctx context.Context, wantWait bool) (done func()) {
			waited, done := all.await(ctx, 1)
			if waited != wantWait {
				t.Errorf("waited is %v, want %v", waited, wantWait)
			}
			return done
		}
		first, second := take(t.Context(), false), take(t.Context(), false)
		_, otherChunk := all.await(t.Context(), 2)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		take(canceled, true)() // it frees no turn, because it had none

		third := make(chan func(), 1)
		go func() { third <- take(t.Context(), true) }()
		if synctest.Wait(); len(third) > 0 {
			t.Error("three reads have their turn")
		}
		first()
		(<-third)()
		second()
		if otherChunk(); len(all.chunks) > 0 {
			t.Errorf("%d chunks are still remembered", len(all.chunks))
		}
	})
}
