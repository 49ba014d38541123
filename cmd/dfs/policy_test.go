package main

import (
	"strings"
	"testing"

	"dfs/chunkserver"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

func TestPolicyCommand(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	r.config.Chunkservers = 7
	r.config.Chunkserver = func(i int, c *chunkserver.Config) { c.Class = strings.Repeat("ssd", i/5) }
	r.placeFiles("/d/f", "/d/sub/g")
	r.succeed(r.root().WriteFile(t.Context(), "/d/large", make([]byte, 2*dfs.InlineMax), 0o644))
	r.expectAll(
		typed{"policy ls", 0, "No directory has a storage policy"},
		typed{"policy get /d/f", 0, "No storage policy applies to /d/f"},
		typed{"policy status --wait /d", 1, "no storage policy applies"},
		typed{"policy set /d", 255, "Specify at least one of"},
		typed{"policy set /d --code 0+2", 255, "0 data fragments: use 2 to 12"},
		typed{"policy set /d --code 4+0", 255, "0 parity fragments: use 1 to 4"},
		typed{"policy set /d --code 40+2", 255, "40 data fragments: use 2 to 12"},
		typed{"policy set /d --code 8+3", 1, "needs 11 chunkservers, but the class default has 5"},
		typed{"policy set /d --code 4+1", 1, "--less-redundancy"},
		typed{"policy set /d --code 3+2 --replication 1", 1, "nothing would be coded"},
		typed{"policy set /d --class tape", 1, "classes: default, ssd"},
		typed{"policy set /d --class a/b", 255, "cannot name a class"},
		typed{"policy set /d --class=", 255, "needs the name of a class"},
		typed{"policy set /d --class ssd --after 30", 255, "such as 12h or 30d"},
		typed{"policy set /d --replication 0", 255, "from 1 to 16"},
		typed{"policy set /d/f --class ssd", 1, "follows the policy of its directory"},
		typed{"policy set /d --class SSD --after 30d --idle-class default --code 3+2", 0, "/d ssd 3 30d default 3+2"},
		typed{"policy get --json /d/sub/g", 0, `"directory":"/d","idle_class":"default","inherited":true`},
		typed{"policy status /d/sub", 0, "It follows the policy of /d."},
		typed{"policy status --wait /d", 0, "the file is not idle yet, such as /d/large"},
		typed{"policy unset /d/sub", 1, "follows that of /d"},
		typed{"policy set /d --class ssd --after 0", 0, "will be replicated again"},
		typed{"policy status --wait", 1, "too few chunkservers for all replicas or fragments, such as /d/large"},
		typed{"setrep 2 /d/large", 0, "Replication 2 set"},
		typed{"policy status --wait --json /d", 0, `"done_files":3`},
		typed{"policy ls", 0, "/d ssd 3 0s ssd -"},
		typed{"policy unset /d", 0, "No storage policy applies to /d"},
	)
}

func TestOnlyAdministratorsSetPolicies(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	r.config.Certificates = true
	r.logIn(auth.Client, "ws1", auth.Users{})
	r.expectAll(
		typed{"policy set / --replication 2", 1, "admin"},
		typed{"policy status", 1, "admin"},
		typed{"policy get /", 0, "No storage policy applies"},
	)
}
