package web

import (
	"net/http"
	"testing"

	"dfs/gateway/internal/frontend"
)

// The Activity page showed all users of a gateway as one client.
func TestGatewayLoad(t *testing.T) {
	d := monitored(busyCluster(3))
	d.cfg.Load = func() frontend.Load {
		return frontend.Load{TransferCounts: frontend.TransferCounts{Active: 3, Idle: 256, Waiting: 7}, Users: []frontend.UserLoad{
			{User: "bob", Key: "DFSBOB", Requests: 12, Sent: 5 * mib}, {User: "ann", Key: "DFSANN", Requests: 1},
		}}
	}
	v := browseAs(t, d, nil, 1000)
	v.get("/activity").is(http.StatusOK, "3 active", "256 idle", "7 waiting", "bob DFSBOB", "5 MiB/s", "ann DFSANN")
	v.Path = "/home/ann"
	v.get("/activity").is(http.StatusOK, "ann DFSANN").lacks("bob", "DFSBOB")
}
