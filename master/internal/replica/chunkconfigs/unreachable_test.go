package chunkconfigs

import (
	"net"
	"testing"
	"time"

	"google.golang.org/grpc/peer"

	"dfs/internal/dfs"
)

// ousts lets a writer complain about the primary once a second, until the chunk has another.
func (r *rig) ousts(wantRepeats int, want servers) {
	r.t.Helper()
	primary, repeats := r.record().Replicas[0], 0
	for ; repeats < 20; repeats++ {
		if r.Must(r.complain(0, primary)); r.record().Replicas[0] != primary {
			break
		}
		r.Sleep(time.Second)
	}
	r.want("repeats", repeats, wantRepeats)
	r.want("replicas", r.record().Replicas, want)
}

func TestBrokenRouteIsDiscoveredOnce(t *testing.T) {
	run(t, func(r *rig) {
		r.ousts(10, servers{2, 3, 1})
		r.newChunk()
		r.ousts(0, servers{2, 3, 1})
		placed := servers{1, 4, 2}
		r.want("a new chunk", r.co.ReachableFirst(r.ctx, placed), servers{4, 2, 1})
		other := peer.NewContext(r.ctx, &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}})
		r.want("a new chunk of another machine", r.co.ReachableFirst(other, placed), placed)
		r.Sleep(brokenRouteTTL)
		r.want("a new chunk much later", r.co.ReachableFirst(r.ctx, placed), placed)
	})
}

func TestWriterThatReachesNoMemberMustKeepWaiting(t *testing.T) {
	run(t, func(r *rig) {
		for _, order := range []servers{{2, 3, 1}, {3, 1, 2}, {1, 2, 3}, {2, 3, 1}} {
			r.ousts(10, order)
		}
	})
}

func TestNewPrimaryIsAliveAndComplete(t *testing.T) {
	each(t, map[string]step{"stopped": stop(2), "incomplete": needs(3)}, func(r *rig, fault step) {
		r.do(fault)
		r.ousts(10, servers{3, 2, 1})
	})
}

func TestNewPrimaryIsNotJoining(t *testing.T) {
	run(t, func(r *rig) {
		r.SetReplicas(r.id, 1, 4)
		rec := r.record()
		r.want("may be the primary", r.co.mayBePrimary(r.ctx, r.id, &rec, 4), false)
	})
}

func TestBrokenRoutesAreBounded(t *testing.T) {
	var b brokenRoutes
	for id := range dfs.ServerID(maxBrokenRoutes + 1) {
		b.add(route{server: id})
	}
	if b.has(t.Context(), 0) || !b.has(t.Context(), 1) {
		t.Error("the table has not dropped exactly its oldest route")
	}
}
