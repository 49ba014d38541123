package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// TLS protects the ports, but not the servers' files.
func TestEncryptedClusterHidesItsFiles(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w, run := newSharedWorld(t), suite.SocketDir(t) // The mount's socket needs a short path.
	if err := os.Chmod(run, 0o755); err != nil {
		t.Fatal(err)
	}
	w.env = append(w.env, "DFS_RUN_DIR="+run)
	dir, mnt := filepath.Join(w.dir, "cluster"), w.mountPoint()
	t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
	w.ok("local", "up", "--dir", dir, "--encrypted", "--chunkservers", "3", "--mount", mnt)
	w.putPrivateFiles()
	w.ok("key", "new")
	masters := []string{w.cluster(dir)["master1"].Address}
	check := func(when string) {
		t.Helper()
		out, err := w.secondUser(masters, `cd cluster
			grep -rlaE 'private words|chunked|PRIVATE KEY|secret' . 2>/dev/null || true
			find . -readable '(' -name '*.log' -o -name access -o -name chunks -o -name packs ')' 2>/dev/null || true`)
		if out != "" || err != nil {
			t.Errorf("%s, another user can read (%v):\n%s", when, err, out)
		}
	}
	check("in a new cluster")

	if out, err := w.secondUser(masters, "dfs admin backup - >/dev/null"); err == nil || !strings.Contains(out, "administrator") {
		t.Errorf("a backup by a user of root's mount: %v\n%s", err, out)
	}

	servers := []string{"chunkserver1", "chunkserver2", "chunkserver3"}
	w.ok(append([]string{"local", "stop", "--dir", dir}, servers...)...)
	open := exec.CommandContext(t.Context(), "sh", "-ec", "mkdir -p chunkserver1/packs; chmod -R go+rX chunkserver? logs")
	open.Dir = dir
	must(open.Output())
	w.ok(append([]string{"local", "start", "--dir", dir}, servers...)...)
	check("with the modes of release 0.8.0")
	if w.ok("cat", "/chunked") != strings.Repeat(privateWords, chunkedWords) {
		t.Error("the file has changed")
	}
}
