package health

import (
	"strings"
	"testing"

	"dfs/client"
)

func TestUpgradeWithoutTLSNamesTheTrust(t *testing.T) {
	session := func(software, name string) func(*staged) {
		return func(c *staged) {
			c.ClientVersions = []client.ClientVersion{{Software: software, Sessions: 1, Examples: []string{name}}}
		}
	}
	for name, test := range map[string]struct {
		change func(*staged)
		want   bool
	}{
		"finished":          {func(*staged) {}, false},
		"a master":          {func(c *staged) { c.masters[1].Software = "old" }, true},
		"a chunkserver":     {func(c *staged) { c.Servers[1].Software = "old" }, true},
		"an old gateway":    {session("0.8.0+9e4f47af", "dfs gateway"), true},
		"an ancient one":    {session("", "dfs gateway"), true},
		"a new gateway":     {session("0.9.0", "dfs gateway"), false},
		"a later gateway":   {session("0.10.0", "dfs gateway"), false},
		"an old SDK client": {session("0.8.0", "job"), false},
	} {
		for _, encrypted := range []bool{false, true} {
			c := healthy()
			c.Level = 31
			for i := range c.masters {
				c.masters[i].Level = c.Level
			}
			if encrypted {
				c.Servers[0].CertificateEnds = c.now.AddDate(1, 0, 0)
			}
			test.change(c)
			var v Verdict
			v.upgrade(&c.ClusterReport, c.masters)
			if strings.Contains(v.Note, "trusts every local user") != (test.want && !encrypted) {
				t.Errorf("%s, encrypted %v: the note is %q", name, encrypted, v.Note)
			}
		}
	}
}
