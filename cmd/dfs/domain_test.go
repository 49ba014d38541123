package main

import (
	"strings"
	"testing"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/accounts"
)

// TestDomainAccounts uses the names and ids of a Windows domain, each as a user and as a group.
func TestDomainAccounts(t *testing.T) {
	r := newTrashRig(t)
	r.ok("mkdir", "/shared")
	for _, c := range []struct {
		name, inACL string // inACL is the name as getfacl(1) escapes it
		id          uint32
	}{
		{`CORP\alice`, `CORP\\alice`, 1<<31 - 1},
		{`CORP\101234`, `CORP\134101234`, 1 << 31},
		{"john.doe@corp.example", "john.doe@corp.example", 1<<32 - 2},
		{"Domain Users", `Domain\040Users`, 1234400513},
		{"HOST$", "HOST$", 3000000000},
		{"Domänen-Admins", `Dom\303\244nen-Admins`, 1234400512},
		{"R&D, #1", `R&D\054\040\0431`, 1234401234},
	} {
		ids := map[string]uint32{"root": 0, c.name: c.id}
		r.env.User, r.env.IDs = "root", cli.Identity{}
		r.ok("rm", "-r", "-skipTrash", "/shared")
		r.env.Names = accounts.New(accounts.Table{Users: ids, Groups: ids})
		prints := func(want string, args ...string) string {
			t.Helper()
			code, out, errOut := r.run(args...)
			if code != 0 || !strings.Contains(out, want) {
				t.Errorf("%q: exit %d, want %q in\n%s%s", args, code, want, out, errOut)
			}
			return out
		}
		home := "/user/" + c.name
		r.ok("mkdir", "-p", home, "/shared")
		prints(home, "ls", "/user")
		prints(home, "ls", "-d", home+"*")
		prints("", "chown", c.name+":"+c.name, home)
		prints(c.name+":"+c.name, "stat", "%u:%g", home)
		prints("", "chgrp", c.name, "/shared")
		prints("root:"+c.name, "stat", "%u:%g", "/shared")

		prints("", "setfacl", "-m", "u:"+c.inACL+":rwx,d:g:"+c.inACL+":r-x", "/shared")
		acl := r.ok("getfacl", "/shared")
		r.ok("setfacl", "-b", "/shared")
		prints("", "setfacl", "--set", acl, "/shared")
		prints(acl, "getfacl", "/shared")

		r.env.User, r.env.IDs = c.name, cli.Identity{UID: c.id, GID: c.id}
		prints("", "touchz", "f", "/shared/f")
		prints("", "rm", home+"/f")
		prints(c.name, "stat", "%u", home+"/.Trash/Current"+home+"/f")
	}
}
