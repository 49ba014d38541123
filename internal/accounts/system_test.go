package accounts

import (
	"fmt"
	"os"
	"os/user"
	"strconv"
	"strings"
	"testing"
)

func TestBeyondFiles(t *testing.T) {
	for conf, want := range map[string]bool{
		"": false,
		"passwd: files systemd\ngroup: files [SUCCESS=merge] systemd\nhosts: files dns\n": false,
		"passwd:files # sss\n#group: ldap\n":                                              false,
		"passwd:\tfiles sss\r\n":                                                          true,
		"passwd: files\n group : files [ NOTFOUND=return ] winbind":                       true,
	} {
		if got := usesNameService(conf); got != want {
			t.Errorf("%q: %v", conf, got)
		}
	}
}

// TestAccountsOnAServer: a static binary used to find neither the names nor the groups of accounts
// in a name service.
func TestAccountsOnAServer(t *testing.T) {
	const ann, crew = "ann@corp:*:7100001:7100513:Ann:/home/ann:/bin/sh", "crew@corp:*:7100600:ann@corp"
	asked := map[string]int{}
	n := New(&system{run: func(program string, args ...string) (string, error) {
		command := program + " " + strings.Join(args, " ")
		asked[command]++
		return map[string]string{
			"getent passwd -- 7100001": ann, "getent passwd -- ANN@corp": ann,
			"getent group -- 7100600": crew, "getent group -- crew@corp": crew,
			"id -G -- ann@corp": "7100513 7100600",
			"id -u -- 7100001":  "7100001", "id -u -- 20231234": "7100003", "getent passwd -- 7100003": "20231234:*:7100003:7100513:",
		}[command], nil
	}})
	for _, c := range []struct{ got, want string }{
		{n.User(7100001), "ann@corp"},
		{n.User(7100002), "7100002"},
		{n.User(0), "root"},
		{n.Group(7100600), "crew@corp"},
		{fmt.Sprint(n.Account("ANN@corp")), "7100001 true"},
		{fmt.Sprint(n.Account("7100001")), "0 false"},
		{fmt.Sprint(n.UID("7100001")), "7100001 true"},
		{fmt.Sprint(n.UID("20231234")), "7100003 true"}, // a student's number as the name
		{fmt.Sprint(n.GID("crew@corp")), "7100600 true"},
		{fmt.Sprint(n.GroupsOf(7100001)), "[7100513 7100600]"},
		{fmt.Sprint(asked["getent passwd -- 7100001"], asked["getent passwd -- 0"]), "1 0"},
	} {
		if c.got != c.want {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}
}

// TestOwnAccountIgnoresEnvironment: in a static binary, os/user names the process's own user after
// $USER if /etc/passwd lacks that user.
func TestOwnAccountIgnoresEnvironment(t *testing.T) {
	s := &system{run: func(string, ...string) (string, error) {
		return `CORP\bob:*:3000000000:513::/home/CORP/bob:/bin/sh`, nil
	}}
	guess := func(name string) (*user.User, error) {
		return &user.User{Username: name, Uid: strconv.Itoa(os.Getuid())}, nil
	}
	if u, err := s.user(guess, `corp\BOB`, true); err != nil || u.Uid != "3000000000" || u.HomeDir != "/home/CORP/bob" {
		t.Errorf("got %+v, %v", u, err)
	}
}

// A user whose lookup failed used to lose all groups, also one that an ACL denies.
func TestFailedLookupOfGroups(t *testing.T) {
	for _, failing := range []string{"getent", "id"} {
		n := New(&system{run: func(program string, _ ...string) (string, error) {
			if program == failing {
				return "", os.ErrDeadlineExceeded
			}
			return map[string]string{"getent": "ann:*:7100001:513:", "id": "513 600"}[program], nil
		}})
		if groups, err := n.Groups(7100001); err == nil {
			t.Errorf("without %s, the groups are %v", failing, groups)
		}
		failing = ""
		if got := fmt.Sprint(n.Groups(7100001)); got != "[513 600] <nil>" {
			t.Error("afterwards they are", got)
		}
	}
}
