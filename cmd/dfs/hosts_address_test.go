package main

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/internal/suite"
)

// replicasOf returns the chunkservers, by id, that have good replicas of all chunks of a file, as
// this host sees them.
func (h *host) replicasOf(file string) ([]string, error) {
	h.t.Helper()
	out, err := h.typed("dfs fileinfo --json " + file)
	if err != nil {
		return nil, err
	}
	var info struct {
		Chunks []struct {
			Replicas []struct{ Server, Address, State string }
		}
	}
	if err := json.Unmarshal([]byte(out), &info); err != nil {
		return nil, err
	}
	var servers []string
	for _, c := range info.Chunks {
		for _, r := range c.Replicas {
			if r.State != "valid" {
				return nil, fmt.Errorf("%s is %s at %s", file, r.State, r.Address)
			}
			servers = append(servers, r.Server)
		}
	}
	slices.Sort(servers)
	return servers, nil
}

// sameReplicas waits until the host sees good replicas of /f on the same chunkservers as before.
func (h *host) sameReplicas(want []string) {
	h.t.Helper()
	eventually(h.t, func() error {
		got, err := h.replicasOf("/f")
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("replicas are on %v, and were on %v", got, want)
		}
		return err
	})
}

// inNet returns an address with the prefix length of the hosts' networks.
func inNet(address string) netip.Prefix { return netip.MustParsePrefix(address + "/24") }

// TestNewAddresses: a chunkserver that returns with another address keeps its replicas, and no
// other process needs a restart.
func TestNewAddresses(t *testing.T) {
	hosts := newHosts(t, 4, ipv4)
	first, specified, silent, user := hosts[0], hosts[1], hosts[2], hosts[3]
	join := first.initCluster()
	specified.join(join, "--advertise", specified.addr)
	silent.join(join)
	first.healthy()
	user.login(first)
	user.must("dfs put " + user.file("content", strings.Repeat("x", 100_000)) + " /f")
	var replicas []string
	eventually(t, func() (err error) {
		if replicas, err = user.replicasOf("/f"); err == nil && len(replicas) < 3 {
			err = fmt.Errorf("%d replicas", len(replicas))
		}
		return err
	})
	for i, h := range []*host{specified, silent} {
		server := h.servers[0]
		if err := server.end(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		before := h.addr
		h.changeAddress(inNet(before), inNet(fmt.Sprint("10.77.0.", 100+i)))
		if h == specified {
			settings := filepath.Join(h.dir, "etc", "chunkserver.toml")
			text, err := os.ReadFile(settings)
			if err != nil || strings.Count(string(text), before) != 1 {
				t.Fatalf("%v: want %s once in\n%s", err, before, text)
			}
			h.file("etc/chunkserver.toml", strings.Replace(string(text), before, h.addr, 1))
		}
		server.start()
		first.healthy()
		user.sameReplicas(replicas)
		if out := user.must("dfs fileinfo /f"); !strings.Contains(out, h.addr+":") || strings.Contains(out, before+":") {
			t.Errorf("%s is %s now:\n%s", before, h.addr, out)
		}
	}
}

// TestNames uses host names that resolve to one address for servers and to another for clients.
// When the machines change addresses, no process needs a restart.
func TestNames(t *testing.T) {
	suite.Soak(t)
	hosts := newHosts(t, 4, ipv4)
	servers, user := hosts[:3], hosts[3]
	names := func() {
		var lines []string
		for i, h := range servers {
			lines = append(lines, fmt.Sprint(h.addr, " store", i))
		}
		for _, h := range servers {
			h.setHostsFile(lines...)
		}
	}
	names()
	for i, h := range servers {
		h.addAddress(inNet(fmt.Sprint("10.78.0.", 10+i)))
	}
	user.changeAddress(inNet(user.addr), inNet("10.78.0.1"))
	user.setHostsFile("10.78.0.10 store0", "10.78.0.11 store1", "10.78.0.12 store2")

	join := servers[0].initCluster("--advertise", "store0")
	for i, h := range servers[1:] {
		h.join(join, "--advertise", fmt.Sprint("store", i+1))
	}
	servers[0].healthy()
	user.login(servers[0])
	content := user.file("content", strings.Repeat("x", 100_000))
	user.must("dfs put " + content + " /f")
	replicas, err := user.replicasOf("/f")
	if err != nil || len(replicas) != 3 {
		t.Errorf("%v, %v", replicas, err)
	}
	for i, h := range servers[:2] { // the master's machine is the first
		h.changeAddress(inNet(h.addr), inNet(fmt.Sprint("10.77.0.", 100+i)))
	}
	names()
	begin := time.Now()
	user.must("dfs put " + content + " /g")
	t.Logf("written after %v", time.Since(begin))
	for _, file := range []string{"/f", "/g"} {
		if got := user.must("dfs cat " + file); len(got) != 100_000 {
			t.Errorf("%s has %d bytes", file, len(got))
		}
	}
	user.sameReplicas(replicas)
	t.Logf("as before after %v", time.Since(begin))
}
