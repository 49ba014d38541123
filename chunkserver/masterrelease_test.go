package chunkserver

import (
	"context"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

func (m *fakeMaster) ListPolicies(context.Context, *dfsv1.ListPoliciesRequest) (*dfsv1.ListPoliciesReply, error) {
	return &dfsv1.ListPoliciesReply{}, m.refused("ListPolicies")
}

// A master of release 0.4.0 took fragments for replicas, and deleted half of them as surplus.
func TestMasterTooOldForTheData(t *testing.T) {
	for name, c := range map[string]struct {
		log      dfs.ChunkID
		level    uint32
		policies error
		accepted bool
	}{
		"0.4.0 without fragments":    {testChunk, 0, dfserr.ErrUnsupported, true},
		"0.4.0":                      {dfs.StripeBit | 1, 0, dfserr.ErrUnsupported, false},
		"no answer":                  {dfs.StripeBit | 1, 0, dfserr.ErrUnavailable, false},
		"0.5.0":                      {dfs.StripeBit | 1, 0, dfserr.ErrNoAccess, true},
		"0.5.0 without certificates": {dfs.StripeBit | 1, 0, nil, true},
		"0.5.0 in a restore":         {dfs.StripeBit | 1, 0, dfserr.ErrSafeMode, true},
		"a lower level":              {dfs.StripeBit | 1, dfs.LevelPolicies - 1, nil, false},
		"this release":               {dfs.StripeBit | 1, dfs.LevelLosses, dfserr.ErrUnavailable, true},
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
				m.level, m.refuse = c.level, func(method string) error { return map[string]error{"ListPolicies": c.policies}[method] }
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
