package main

import (
	"strings"
	"testing"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// Each step starts from the result of the previous one.
func TestACLCommands(t *testing.T) {
	r, _ := newClusterRig(t)
	r.ok("mkdir", "/d")
	const inherited = "default:user::rwx default:group::r-x default:group:crew:rw- default:mask::rwx default:other::r-x"
	for _, step := range []struct{ args, path, want string }{
		{"setfacl -m user:alice:rwx,g:staff:r /d", "/d", "user::rwx user:alice:rwx group::r-x group:staff:r-- mask::rwx other::r-x"},
		{"chmod 740 /d", "/d", "user::rwx user:alice:rwx #effective:r-- group::r-x #effective:r-- group:staff:r-- mask::r-- other::---"},
		{"setfacl -x User:1001 /d", "/d", "user::rwx group::r-x group:staff:r-- mask::r-x other::---"},
		{"setfacl -m m::r /d", "/d", "user::rwx group::r-x #effective:r-- group:staff:r-- mask::r-- other::---"},
		{"setfacl -b /d", "/d", "user::rwx group::r-- other::---"},
		{"setfacl --set u::7,g::5,o:5,d:g:crew:RW /d", "/d", "user::rwx group::r-x other::r-x " + inherited},
		{"touchz /d/f", "/d/f", "user::rw- group::r-x #effective:r-- group:crew:rw- mask::rw- other::r--"},
		{"setfacl -R -m u:bob:rX /d", "/d/f", "user::rw- user:bob:r-- group::r-x group:crew:rw- mask::rwx other::r--"},
		{"setfacl -k /d", "/d", "user::rwx user:bob:r-x group::r-x mask::r-x other::r-x"},
	} {
		r.ok(strings.Fields(step.args)...)
		_, entries, _ := strings.Cut(r.ok("getfacl", step.path), "\nuser::")
		if got := strings.Join(strings.Fields("user::"+entries), " "); got != step.want {
			t.Errorf("after %s:\n got %s\nwant %s", step.args, got, step.want)
		}
	}
	if out := r.ok("ls", "/d"); !strings.Contains(out, "-rw-rwxr--+") {
		t.Errorf("ls shows no +:\n%s", out)
	}
	for spec, want := range map[string]string{
		" , ": "is empty", "u:bob": "is not a valid ACL entry; use a form such as user:ann:rw-", "u:nobody:r": "no such user or group", "x::r": "must be user, group",
		"u:bob:q": "permissions must be", "d:u:bob:r": "only a directory can have a default ACL",
	} {
		if code, _, errOut := r.run("setfacl", "-m", spec, "/d/f"); code == 0 || !strings.Contains(errOut, want) {
			t.Errorf("%q: exit %d, %s", spec, code, errOut)
		}
	}
}

func TestRefusalsNameFlags(t *testing.T) {
	r, _ := newClusterRig(t)
	r.ok("mkdir", "-p", "/d/e")
	r.ok("put", r.local("f", "text"), "/d/e/f")
	masters, err := r.env.RecordedClusters()
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.Dial(t.Context(), client.Config{Caller: &client.Caller{}, Masters: masters, LoginDir: r.env.LoginDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.SetFlags(t.Context(), "/d/e/f", client.Immutable); err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{"rm /d/e/f", "rm -r /d", "mv /d/e/f /g", "chmod 600 /d/e/f", "truncate 0 /d/e/f", "setfacl -m u:bob:r /d/e/f"} {
		if code, _, errOut := r.run(strings.Fields(args)...); code == 0 || !strings.Contains(errOut, "is immutable") {
			t.Errorf("%s: exit %d, %s", args, code, errOut)
		}
	}
}

// TestTestHonorsACLs: test -r and test -w used to look at the mode alone.
func TestTestHonorsACLs(t *testing.T) {
	r := newRig(t)
	r.ok("touchz", "/f")
	r.ok("chmod", "604", "/f")
	r.ok("setfacl", "-m", "u:bob:rw,u:carol:-", "/f")
	for uid, want := range map[uint32]int{1002: cli.ExitDone, 1003: cli.ExitFailed} {
		r.env.IDs = cli.Identity{UID: uid, GID: 2002}
		for _, flag := range []string{"-r", "-w"} {
			if code, _, errOut := r.run("test", flag, "/f"); code != want {
				t.Errorf("test %s as user %d: exit %d, want %d\n%s", flag, uid, code, want, errOut)
			}
		}
	}
}
