package fusefs

import (
	"strings"
	"testing"

	"dfs/client"
)

func TestHostLines(t *testing.T) {
	live := func(rack, addr string) client.ReplicaInfo {
		return client.ReplicaInfo{Rack: rack, Addr: addr, State: client.ReplicaValid}
	}
	servers := []client.ReplicaInfo{live("", "a:1"), {Addr: "dead:1"}, live("/r", "c:1")}
	got := hostLines([]client.ChunkInfo{
		{Index: 5, Replicas: servers},
		{Index: 7, Replicas: servers, Stripe: 1, DataFragments: 2, ParityFragments: 1},
	}, 5)
	if want := "/default-rack/a:1\t/r/c:1\n\n/default-rack/a:1"; strings.TrimRight(string(got), "\n") != want {
		t.Errorf("got %q, want %q", got, want)
	}

	var many []client.ChunkInfo
	for i := range int64(hostsChunks) {
		many = append(many, client.ChunkInfo{Index: i, Replicas: []client.ReplicaInfo{live("", strings.Repeat("h", 250)+":1")}})
	}
	if got := string(hostLines(many, 0)); len(got) > hostsBytes || !strings.HasSuffix(got, ":1") {
		t.Errorf("a full value has %d bytes, or ends within a line", len(got))
	}
}
