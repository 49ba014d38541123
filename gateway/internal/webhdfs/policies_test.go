package webhdfs

import (
	"testing"

	"dfs/client"
)

func TestPolicies(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	must(t, g.root.MkdirAll(t.Context(), "/p/sub", 0o755))
	must(t, g.root.WriteFile(t.Context(), "/p/f", nil, 0o644))
	const root = "&user.name=root"
	g.play(t, "/p",
		do("GET .?op=GETALLSTORAGEPOLICY", 200, `{"BlockStoragePolicies":{"BlockStoragePolicy":[{"copyOnCreateFile":false,"creationFallbacks":[],"id":2,"name":"COLD"`),
		do("GET .?op=GETECPOLICIES", 200, `{"ErasureCodingPolicies":{"ErasureCodingPolicyInfo":[`, `"state":"ENABLED"`, `"name":"RS-6-3-1024k"`),
		do("GET .?op=GETECCODECS", 200, `{"ErasureCodingCodecs":{"rs":`),
		do("GET .?op=GETSTORAGEPOLICY", 200, `"id":7,"name":"HOT"`),
		do("GET .?op=GETECPOLICY", 200, "null"),
		do("GET ./nope?op=GETECPOLICY", 404, "FileNotFoundException"),
		do("PUT .?op=ENABLEECPOLICY&ecpolicy=RS-4-2-1024k", 200),
		do("PUT .?op=SETECPOLICY&ecpolicy=replication", 403, "Superuser"),
		do("POST .?op=UNSETSTORAGEPOLICY", 403, "Superuser"),
		do("PUT .?op=SETECPOLICY&ecpolicy=RS-4-0-1024k"+root, 400, "use 1 to 4"),
		do("PUT .?op=SETECPOLICY"+root, 403, "needs 9 chunkservers"),
		do("PUT .?op=SETSTORAGEPOLICY"+root, 400, "Required param storagepolicy"),
		do("PUT .?op=SETSTORAGEPOLICY&storagepolicy=WARM"+root, 400, "mixes types of storage"),
		do("PUT ./f?op=SETSTORAGEPOLICY&storagepolicy=HOT"+root, 403, "only directories have policies"),
		do("PUT ./nope?op=SETSTORAGEPOLICY&storagepolicy=HOT"+root, 404, "FileNotFoundException"),
	)
	must(t, g.root.Admin().SetPolicy(t.Context(), "/p", client.Policy{Replication: 2}))
	g.play(t, "/p",
		do("PUT .?op=SETECPOLICY&ecpolicy=XOR-2-1-1024k"+root, 200),
		do("PUT .?op=SETSTORAGEPOLICY&storagepolicy=HOT"+root, 200),
		do("PUT .?op=SATISFYSTORAGEPOLICY", 200),
		do("GET ./sub?op=GETECPOLICY", 200, `{"cellSize":1048576,"codecName":"xor","id":4,"name":"XOR-2-1-1024k","numDataUnits":2,"numParityUnits":1`),
		do("GET .?op=GETCONTENTSUMMARY", 200, `"ecPolicy":"XOR-2-1-1024k"`),
		do("POST .?op=UNSETECPOLICY"+root, 200),
		do("GET .?op=GETECPOLICY", 200, "null"),
	)
	if p, err := g.root.Admin().PolicyAt(t.Context(), "/p"); err != nil || p == nil || p.Replication != 2 {
		t.Errorf("the rest of the policy: %+v, %v", p, err)
	}
}

func TestBlockWithTooFewFragments(t *testing.T) {
	for valid, want := range []bool{true, true, false, false} {
		b := block{chunk: client.ChunkInfo{Chunk: 1, Stripe: 2, DataFragments: 2, ParityFragments: 1, Replicas: make([]client.ReplicaInfo, valid)}}
		if b.corrupt() != want {
			t.Errorf("with %d fragments of 2+1, corrupt is %v", valid, !want)
		}
	}
}
