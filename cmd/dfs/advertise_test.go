package main

import (
	"testing"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/daemon"
)

func TestAdvertised(t *testing.T) {
	for _, c := range []struct {
		said, listen, want string
		wrong              bool
	}{
		{"", "127.0.0.1:7410", "", false},
		{"", "10.1.2.3:7410", "", false},
		{"", "0.0.0.0:7410", "127.0.0.1:7410", false}, // the route to the master
		{"", ":7410", "127.0.0.1:7410", false},
		{"10.1.2.3", "0.0.0.0:7410", "10.1.2.3:7410", false},
		{"node2", ":7410", "node2:7410", false},
		{"node2:7499", ":7410", "node2:7499", false},
		{"fd00::2", "[::]:7410", "[fd00::2]:7410", false},
		{"[fd00::2]", "[::]:7410", "[fd00::2]:7410", false},
		{"[fd00::2]:7499", "[::]:7410", "[fd00::2]:7499", false},
		{"0.0.0.0", "0.0.0.0:7410", "", true},
		{"FD00:0::02", "[::]:7410", "[fd00::2]:7410", false},
		{"fd00::2:17410", "[::]:7410", "", true},
		{"fe80::1%eth0", "[::]:7410", "", true},
		{"fe80::1", "[::]:7410", "", true},
		{"10.1.2.3", "0.0.0.0:0", "", true},
		{"", "nonsense", "", true},
	} {
		got, err := daemon.AdvertisedAddr(c.said, c.listen, "a master whose name is gone", "127.0.0.1:7400")
		if got != c.want || (err != nil) != c.wrong {
			t.Errorf("%q, listening on %q: %q, %v", c.said, c.listen, got, err)
		}
	}
}

func TestIsHere(t *testing.T) {
	for advertise, want := range map[string]bool{"": true, "node2:7410": true, "127.0.0.1:7410": true, "127.0.0.2:7410": true, "192.0.2.1:7410": false} {
		if cli.IsLocalAddr(advertise) != want {
			t.Errorf("%q: %v", advertise, !want)
		}
	}
}
