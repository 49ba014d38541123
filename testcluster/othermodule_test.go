package testcluster_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"dfs/internal/suite"
	"dfs/testcluster"
)

// TestOtherModule builds a program in a module of its own, which reaches package client by a
// replace line, and runs it on a cluster.
func TestOtherModule(t *testing.T) {
	suite.Long(t)
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	copyIn := func(from, to string) {
		text, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, to), text, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	copyIn("testdata/othermodule/main.go", "main.go")
	copyIn("testdata/othermodule/programs.go", "programs.go")
	copyIn("../go.mod", "go.mod") // with all that is needed, as go mod tidy would write it: the test downloads nothing
	copyIn("../go.sum", "go.sum")
	run := func(name string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off", "GOPROXY=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
	}
	run("go", "mod", "edit", "-module=example.org/other", "-require=dfs@v0.0.0", "-replace=dfs="+root)
	run("go", "build", "-mod=mod", "-o", "other", ".")

	c, err := testcluster.Start(t.Context(), testcluster.Config{Dir: t.TempDir(), Real: true, Chunkservers: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	run(filepath.Join(dir, "other"), c.Masters()[0])
}
