package gateway

import (
	"net/http"
	"net/url"
	"os/user"
	"testing"

	"dfs/internal/accounts"
	"dfs/internal/dfserr"
)

func TestAdvertisedS3Host(t *testing.T) {
	for listen, want := range map[string]string{":9000": "files.example.org", "[::]:9000": "files.example.org", "192.0.2.1:9000": "192.0.2.1"} {
		g := &Gateway{public: &url.URL{Host: "files.example.org:8443"}}
		g.cfg.Listen, g.cfg.S3.Listen = ":8443", listen
		if got := g.s3Names()[0]; got != want {
			t.Errorf("S3 on %s advertises %s, want %s", listen, got, want)
		}
	}
}

type groupsAway struct{ accounts.Table }

func (groupsAway) GroupsOf(*user.User) ([]string, error) { return nil, dfserr.ErrUnavailable }

func TestUnknownGroupsRefuseTheRequest(t *testing.T) {
	g := new(Gateway)
	g.cfg.Names = accounts.New(groupsAway{accounts.Table{Users: map[string]uint32{"ann": ann}}})
	if _, refused := g.namedPrincipal("ann"); refused == nil || refused.status != http.StatusServiceUnavailable {
		t.Errorf("the refusal is %+v, want status 503", refused)
	}
}
