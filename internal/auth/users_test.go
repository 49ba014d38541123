package auth_test

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

func TestUsers(t *testing.T) {
	type who struct {
		uid, gid uint32
		groups   []uint32
	}
	nobody := who{auth.Nobody, auth.Nobody, nil}
	root, ann := who{0, 0, []uint32{0}}, who{1000, 1000, []uint32{27, 0, 4}}
	for _, c := range []struct {
		users     string
		root, ann who
	}{
		{"", root, ann},
		{auth.AllButRoot().String(), nobody, who{1000, 1000, []uint32{27, 4}}},
		{"1000-1999", nobody, who{1000, 1000, []uint32{27, 4}}},
		{"1000-1999;groups=1000-1999", nobody, who{1000, 1000, nil}},
		{"1000-1999;groups=4,20-30;read-only", nobody, who{1000, auth.Nobody, []uint32{27, 4}}},
		{";read-only", root, ann},
		{";path=/a%3Bb/%25%20%FF/%252F;gateway", root, ann},
		{"2000-2000", nobody, nobody},
		{"1001:1001,27", who{1001, 1001, []uint32{27}}, who{1001, 1001, []uint32{27}}},
	} {
		u, err := auth.ParseUsers(c.users)
		if err != nil || u.String() != c.users {
			t.Fatalf("%q is read as %q, %v", c.users, u, err)
		}
		for _, x := range []struct{ is, want who }{{root, c.root}, {ann, c.ann}} {
			uid, gid, groups := u.As(x.is.uid, x.is.gid, slices.Clone(x.is.groups))
			if uid != x.want.uid || gid != x.want.gid || !slices.Equal(groups, x.want.groups) {
				t.Errorf("users %q: %v counts as %d %d %v, want %v", c.users, x.is, uid, gid, groups, x.want)
			}
		}
	}
	if _, gid, _ := auth.AllButRoot().As(1000, 0, nil); gid != auth.Nobody {
		t.Errorf("the group of root is believed: %d", gid)
	}
	for text, want := range map[string]auth.Users{"0-5": {}, "0:0": {}, "0-4294967295": {}} { // root may do everything
		if u, err := auth.ParseUsers(text); err != nil || !u.Everybody() || u.String() != want.String() {
			t.Errorf("%q: %v %v", text, u, err)
		}
	}
	for _, bad := range []string{
		"ann", "5", "5-", "7-5", "5:", "5:x", "-5", "5-4294967296",
		"5:" + strings.Repeat("1,", auth.MaxGroups) + "1",
		"1-5;groups=", "1-5;groups=0", "1-5;groups=9-7", "1-5;write-only",
		";path=", ";path=a", ";path=/a/..", ";path=/%zz", ";path=/%00",
	} {
		if u, err := auth.ParseUsers(bad); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("%.40q is read as %v, %v", bad, u, err)
		}
	}
}

// TestIdentityOfUsers: a certificate names the users for which its holder may act. For all users,
// its form is unchanged.
func TestIdentityOfUsers(t *testing.T) {
	for users, want := range map[string]string{
		"":             "dfs://0000000000000001/client/ws1/3",
		"1-4294967295": "dfs://0000000000000001/client/ws1/3?users=1-4294967295",
		"1000:1000,27": "dfs://0000000000000001/client/ws1/3?users=1000:1000,27",
	} {
		i := auth.Identity{Cluster: dfs.ClusterID(1), Role: auth.Client, ID: "ws1", Admission: 3, Users: users}
		if i.String() != want {
			t.Errorf("%s, want %s", i, want)
		}
		if back, err := auth.ParseIdentity(want); err != nil || back != i {
			t.Errorf("%s is read as %v, %v", want, back, err)
		}
	}
	for _, bad := range []string{
		"dfs://0000000000000001/client/ws1/3?users=0-5",
		"dfs://0000000000000001/client/ws1/3?x=1", "dfs://0000000000000001/client/ws1/3?users=01-5",
	} {
		if i, err := auth.ParseIdentity(bad); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("%s is read as %v", bad, i)
		}
	}
	if u := auth.AllButRoot(); u.Has(0) || !u.Has(1) || !u.Has(math.MaxUint32) {
		t.Errorf("%v", u)
	}
}

// TestUsersInCertificates: a certificate has all of its holder's limits, and its URI only what
// chunkservers of earlier releases parse. To them, any limited holder is limited to some users.
func TestUsersInCertificates(t *testing.T) {
	ca, err := auth.NewCA(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	many := auth.Users{First: 1000, Last: 1000, Groups: make([]uint32, auth.MaxGroups)}
	for i := range many.Groups {
		many.Groups[i] = math.MaxUint32 - uint32(i)
	}
	for users, uri := range map[string]string{
		"":                           "",
		"1000-1999":                  "?users=1000-1999",
		"1000-1999;groups=1000-1999": "?users=1000-1999",
		"1000:27;read-only":          "?users=1000:27",
		";read-only":                 "?users=1-4294967295",
		";path=/a%3B%FF":             "?users=1-4294967295",
		";gateway":                   "",
		"1000:27;path=/a;gateway":    "?users=1000:27",
		many.String():                "?users=1000:4294967295",
	} {
		i := auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 3, Users: users}
		h, err := ca.Admit(i, time.Now(), time.Hour)
		if err != nil {
			t.Errorf("%.40q: %v", users, err)
			continue
		}
		if got := h.Identity(); got != i || got.String() != "dfs://0000000000000001/client/ws1/3"+uri {
			t.Errorf("%.40q comes back as %.40q, and the URI is %.80s", users, got.Users, got)
		}
	}
}

// TestSamePerson: a machine stays the same when it logs in again, and so does each of its users,
// whatever the user's groups.
func TestSamePerson(t *testing.T) {
	as := func(role auth.Role, name string, admission uint64, users string) string {
		return auth.Identity{Cluster: 1, Role: role, ID: name, Admission: admission, Users: users}.String()
	}
	machine, ann := as(auth.Client, "ws1", 1, "1000-1999"), as(auth.Client, "ws1", 1, "1000:1000")
	for other, want := range map[string][2]bool{
		as(auth.Client, "ws1", 2, "1000-2999"):    {true, false},
		as(auth.Client, "ws1", 2, ""):             {true, false},
		as(auth.Client, "ws1", 2, "1000:1000,27"): {false, true},
		as(auth.Client, "ws1", 1, "1001:1000"):    {false, false},
		as(auth.Client, "ws1000", 1, "1000-1999"): {false, false},
		as(auth.Client, "ws1000", 1, "1000:1000"): {false, false},
		as(auth.Admin, "ws1", 1, ""):              {false, false},
		"":                                        {false, false},
	} {
		if got := [2]bool{auth.SamePerson(machine, other), auth.SamePerson(other, ann)}; got != want {
			t.Errorf("%s: %v, want %v", other, got, want)
		}
	}
}
