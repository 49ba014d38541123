package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestMachineReplaced replaces one of three machines, with a single-use token. The command fails
// halfway the first time, and the test repeats it.
func TestMachineReplaced(t *testing.T) {
	hosts := newHosts(t, 4, ipv4)
	first, old, next := hosts[0], hosts[2], hosts[3]
	newCluster(t, hosts[:3])
	content := strings.Repeat("what was stored ", 1<<16)
	first.must("dfs put " + first.file("content", content) + " /f")
	server := func(h *host) (id string) {
		t.Helper()
		m := regexp.MustCompile(regexp.QuoteMeta("("+h.addr+")") + `\n.*\nServer: (\S+)\n`).FindStringSubmatch(first.must("dfs admin report"))
		if m == nil {
			return ""
		}
		return m[1]
	}
	id := server(old)
	first.must("dfs admin settings set dead_after=3s")
	join := strings.TrimSpace(first.must("dfs admin token chunkserver")) + " --replace " + old.addr
	if _, err := next.typed(join, next.dirs()...); err == nil || !strings.Contains(err.Error(), "is live. Run 'dfs admin drain "+id+"'") {
		t.Errorf("while the old machine is alive: %v", err)
	}
	powerOff(old)

	etc := filepath.Join(next.dir, "etc")
	if err := errors.Join(os.RemoveAll(etc), os.Symlink(filepath.Join(next.dir, "missing", "etc"), etc)); err != nil { // no configuration can be written there
		t.Fatal(err)
	}
	eventually(t, func() error {
		_, err := next.typed(join, next.dirs()...)
		if err != nil && strings.Contains(err.Error(), etc) {
			return nil
		}
		return err
	})
	if err := os.Remove(etc); err != nil {
		t.Fatal(err)
	}
	next.join(join)
	first.healthy()
	if got := server(next); got != id || server(old) != "" {
		t.Errorf("the new machine is chunkserver %s, the old one was %s:\n%s", got, id, first.must("dfs admin report"))
	}
	if out := first.must("dfs fileinfo /f"); strings.Count(out, next.addr) != 1 {
		t.Errorf("the new machine has no copy:\n%s", out)
	}

	// The old machine returns: it is switched on first, and connected afterwards.
	says := func(what string) {
		t.Helper()
		eventually(t, func() error {
			if text := old.servers[0].logText(); !strings.Contains(text, what) {
				return fmt.Errorf("the old machine's log says %s", text)
			}
			return nil
		})
	}
	old.servers[0].start()
	says("cannot reach any master")
	old.plug()
	says("has joined again with another certificate")
	// The old machine tries to rejoin. With its data it would displace the new machine, and with it
	// the replicas that only the new one has.
	if err := os.Remove(filepath.Join(old.dir, "etc", "chunkserver.toml")); err != nil {
		t.Fatal(err)
	}
	join = strings.TrimSpace(first.must("dfs admin token chunkserver"))
	if _, err := old.typed(join, old.dirs()...); err == nil || !strings.Contains(err.Error(), "is running at "+next.addr) {
		t.Errorf("the old machine joins anew: %v", err)
	}
	if got := server(next); got != id {
		t.Errorf("after the old machine has come back chunkserver %s is the new one", got)
	}
	if got := first.must("dfs cat /f"); got != content {
		t.Errorf("read %d bytes, not what was written", len(got))
	}
}
