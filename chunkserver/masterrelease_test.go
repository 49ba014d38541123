package chunkserver

import (
	"testing"
	"time"

	"dfs/internal/dfs"
)

// A master of release 0.4.0 took fragments for replicas, and deleted half of them as surplus.
func TestMasterTooOldForTheData(t *testing.T) {
	for name, c := range map[string]struct {
		log      dfs.ChunkID
		level    uint32
		accepted bool
	}{
		"0.4.0 without fragments":       {testChunk, 0, true},
		"0.4.0":                         {dfs.StripeBit | 1, 0, false},
		"a lower level":                 {dfs.StripeBit | 1, dfs.LevelPolicies - 1, false},
		"the level that fragments need": {dfs.StripeBit | 1, dfs.LevelPolicies, true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 1, nil, func(w *world) {
				nd, m := w.nodes[0], w.master
				if _, err := nd.srv().store().Create(c.log, 1); err != nil {
					w.t.Fatal(err)
				}
				time.Sleep(time.Second)
				w.kill(nd)
				m.mu.Lock()
				clear(m.reported)
				m.level = c.level
				m.mu.Unlock()
				w.launch(nd)
				time.Sleep(5 * time.Second)
				m.mu.Lock()
				defer m.mu.Unlock()
				if reported := len(m.reported) > 0; reported != c.accepted || nd.serves() != c.accepted {
					w.t.Errorf("the server has reported: %v; it serves: %v", reported, nd.serves())
				}
			})
		})
	}
}
