// Package releasetest tests this build against earlier releases. Data that any release stored must
// open intact (TestStored, TestStoredLog, TestProtocol). Programs, scripts and configurations that
// follow the last release's manual must keep working (TestAPI, TestCommands, TestManual).
//
// testdata names each release by its commit. It holds a small cluster that was killed under load
// (.tar.gz), the expected contents of its tree (.txt), and its messages (.protocol). The last
// release also has its interfaces: the names of client and testcluster that were not deprecated
// (.api), its commands, options, exit statuses, JSON fields and configuration keys (.commands), and
// the metrics, routes and fields of its manual (.manual). The script keep generates them with the
// release's own program and SDK. Intentional incompatibilities are listed with their reasons in
// .changed. The script mixed runs two builds together.
//
// A commit that is no release has only the first two files. It is kept for a new format: 7a4c376
// has a storage policy and erasure-coded files.
//
// testdata/three-masters has clusters that were stopped for an upgrade (TestFullStop).
//
// testdata/mount-state has what a mount's worker leaves to its successor. The tests named
// TestStoredMount in fusefs and cmd/dfs/internal/mount read it, because they need those packages'
// internals.
package releasetest

import (
	"flag"
	"sync"
	"testing"

	"dfs/internal/suite"
)

var dfsProgram = flag.String("dfs", "", "the dfs binary to test; empty: it is built")

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// running has a mutex for each release.
var running sync.Map

// onlyCopy keeps other tests from running the same release's cluster meanwhile. Copies have the
// same ids and listen on the same Raft port, so one would be called in place of the other.
func onlyCopy(t *testing.T, release string) {
	mu, _ := running.LoadOrStore(release, &sync.Mutex{})
	mu.(*sync.Mutex).Lock()
	t.Cleanup(mu.(*sync.Mutex).Unlock)
}
