package main

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/master"
)

func TestExpireCommand(t *testing.T) {
	r := newRig(t)
	var ahead atomic.Int64
	r.config.Master = func(c *master.Config) {
		c.Clock = func() time.Time { return recordedAt.Add(time.Duration(ahead.Load())) }
	}
	r.placeFiles("/d/f", "/d/tmp/g")
	ahead.Store(int64(30 * time.Second)) // too little to count as a jump
	r.expectAll(
		typed{"expire", 0, "You have no expiry rules"},
		typed{"expire --plan /d", 1, "has no expiry rule"},
		typed{"expire --after 30 /d", 255, "such as 12h or 30d"},
		typed{"expire --after 1d", 255, "Specify the directory"},
		typed{"expire --after 1d --prefix= /d", 255, "prefix"},
		typed{"expire --after 1d --remove /d", 255, "only one of"},
		typed{"expire --after 1d /d/f", 1, "Is not a directory"},
		typed{"expire --after 20s --plan /d", 0, "/d/tmp/g 2 files with 12 B would be deleted now"},
		typed{"expire --after 20s --prefix tmp/ --plan --json /d", 0, `"path":"/d/tmp/g"`},
		typed{"expire --after 20s /d", 1, "files such as /d/f would expire at once"},
		typed{"expire /d", 0, "has no expiry rule"},
		typed{"expire --after 30d /d", 0, "/d - 30d root ok"},
		typed{"expire --after 12h --prefix tmp/ /d", 0, "/d - 30d root ok /d tmp/ 12h root ok"},
		typed{"expire --json", 0, `"after_seconds":43200`},
		typed{"expire --remove --prefix other /d", 1, "no clause with the prefix"},
		typed{"expire --remove --prefix tmp/ /d", 0, "/d - 30d root ok"},
		typed{"chown 1000 /d", 0, ""},
		typed{"expire /d", 0, "paused: the directory's owner has changed"},
		typed{"expire --after 20s -f --prefix none /d", 0, "/d none 20s root ok"},
		typed{"expire --remove /d /d/tmp", 255, "Only --resume takes several"},
		typed{"expire --remove /d", 0, "has no expiry rule"},
	)
	r.wantFiles("/d", "f", "tmp/g")
}

func TestExpireKeepsUsersAndClauses(t *testing.T) {
	r := newRig(t)
	var ahead atomic.Int64
	r.config.Master = func(c *master.Config) {
		c.Clock = func() time.Time { return recordedAt.Add(time.Duration(ahead.Load())) }
	}
	r.placeFiles("/d/f", "/e/f", "/old/f")
	r.ok("chown", "alice", "/d", "/e", "/old")
	alice, day := r.root().As(client.Caller{UID: 1001}), 24*time.Hour
	r.succeed(
		alice.Admin().SetExpiry(t.Context(), "/d", []client.ExpiryClause{
			{Name: "web", Prefix: "web/", Age: day}, {Prefix: "x/", Age: day},
		}, client.ExpiryOptions{TrashUser: "alice"}),
		alice.Admin().SetExpiry(t.Context(), "/e", []client.ExpiryClause{{Prefix: "tmp/", Age: day}}, client.ExpiryOptions{TrashUser: "alice"}),
		alice.Admin().SetExpiry(t.Context(), "/old", []client.ExpiryClause{{Age: 20 * time.Second}}, client.ExpiryOptions{TrashUser: "alice"}),
	)
	r.expect("expire --after 2d --prefix y/ /d", 1, "the rule of /d acts as alice and would then act as root; -f accepts that")
	r.ok("chown", "bob", "/d", "/e", "/old")
	r.ok("chown", "alice", "/d", "/e", "/old")
	ahead.Store(int64(30 * time.Second))
	r.expectAll(
		typed{"expire --remove --prefix x/ /d", 0, "STATE /d web/ 1d alice paused"},
		typed{"expire --resume /d", 1, "acts as alice and would then act as root"},
		typed{"expire --resume /old", 1, "may then act as root, and files such as /old/f would expire at once"},
	)
	r.env.IDs.UID = 1001
	r.expectAll(
		typed{"expire --resume /old /d /e", 1, "STATE /d web/ 1d alice ok /e tmp/ 1d alice ok"},
		typed{"expire /old", 0, "alice paused"},
		typed{"expire --after 2d --prefix web/ --json /d", 0, `"name":"web"`},
	)
	r.env.IDs.UID = 0
	r.expectAll(
		typed{"expire --resume -f /d", 0, "/d web/ 2d alice ok"},
		typed{"chown bob /d /e", 0, ""},
		typed{"expire --resume -f /d", 0, "The rule of /d now acts as root instead of alice. The rule of /d is no longer paused."},
	)
	r.env.IDs.UID = 1002
	r.expectAll(
		typed{"expire --resume /e", 1, "acts as alice and may then act as bob"},
		typed{"expire --resume -f /e", 0, "STATE /e tmp/ 1d bob ok"},
	)
}

// An incremental sync used to trust its record although a rule had deleted copies.
func TestSyncDistrustsAnExpiringCopy(t *testing.T) {
	r := newRig(t)
	r.placeFiles("/s/sub/f", "/d/other")
	r.ok("snapshot", "create", "/s", "1")
	const sync = "sync --incremental /s/.snapshot/1 /d/copy"
	r.expect(sync, 0, "Copied 1 file")
	r.ok("expire", "--after", "1d", "--prefix", "copy2/", "/d")
	r.expect(sync+" --json", 0, `"incremental":true`)
	for _, rule := range []string{"--prefix co /d", "--prefix copy/sub/ /d", "/d/copy", "/d/copy/sub"} {
		args := strings.Fields(rule)
		dir := args[len(args)-1]
		r.ok(append([]string{"expire", "--after", "1d"}, args...)...)
		r.ok("rm", "/d/copy/sub/f")
		r.expect(sync, 0, "may have lost files to the expiry rule of "+dir+"; comparing all files")
		r.wantFiles("/d/copy", "sub/f")
		r.ok("rm", "/d/copy/sub/f")
		r.ok("expire", "--remove", dir)
		r.expect(sync, 0, "Copied 1 file")
	}
}

func TestKeyListShowsTheParent(t *testing.T) {
	r := newRig(t)
	parent, secret, err := r.root().AccessKeys().Create(t.Context(), client.KeyOptions{Life: time.Hour})
	if err == nil {
		_, _, err = r.root().Gateway().MakeChildKey(t.Context(), client.KeyProof(parent.ID, secret), client.KeyOptions{Life: time.Hour})
	}
	if err != nil {
		t.Fatal(err)
	}
	if out := r.ok("key", "list") + r.ok("key", "list", "--json"); !strings.Contains(out, "key "+parent.ID) || !strings.Contains(out, `"parent":"`+parent.ID) {
		t.Errorf("key list prints\n%s", out)
	}
}
