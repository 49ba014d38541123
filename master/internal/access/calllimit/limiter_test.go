package calllimit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/auth"
	"dfs/internal/bubble"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestLimiter: most calls of a very busy member wait, while another member's start immediately.
// Slow calls block no others.
func TestLimiter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		turns := NewLimiter()
		begun := make(chan func(), 10_000)
		call := func(ctx context.Context, n int) {
			for range n {
				go func() {
					if over, err := turns.acquireAs(ctx, "busy"); err == nil {
						begun <- over
					}
				}()
			}
			synctest.Wait()
		}
		end := func(n int) {
			for range n {
				(<-begun)()
			}
			synctest.Wait()
		}
		other := func() {
			at := time.Now()
			over, err := turns.acquireAs(t.Context(), "other")
			if err != nil || time.Since(at) > 0 {
				t.Errorf("another's call waits for %v, %v", time.Since(at), err)
			}
			over()
		}
		other()
		ctx, cancel := context.WithCancel(t.Context())
		call(ctx, 1000)
		if len(begun) != slotsPerMember {
			t.Errorf("%d of 1000 calls have begun at once", len(begun))
		}
		other()
		end(5)
		if len(begun) != slotsPerMember {
			t.Errorf("%d calls are under way after 5 are over", len(begun))
		}
		synctest.Sleep(maxSlotTime)
		if len(begun) != 2*slotsPerMember {
			t.Errorf("%d calls are under way, of which %d take long", len(begun), slotsPerMember)
		}
		cancel()
		synctest.Wait()
		end(len(begun))
		if len(turns.members) != 0 {
			t.Errorf("%d members are remembered that have no calls", len(turns.members))
		}

		time.Sleep(burstAfter + time.Second)
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		call(ctx, 1000)
		if len(begun) != slotsPerMember+burstSlots {
			t.Errorf("%d of 1000 calls have begun at once while nobody else is there", len(begun))
		}
		other()
		cancel()
		synctest.Wait()
		end(len(begun))
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		call(ctx, 1000)
		if len(begun) != slotsPerMember {
			t.Errorf("%d of 1000 calls have begun at once just after another's", len(begun))
		}
		cancel()
		synctest.Wait()
		end(len(begun))
	})
}

// TestIdleGatewayTakesNoSlot: an idle gateway used to cost a cluster's only client a third of its
// mkdir throughput.
func TestIdleGatewayTakesNoSlot(t *testing.T) {
	gateway, other := &auth.Peer{Users: auth.Users{Gateway: true}}, &auth.Peer{}
	for _, c := range []struct {
		who    *auth.Peer
		method string
		want   bool
	}{
		{gateway, dfsv1.Master_KeepKeys_FullMethodName, false},
		{gateway, dfsv1.Master_ClusterReport_FullMethodName, false},
		{gateway, dfsv1.Master_ListMasters_FullMethodName, false},
		{gateway, dfsv1.Master_CheckKey_FullMethodName, true},
		{gateway, dfsv1.Master_Create_FullMethodName, true},
		{other, dfsv1.Master_KeepKeys_FullMethodName, true},
	} {
		if got := needsSlot(c.who, c.method); got != c.want {
			t.Errorf("%s of %q: %v", c.method, c.who.Users, got)
		}
	}
}

// A follower announces itself every few seconds. If that counted as a call of another member, the
// only client would hardly ever get burstSlots.
func TestAnnouncementTakesNoSlot(t *testing.T) {
	if needsSlot(&auth.Peer{Identity: auth.Identity{Role: auth.Master}}, dfsv1.Cluster_Announce_FullMethodName) {
		t.Error("an announcement takes a slot")
	}
}
