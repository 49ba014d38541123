package expiry

import (
	"strings"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc/memnet"
	"dfs/internal/vfs/vfstest"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/term"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// newService returns a service that can only read, and its state.
func newService(t *testing.T) (*Service, *state) {
	s := newState(t)
	node, err := raftlog.Open(t.Context(), raftlog.Config{
		FS: vfstest.NewMem(), Dir: "log", ID: "1", Bind: []string{"master:1"}, Network: memnet.New().Host("master"), FSM: s.FSM, State: s.db,
	})
	s.must(err)
	t.Cleanup(func() { node.Close() })
	s.format()
	v, err := s.View()
	s.must(err)
	defer v.Close()
	current, err := term.New(t.Context(), term.Config{FSM: s.FSM, Raft: node, Clocks: term.NewTimekeeper(time.Now)}, v, coherence.PriorTerm{})
	s.must(err)
	return New(current, Config{}), s
}

func TestNoUploadIsDueWhileTheTimeIsInDoubt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		service, s := newService(t)
		name, uploads := strings.Repeat("a", 32)+"-0", map[string]dfs.InodeID{}
		for _, bucket := range []string{"/with-rule", "/without-rule"} {
			uploads[bucket] = s.mkdir(bucket+"/"+dfs.UploadsPrefix+"-0", name)
		}
		rule := &dfsv1.ExpiryRecord{Clauses: []*dfsv1.ExpiryClause{{AbortUploadsNs: int64(time.Hour)}}}
		set := &dfsv1.ExpiryCommand{Ref: &dfsv1.Ref{Path: []byte("/with-rule")}, Change: &dfsv1.ExpiryCommand_Rule{Rule: rule}}
		s.apply(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Expiry{Expiry: set}})
		v, err := s.View()
		s.must(err)
		defer v.Close()
		expect := func(when string, want bool) {
			t.Helper()
			for bucket, id := range uploads {
				n, err := v.GetInode(id)
				s.must(err)
				if due, err := service.isDue(v, entry{id: id, inode: n}, name); err != nil || due != want {
					t.Errorf("%s, the old upload in %s is due: %v, %v", when, bucket, due, err)
				}
			}
		}
		service.Clocks.Expect(map[string]string{"chunkserver": "other"})
		expect("before another machine has confirmed the time", false)
		service.Clocks.Hear("chunkserver", "other", time.Now().UnixNano())
		expect("after another machine has confirmed the time", true)
	})
}
