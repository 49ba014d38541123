// Not built with the race detector: these tests only run other programs.

//go:build !race

// Package outside gives a tier to the checks that are scripts, commands or tests of the module in
// tools. Each states its needs here, and runs beside the other tests.
package outside

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"dfs/internal/suite"
)

func TestDemo(t *testing.T) {
	suite.Run(t, suite.Program(t), "demo")
}

// TestManual types the commands of the README and of the getting-started pages.
func TestManual(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE, "ip", "unshare", "nsenter")
	suite.Program(t)
	suite.Run(t, ".ci/readme")
}

// TestScale runs the scale benchmark at small sizes. Only counts and outcomes can fail it.
func TestScale(t *testing.T) {
	suite.Later(t)
	t.Setenv("GODEBUG", "") // With the Makefile's value, free pages would count as used.
	suite.Run(t, "go", "run", "./bench/scale", "-dfs", suite.Program(t), "-small")
}

func TestBoto3(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.Downloads, "python3")
	suite.Program(t)
	suite.Run(t, "tools/interop/s3/run", "boto3")
}

// TestJobs follows the manual's pages on Spark and on moving from HDFS. It leaves out the
// comparison of CPU times, which needs an idle machine.
func TestJobs(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, suite.Downloads, suite.Root, suite.FUSE, "ip", "unshare", "nsenter", "setpriv", "python3", "javac", "mvn")
	suite.Program(t)
	suite.Run(t, "make", "interop", "ONLY=jobs", "STEPS=distcp move columns gateways locality tables yarn")
}

func TestAlertRules(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "promtool")
	suite.Run(t, "promtool", "check", "config", "monitoring/prometheus.yml")
	suite.Run(t, "promtool", "test", "rules", "monitoring/alerts_test.yml")
}

func TestGeneratedFiles(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.Downloads, "protoc")
	suite.Program(t)
	dir, compared := t.TempDir(), 0
	suite.Run(t, "mkdir", "-p", dir+"/proto", dir+"/docs/reference")
	suite.Run(t, "make", "gen", "ONLY=proto docs", "TO="+dir)
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		compared++
		want, err := os.ReadFile(filepath.Join(dir, name))
		if got, _ := os.ReadFile(filepath.Join(suite.RootDir(t), name)); !bytes.Equal(got, want) {
			t.Errorf("%s is out of date: run 'make gen'", name)
		}
		return err
	})
	if err != nil || compared == 0 {
		t.Errorf("%d files were compared: %v", compared, err)
	}
}

// TestBrowser leaves its screenshots in out/browser.
func TestBrowser(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, suite.Downloads, "chromium", "npm")
	const quickly = "-gcflags=github.com/chromedp/...=-N -l -dwarf=false" // these packages are huge
	testTool(t, "browser", quickly, "-dfs", suite.Program(t), "-axe", suite.Make(t, "out/axe/axe.js"), "-out", suite.RootDir(t)+"/out/browser")
}

// TestPackages compiles everything once more, without cgo.
func TestPackages(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, suite.Downloads, suite.Root, "dpkg-deb", "systemd-analyze")
	testTool(t, "packages")
}

// TestSeedsReplay compiles everything once more, with a patched runtime.
func TestSeedsReplay(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, suite.Downloads)
	suite.Run(t, "make", "sim", "SIMS=TestSimulation", fmt.Sprint("SEED=", suite.Seed(t)))
}

func TestOtherTools(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.Downloads)
	files, _ := filepath.Glob(suite.RootDir(t) + "/tools/*/*_test.go")
	tested := []string{"browser", "packages"}
	for _, file := range files {
		if tool := filepath.Base(filepath.Dir(file)); !slices.Contains(tested, tool) {
			tested = append(tested, tool)
			testTool(t, tool)
		}
	}
}

func testTool(t *testing.T, tool string, flags ...string) {
	t.Helper()
	suite.Run(t, "go", append([]string{"test", "-C", "tools", "-count=1", "-vet=off", "-timeout=30m", "./" + tool}, flags...)...)
}
