package testcluster

import (
	"testing"

	"dfs/chunkserver"
)

// These tests show the invariants the cases that the simulations rarely reach.

// withWatchedCluster is withCodedCluster with checks of the invariants.
func withWatchedCluster(t *testing.T, cfg Config, scenario func(*codedCluster, *invariants)) {
	v := watchInvariants(t, &cfg)
	withCodedCluster(t, cfg, func(w *codedCluster) {
		v.reportTo(w.t)
		scenario(w, v)
	})
}

// A decode must not commit with the one replica that is left. Only the invariants notice that,
// because repair would add the others before the write returns.
func TestDecodeLosesAllTargetsButOne(t *testing.T) {
	withWatchedCluster(t, Config{}, func(w *codedCluster, _ *invariants) {
		decode := conversion{isCoded: true, begin: (*stepCase).beginDecode}
		(&stepCase{codedCluster: w}).run(decode, conversionStep{method: "DecodeChunk"}, stepEvent{do: func(s *stepCase) {
			s.cl.kills(s.ctx, s.t, s.targets[1:]...)
			s.undo = func() { s.cl.starts(s.ctx, s.t, s.targets[1:]...) }
		}})
	})
}

// Most servers are in one rack, so a placement that ignored the limit would exceed it.
func TestEncodeOnUnevenRacks(t *testing.T) {
	racks := []string{"a", "a", "b", "b", "c", "c", "c", "c", "c", "c"}
	cfg := Config{Chunkservers: len(racks), Chunkserver: func(i int, c *chunkserver.Config) { c.Rack = racks[i] }}
	withWatchedCluster(t, cfg, func(w *codedCluster, _ *invariants) {
		w.policy.LessRedundancy = true
		for range 3 {
			w.coded()
		}
	})
}

// A rebuild ends by deleting the former server's fragment. Without a spare server, that is the new
// fragment, which must stay.
func TestRebuildInPlaceKeepsItsFragment(t *testing.T) {
	withWatchedCluster(t, Config{Chunkservers: 6}, func(w *codedCluster, v *invariants) {
		f := w.coded()
		w.settle()
		l, builds := w.layout(f), w.count("BuildFragment")+1
		v.losesData(l.servers[0])
		w.damage(f, l, 0, badBlock)
		w.verify(f.path, f.want) // this read finds the damage
		w.awaitCalls("BuildFragment", builds-w.count("BuildFragment"))
		w.settle()
		w.verifyWithout(f, 4, 5)
	})
}
