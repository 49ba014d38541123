package main

import (
	"os"
	"path/filepath"
	"testing"

	"dfs/internal/suite"
)

// dfs local up waited for a restored master before it started the chunkservers, for which that
// master waited.
func TestEncryptedLocalClusterStartsAfterRestore(t *testing.T) {
	suite.Long(t)
	w := newWorld(t)
	dir, backup := filepath.Join(w.dir, "cluster"), filepath.Join(w.dir, "backup")
	t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
	w.ok("local", "up", "--encrypted", "--no-gateway", "--chunkservers", "1", "--dir", dir)
	w.ok("mkdir", "/kept")
	w.ok("admin", "backup", backup)
	masterDir := w.cluster(dir)["master1"].DataDir
	w.ok("local", "down", "--dir", dir)
	if err := os.RemoveAll(masterDir); err != nil {
		t.Fatal(err)
	}
	w.ok("admin", "restore", "--dir", masterDir, backup)

	w.ok("local", "up", "--no-gateway", "--chunkservers", "2", "--dir", dir) // The second one needs a token.
	w.ok("stat", "/kept")
}
