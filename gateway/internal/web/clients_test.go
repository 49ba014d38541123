package web

import (
	"net/http"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/testcluster"
)

func TestClientsPageIsForRoot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, root := startClusterWith(t, testcluster.Config{})
		s := newSite(t, root, "/d")
		root.ReportUsers(func() []client.UserLoad { return []client.UserLoad{{User: "1001", Written: 2048}} })
		f, err := root.OpenFile(s.ctx, "/d/<b>.db", os.O_RDWR|os.O_CREATE, 0o600)
		s.must(err)
		defer f.Close()
		_, err = f.Lock(s.ctx, client.ExclusiveLock)
		s.must(err)
		time.Sleep(15 * time.Second)

		admin := browseAs(t, s.ann.d, root, 0)
		admin.get("/clients").is(ok, "gateway", "bob:", "2 KiB/s written", "/d/<b>.db", "holds FLOCK WRITE", "open to write").lacks("<b>.db")
		admin.get("/clients?path=/none").is(http.StatusNotFound)
		admin.get("/clients?path=d").is(http.StatusBadRequest, "must begin with a slash")
		admin.Path = "/d"
		for _, other := range []*browser{s.ann, admin} {
			other.get("/clients").is(ok, "only for root", "dfs admin open-files").lacks(".db", "bob")
		}
	})
}
