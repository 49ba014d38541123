package door

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
)

// TestLanes: users with all the transfers that they can have leave room, a wide lane and turns at
// the cluster to the next one.
func TestLanes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		lanes := NewLanes()
		ctx, cancel := context.WithCancel(t.Context())
		var entered, moving [3]atomic.Int32
		for uid := range uint32(3) {
			for range userTransfers + 10 {
				go func() {
					l, err := lanes.enter(ctx, uid, -1)
					if err != nil {
						return
					}
					defer l.leave()
					entered[uid].Add(1)
					_ = l.atCluster(ctx, func() error { // ends with ctx
						moving[uid].Add(1)
						<-ctx.Done()
						return nil
					})
				}()
			}
			synctest.Wait()
		}
		for uid, want := range [][2]int32{{userTransfers, piecesOfUser}, {userTransfers, piecesOfUser}, {fewTransfers, fewTransfers}} {
			if got := [2]int32{entered[uid].Load(), moving[uid].Load()}; got != want {
				t.Errorf("user %d has %d transfers, and pieces at the cluster, want %d", uid, got, want)
			}
		}
		time.Sleep(longestTurn + 1)
		synctest.Wait()
		if n := moving[0].Load(); n != 2*piecesOfUser {
			t.Errorf("%d pieces have had their turn: those that hang keep theirs", n)
		}
		var late []*lane
		for uid := range uint32(wideLanes + 1) {
			l, err := lanes.enter(ctx, 100+uid, -1)
			if err != nil || l.atCluster(ctx, func() error { return nil }) != nil || l.widen() != (uid < wideLanes) {
				t.Fatalf("latecomer %d: %v, wide: %v", uid, err, l.isWide)
			}
			late = append(late, l)
		}
		for range fewTransfers - 1 {
			l, _ := lanes.enter(ctx, 100, -1)
			late = append(late, l)
		}
		cancel()
		synctest.Wait()
		l, _ := lanes.enter(t.Context(), 100, -1)
		if late[0].widen() || !late[wideLanes].widen() {
			t.Error("a user with many transfers keeps a wide lane")
		}
		for _, l := range append(late, l) {
			l.leave()
		}
		wantEmpty(t, lanes)
	})
}
