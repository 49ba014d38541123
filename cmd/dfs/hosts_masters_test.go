package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/internal/suite"
)

// TestThreeMachines builds a three-master cluster with the commands that 'dfs init' prints. A mount
// keeps working when the first machine is switched off.
func TestThreeMachines(t *testing.T) {
	suite.Later(t)
	hosts := newHosts(t, 4, ipv4)
	first, user := hosts[0], hosts[3]
	specified := first.must("dfs init", first.dirs()...)
	first.daemon(lineOf(t, specified, "dfs master"))
	first.daemon(lineOf(t, specified, "dfs chunkserver"))
	join := ""
	for line := range strings.Lines(specified) {
		if strings.Contains(line, "dfs1-master-") {
			join = strings.TrimSpace(line)
		}
	}
	began := time.Now()
	for _, h := range hosts[1:3] {
		h.join(join)
	}
	masters := func(h *host, n int, state string) {
		t.Helper()
		eventually(t, func() error {
			out, err := h.typed("dfs admin masters")
			if err == nil && strings.Count(out, state) != n {
				err = fmt.Errorf("not %d %s:\n%s", n, state, out)
			}
			return err
		})
	}
	masters(first, 2, "follows")
	t.Logf("three masters after %v", time.Since(began))
	user.login(first)
	m := user.mount()
	m.await()
	user.must("dfs mkdir /before")
	powerOff(first)
	began = time.Now()
	if err := os.Mkdir(filepath.Join(m.dir, "after"), 0o755); err != nil {
		t.Error(err)
	}
	t.Logf("the first master's machine is off: a directory was made after %v", time.Since(began))
	if entries, err := os.ReadDir(m.dir); err != nil || len(entries) != 2 {
		t.Errorf("the mount has %v, %v", entries, err)
	}
	masters(user, 1, "away")
}
