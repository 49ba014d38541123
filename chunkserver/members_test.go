package chunkserver

import (
	"maps"
	"testing"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestMembersFollowReplies(t *testing.T) {
	type list = []*dfsv1.ServerAddr
	var m members
	for i, step := range []struct {
		reply *dfsv1.HeartbeatReply
		want  map[dfs.ServerID]string
	}{
		{&dfsv1.HeartbeatReply{Members: list{{Server: 1, Addr: "a"}, {Server: 2, Addr: "b"}}}, map[dfs.ServerID]string{1: "a", 2: "b"}},
		{&dfsv1.HeartbeatReply{}, map[dfs.ServerID]string{1: "a", 2: "b"}},
		{&dfsv1.HeartbeatReply{MemberChanges: list{{Server: 2}, {Server: 3, Addr: "c"}}}, map[dfs.ServerID]string{1: "a", 3: "c"}},
		{&dfsv1.HeartbeatReply{Members: list{{Server: 3, Addr: "d"}}}, map[dfs.ServerID]string{3: "d"}},
	} {
		if m.update(step.reply); !maps.Equal(m.addr, step.want) {
			t.Fatalf("after reply %d the members are %v, want %v", i, m.addr, step.want)
		}
	}
}
