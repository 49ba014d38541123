package restore

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/master/internal/state/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

// reportedInventory returns an inventory to which some servers with certificates have reported.
func reportedInventory(t *testing.T, ids ...dfs.ServerID) *Inventory {
	t.Helper()
	access := &rebuild.Access{Members: map[string]*dfsv1.MemberRecord{}}
	inv := &Inventory{cfg: Config{Log: hclog.NewNullLogger(), Access: access}, servers: map[dfs.ServerID]*server{}}
	inv.enforceLocked()
	for _, id := range ids {
		peer := &auth.Peer{Identity: auth.Identity{Admission: 1}, Admitted: auth.Admission{Role: auth.Chunkserver, Name: id.String()}}
		sv, err := inv.register(&dfsv1.HeartbeatRequest{Server: uint64(id), Addr: id.String() + ":1", Incarnation: 1}, peer)
		must(t, err)
		sv.reported = true
		inv.beat(id, false)
	}
	return inv
}

// beat takes the heartbeat of a server with one disk.
func (inv *Inventory) beat(id dfs.ServerID, diskFailed bool) {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	inv.beatLocked(inv.servers[id], &dfsv1.HeartbeatRequest{DisksPresent: true, Disks: []*dfsv1.DiskUsage{{Failed: diskFailed}}})
}

// A failed disk makes its server deny having the replicas there, even if it works again later.
func TestAnswersOfAFailedDiskAreNotConfirmed(t *testing.T) {
	for name, fails := range map[string]bool{"the disk works": false, "the disk fails for a while": true} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				inv := reportedInventory(t, 1)
				witnesses, err := inv.await(t.Context())
				must(t, err)
				go func() {
					synctest.Wait() // until confirm waits for heartbeats
					inv.beat(1, fails)
					inv.beat(1, false)
				}()
				if confirmed, err := inv.confirm(t.Context(), witnesses); err != nil || confirmed == fails {
					t.Errorf("the answers are confirmed: %v, %v", confirmed, err)
				}
			})
		})
	}
}

// A server can report before another brings the record of its expulsion. Giving it up must not let
// it take part, although its stream may still be open.
func TestExpelledServerIsNoWitness(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		inv := reportedInventory(t, 1, 2, 3)
		inv.cfg.Without = []dfs.ServerID{2, 3}
		inv.cfg.Access.Add(&dfsv1.AccessRecord{Index: 1, Members: map[string]*dfsv1.MemberRecord{
			dfs.MemberName(string(auth.Chunkserver), dfs.ServerID(3).String()): {Admission: 1, Expelled: true},
		}})
		inv.enforceLocked()
		witnesses, err := inv.await(t.Context())
		if got := slices.Sorted(maps.Keys(witnesses)); err != nil || !slices.Equal(got, []dfs.ServerID{1, 2}) {
			t.Errorf("the witnesses are %v: %v", got, err)
		}
	})
}
