package web

import (
	"net/http"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/testcluster"
)

func TestClassesAndCodedData(t *testing.T) {
	m := busyCluster(4)
	r := &m.report
	r.Servers[0].Class, r.Servers[0].Used = "<i>ssd", tib
	r.Classes = []client.ClassReport{
		{Name: "default", Servers: 3, LiveServers: 3, Used: 21 * tib, Free: 9 * tib},
		{Name: "<i>ssd", Servers: 1, LiveServers: 1, Used: tib, Free: 3 * tib, OutsideChunks: 5, StuckChunks: 2},
	}
	r.Coding = client.CodingReport{Chunks: 9, Bytes: 2 * tib, FragmentBytes: 3 * tib}
	r.Policies = client.PolicyReport{Policies: 2, DoneBytes: 2 * tib, BlockedPolicies: 1, Blocked: []client.PolicyStatus{
		{Path: "/secret", Reasons: []client.PolicyReason{{Kind: client.ReasonBlocked}}},
	}}
	v := browseAs(t, monitored(m), nil, 1000)
	v.get("/").is(http.StatusOK, "1 storage policy cannot be carried out", "Erasure-coded 2", "Saved against 3 replicas 3").lacks("/secret", "<i>")
	v.get("/servers").is(http.StatusOK, "Classes", "<i>ssd 1 of 1", "5, of which 2 cannot move", "Rack Class").lacks("<i>", "rebalance")
	v.get("/servers/"+client.ServerID(1).String()).is(http.StatusOK, "Class <i>ssd").lacks("<i>")
	browseAs(t, monitored(busyCluster(4)), nil, 1000).get("/servers").is(http.StatusOK).lacks("Class")
}

func TestPagesOfCodedFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, root := startClusterWith(t, testcluster.Config{})
		s := newSite(t, root, "/d")
		s.must(root.MkdirAll(s.ctx, "/d/<b>/sub", 0o755))
		s.must(root.Admin().SetPolicy(s.ctx, "/d/<b>", client.Policy{Code: client.Code{Data: 2, Parity: 1}, LessRedundancy: true}))
		s.must(root.WriteFile(s.ctx, "/d/<b>/f", random(mib), 0o644))
		time.Sleep(5 * time.Minute)
		const dir = "/files/d/%3Cb%3E"
		s.ann.get(dir+"/sub").is(http.StatusOK, "Storage policy", "erasure-coded with 2+1 in the class default", "the policy of /d/<b>").lacks("d/<b>")
		s.ann.get(dir+"/f").is(http.StatusOK, "1 erasure-coded", "code 2+1").lacks("under-replicated")
		s.ann.get("/quotas").is(http.StatusOK, "dfs policy status /").lacks("2+1")
		browseAs(t, s.ann.d, root, 0).get("/quotas").is(http.StatusOK, "Storage policies", "/d/<b>", "2+1", "done, which saves")
		s.must(c.KillChunkserver(s.ctx, 0))
		s.ann.get(dir+"/f").is(http.StatusOK, "1 under-replicated", "2 of 3 fragments")
		s.must(c.KillChunkserver(s.ctx, 1))
		s.ann.get(dir+"/f").is(http.StatusOK, "1 of 3 fragments, and 2 are needed")
	})
}

func TestOverviewSaysWhatChunksSurvive(t *testing.T) {
	m := busyCluster(4)
	m.report.Margin = &client.Margin{Chunkservers: 2, Machines: 1}
	browseAs(t, monitored(m), nil, 1000).get("/").is(http.StatusOK, "Every chunk survives the loss of 2 chunkservers or 1 machine, but not of a rack")
}
