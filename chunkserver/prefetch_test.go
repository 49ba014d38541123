package chunkserver

import (
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
)

func TestRecentLookups(t *testing.T) {
	for _, c := range []struct {
		name string
		ids  []dfs.ChunkID
		want []int
	}{
		{"in sequence", []dfs.ChunkID{1, 2, 3, 20, 60, 130}, []int{0, 0, 16, 32, 64, 64}},
		{"backward", []dfs.ChunkID{900, 890, 880}, []int{0, 0, 16}},
		{"scattered", []dfs.ChunkID{1000, 5000, 3000, 2000}, []int{0, 0, 0, 0}},
		{"one chunk", []dfs.ChunkID{7, 7, 7, 7}, []int{0, 0, 0, 0}},
		{"two readers", []dfs.ChunkID{1, 5000, 2, 5001, 3, 5002}, []int{0, 0, 0, 0, 16, 16}},
	} {
		var r recentLookups
		var got []int
		for _, id := range c.ids {
			got = append(got, r.add(id))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: prefetches %v, want %v", c.name, got, c.want)
		}
	}
}

// A prefetched configuration saves a read its lookup, unless the replica may have been excluded
// since.
func TestPrefetchedConfig(t *testing.T) {
	for _, c := range []struct {
		name      string
		oldMaster bool
		then      func(w *world, nd *node)
		lookups   int
		refused   bool
	}{
		{name: "current"},
		{name: "master without prefetch", oldMaster: true, lookups: 1},
		{name: "expired", lookups: 1, then: func(_ *world, nd *node) { time.Sleep(nd.srv().cfg.MasterTimeout + time.Second) }},
		{name: "new serving period", lookups: 1, then: func(_ *world, nd *node) { nd.srv().serving.end() }},
		{name: "fenced", refused: true, then: func(w *world, nd *node) {
			w.master.mu.Lock()
			version := dfs.Version(w.master.chunks[testChunk].GetVersion())
			delete(w.master.chunks, testChunk)
			w.master.mu.Unlock()
			if err := nd.srv().fenceReplica(w.ctx, testChunk, version); err != nil {
				w.t.Fatal(err)
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, 2, nil, func(w *world) {
				version, nd := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), w.nodes[1]
				if _, err := w.writer(w.nodes[0]).put(0, text(1, 100), 1, 1); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Second) // the secondary learns of the commit, and so could serve without a role
				lookups := func() int {
					w.master.mu.Lock()
					defer w.master.mu.Unlock()
					return w.master.lookups
				}
				w.master.mu.Lock()
				w.master.noPrefetch = c.oldMaster
				w.master.mu.Unlock()
				period, _ := nd.srv().serving.current(nd.srv().boot.Now())
				for id := dfs.ChunkID(testChunk - 3); id < testChunk; id++ {
					w.master.configure(uint64(id), nil, w.nodes...)
					if _, err := nd.srv().lookupAndPrefetch(w.ctx, id, period); err != nil {
						t.Fatal(err)
					}
				}
				if c.then != nil {
					c.then(w, nd)
				}
				before := lookups()
				got, _, err := w.read(nd, version, 0, 100)
				if (err != nil) != c.refused || err == nil && !slices.Equal(got, text(1, 100)) {
					t.Errorf("read %d bytes: %v", len(got), err)
				}
				if n := lookups() - before; !c.refused && n != c.lookups {
					t.Errorf("%d lookups, want %d", n, c.lookups)
				}
			})
		})
	}
}
