package main

import (
	"flag"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

var upgradeFrom = flag.String("upgrade-from", "",
	"a commit whose servers TestUpgrade replaces by this build's; empty: it is skipped, for building them takes a while")

// buildOld builds the dfs of a commit.
func buildOld(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	program := filepath.Join(dir, "dfs")
	cmd := exec.Command("sh", "-euc", `git -C ../.. archive "$1" | tar x -C "$0"; cd "$0"; go build -o "$2" ./cmd/dfs`, dir, commit, program+"-"+commit)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", commit, err, out)
	}
	return program + "-" + commit
}

// TestUpgrade: the servers of an older build are replaced one by one, the master first, while
// programs work on a mount of that build; then the mount is.
func TestUpgrade(t *testing.T) {
	if *upgradeFrom == "" {
		t.Skip("say from what: go test ./cmd/dfs -run TestUpgrade -upgrade-from HEAD~20")
	}
	old := buildOld(t, *upgradeFrom)
	hosts := newHosts(t, 5, ipv4)
	for _, h := range hosts {
		h.program = old
	}
	first, user := hosts[0], hosts[4]
	newCluster(t, hosts[:4])
	user.login(first)
	l := beginWorkload(user.mount())
	l.awaitProgress()
	for _, h := range hosts[:4] {
		h.program = ""
		for _, d := range h.servers { // the first host's are the master and a chunkserver
			if err := d.end(syscall.SIGTERM); err != nil {
				t.Errorf("%s: %v", d.line, err)
			}
			d.start()
			first.healthy()
			l.awaitProgress()
		}
	}
	user.program = ""
	l.end()
	first.healthy()
}
