package suite

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// RootDir returns the root of the repository, which must be above the working directory.
func RootDir(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	for ; err == nil && dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatalf("the working directory is not in the repository (%v)", err)
	return ""
}

// Run runs a command in the root of the repository, and ends the test if it fails.
func Run(t testing.TB, name string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = RootDir(t), t.Output(), t.Output()
	cmd.Env = append(cmd.Environ(), "MAKEFLAGS=") // the variables of the make that runs the tests
	cmd.WaitDelay = time.Minute                   // a daemon that it leaves may keep the output open
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
}

// Make builds a file of the Makefile unless it is up to date, and returns its absolute path. Test
// processes take turns, so each file is built once.
func Make(t testing.TB, file string) string {
	t.Helper()
	Long(t)
	path := filepath.Join(RootDir(t), file)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	Run(t, "make", "--silent", file)
	return path
}

// Program returns the path of this tree's dfs binary.
func Program(t testing.TB) string {
	t.Helper()
	return Make(t, "bin/dfs")
}

// Release returns the path of the dfs binary of a commit. Like a test that needs Downloads, its
// caller keeps the machine's network.
func Release(t testing.TB, commit string) string {
	t.Helper()
	Long(t)
	Need(t, GitHistory)
	return Make(t, "out/releases/dfs-"+commit)
}

// LastRelease is Release for the last release.
func LastRelease(t testing.TB) string {
	t.Helper()
	return Release(t, lastRelease(t))
}

// lastRelease returns the commit of the changelog's newest release, unless the user names another.
func lastRelease(t testing.TB) string {
	t.Helper()
	if commit := os.Getenv("DFS_TEST_BASE"); commit != "" {
		hash, err := exec.Command("git", "rev-parse", "--verify", "--short", commit).Output() // a branch may move
		if err != nil {
			t.Fatalf("DFS_TEST_BASE=%s names no commit: %v", commit, err)
		}
		return strings.TrimSpace(string(hash))
	}
	text, err := os.ReadFile(filepath.Join(RootDir(t), "CHANGELOG.md"))
	heading := regexp.MustCompile(`(?m)^## [\d.]+ \((\w+),`).FindSubmatch(text)
	if heading == nil {
		t.Fatalf("CHANGELOG.md names no release (%v)", err)
	}
	return string(heading[1])
}
