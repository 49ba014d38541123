package frontend

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
)

// TestSchedulerFairness checks that users at their limits still leave a slot, a pipeline and I/O
// capacity to the next user.
func TestSchedulerFairness(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		scheduler := NewScheduler()
		ctx, cancel := context.WithCancel(t.Context())
		var entered, moving [3]atomic.Int32
		for uid := range uint32(3) {
			for range userStreamSlots + 10 {
				go func() {
					tr, err := scheduler.enter(ctx, uid, -1)
					if err != nil {
						return
					}
					defer tr.leave()
					entered[uid].Add(1)
					_ = tr.doIO(ctx, func() error { // ends with ctx
						moving[uid].Add(1)
						<-ctx.Done()
						return nil
					})
				}()
			}
			synctest.Wait()
		}
		for uid, want := range [][2]int32{{userStreamSlots, maxPiecesPerUser}, {userStreamSlots, maxPiecesPerUser}, {guaranteedSlots, guaranteedSlots}} {
			if got := [2]int32{entered[uid].Load(), moving[uid].Load()}; got != want {
				t.Errorf("user %d has %d transfers, and pieces at the cluster, want %d", uid, got, want)
			}
		}
		synctest.Sleep(maxPieceHold + 1)
		if n := moving[0].Load(); n != 2*maxPiecesPerUser {
			t.Errorf("%d pieces have had their turn: those that hang keep theirs", n)
		}
		var late []*transfer
		for uid := range uint32(maxPipelined + 1) {
			tr, err := scheduler.enter(ctx, 100+uid, -1)
			if err != nil || tr.doIO(ctx, func() error { return nil }) != nil || tr.tryPipeline() != (uid < maxPipelined) {
				t.Fatalf("latecomer %d: %v, wide: %v", uid, err, tr.isPipelined)
			}
			late = append(late, tr)
		}
		for range guaranteedSlots - 1 {
			tr, _ := scheduler.enter(ctx, 100, -1)
			late = append(late, tr)
		}
		cancel()
		synctest.Wait()
		tr, _ := scheduler.enter(t.Context(), 100, -1)
		if late[0].tryPipeline() || !late[maxPipelined].tryPipeline() {
			t.Error("a user with many transfers keeps a wide lane")
		}
		for _, tr := range append(late, tr) {
			tr.leave()
		}
		wantEmpty(t, scheduler)
	})
}

// A gateway with 128 MiB was killed by 300 uploads.
func TestSlotsFitASmallHeap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const heap = 64 << 20
		scheduler := schedulerFor(heap)
		for held := 0; held <= heap/2; held += pieceBytes {
			if _, err := scheduler.enter(t.Context(), 1, -1); err != nil {
				return
			}
		}
		t.Error("one user's transfers hold more than half of the heap")
	})
}
