package main

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"dfs/cmd/dfs/internal/setup"
)

// TestFirstDay sets up a cluster of three machines and uses it from a fourth. It runs each printed
// command verbatim.
func TestFirstDay(t *testing.T) {
	for name, network := range map[string]string{"IPv4": ipv4, "IPv6": ipv6} {
		t.Run(name, func(t *testing.T) { firstDay(t, newHosts(t, 5, network)) })
	}
}

func firstDay(t *testing.T, hosts []*host) {
	first, user, stranger := hosts[0], hosts[3], hosts[4]
	join := first.initCluster()
	if strings.Contains(join, " [") {
		t.Errorf("a shell would take the address for a pattern: %s", join)
	}
	for _, h := range hosts[1:3] {
		h.join(join)
	}
	user.must(first.must("dfs admin token client ws1"))

	content := []byte(bytesOf(3 << 20))
	file := user.file("content", string(content))
	eventually(t, func() error {
		_, err := user.typed("dfs put -f " + file + " /f")
		return err
	})
	same := func() {
		t.Helper()
		if got := user.must("dfs cat /f"); got != string(content) {
			t.Errorf("read %d bytes, not what was written", len(got))
		}
	}
	same()
	second := hosts[1]
	second.must(first.must("dfs admin token client ws2"))
	for i := range 5 {
		name := fmt.Sprint("/near", i)
		second.must("dfs put " + second.file("content", string(content)) + " " + name)
		if out := second.must("dfs fileinfo " +
			name); !regexp.MustCompile(`\s` + regexp.QuoteMeta(net.JoinHostPort(second.addr, setup.ChunkserverPort)) + ` .*primary`).MatchString(out) {
			t.Errorf("written on %s, and the first replica is elsewhere:\n%s", second.addr, out)
		}
	}
	hosts[2].unplug()
	same()

	for _, c := range []struct {
		who        *host
		line, says string
	}{
		{stranger, "dfs ls --masters " + first.addr + " /", "dfs login"},
		{stranger, join[:len(join)-1] + "!", "copy it again"},
		{user, "dfs admin token client ws2", "is not allowed to do this"},
		{user, join, "exists"},
		{first, "dfs admin expel admin init", "would leave the cluster without an administrator"},
		{first, "dfs admin expel client nobody", "dfs admin members"},
		{first, "dfs join " + second.addr, "missing argument"},
	} {
		if c.line == join {
			c.who.file("etc/chunkserver.toml", "")
		}
		var more []string
		if strings.HasPrefix(c.line, "dfs join") {
			more = c.who.dirs()
		}
		if _, err := c.who.typed(c.line, more...); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", c.line, err)
		}
	}
	// A chunkserver that its peers cannot reach gets a warning, and no data.
	nobody := netip.MustParseAddr(stranger.addr).Next().String()
	stranger.must(join, append(stranger.dirs(), "--advertise", nobody)...)
	unreachable := stranger.daemon("dfs chunkserver --config " + filepath.Join(stranger.dir, "etc", "chunkserver.toml"))
	eventually(t, func() error {
		if text := unreachable.logText(); !strings.Contains(text, "open the port, or correct 'advertise'") {
			return fmt.Errorf("the log of an unreachable chunkserver says %s", text)
		}
		return nil
	})
	if out := first.must("dfs admin report"); strings.Contains(out, net.JoinHostPort(nobody, setup.ChunkserverPort)) {
		t.Errorf("a chunkserver that nobody reaches counts:\n%s", out)
	}
	first.must("dfs admin expel client ws1")
	if _, err := user.typed("dfs ls /"); err == nil || !strings.Contains(err.Error(), "expelled") {
		t.Errorf("after it was expelled: %v", err)
	}

	// The administrator's login is lost, but the master's files remain.
	stranger.must("dfs login --ca-key " + filepath.Join(first.dir, "var/tls/master/ca.pem") + " " + first.addr + " ann")
	if out := stranger.must("dfs admin members"); !regexp.MustCompile(`admin +ann +since`).MatchString(out) {
		t.Errorf("members:\n%s", out)
	}
}
