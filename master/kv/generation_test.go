package kv

import (
	"errors"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"

	"dfs/internal/dfserr"
)

// A master discards its state after ErrCorrupt, so a lack of file descriptors must not give that
// error. The limit applies to a whole process, so each attempt runs in its own.
func TestOpenWithoutFileDescriptors(t *testing.T) {
	const dirEnv, limitEnv, corrupt = "KV_TEST_OPEN_DIR", "KV_TEST_OPEN_LIMIT", 3
	if dir := os.Getenv(dirEnv); dir != "" {
		limit, err := strconv.ParseUint(os.Getenv(limitEnv), 10, 64)
		must(t, err)
		must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: limit, Max: limit}))
		_, err = Open(dir, Options{})
		t.Log(err)
		switch {
		case errors.Is(err, dfserr.ErrCorrupt):
			os.Exit(corrupt)
		case err != nil:
			os.Exit(1) // Badger does the same after some failures
		}
		os.Exit(0)
	}
	dir := t.TempDir()
	db := mustOpen(t, dir, Options{})
	put(t, db, 1, "key", "value")
	must(t, db.Close())
	for limit := 3; ; limit++ {
		cmd := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), dirEnv+"="+dir, limitEnv+"="+strconv.Itoa(limit))
		out, err := cmd.CombinedOutput()
		if err == nil {
			break
		}
		if cmd.ProcessState.ExitCode() == corrupt || limit == 100 {
			t.Fatalf("with %d file descriptors: %v\n%s", limit, err, out)
		}
	}
	db = mustOpen(t, dir, Options{})
	if got := dump(t, db, 1); got["key"] != "value" {
		t.Errorf("the state is %v", got)
	}
	must(t, db.Close())
}
