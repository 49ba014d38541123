// Package compat holds this build against the releases before it. What a release has stored opens
// whole (TestStored, TestStoredLog); programs, scripts and configurations written for it go on
// working (TestAPI, TestCommands), and so do its servers, mounts and programs together with those
// of today (TestProtocol).
//
// testdata has, for each release, named by its commit, a small cluster whose processes were killed
// amid their work (.tar.gz) with all that its tree must hold (.txt), and what the release offered:
// the exported API of the SDK (.api), its messages (.protocol), and commands, options, exit
// statuses, fields of JSON and keys of configurations (.commands). The script keep makes them, with
// the program and the SDK of the release itself. They do not change afterwards: they are what was
// promised. What a later release has taken back on purpose is a line with the reason in .changed.
// The script mixed has two builds work together.
package compat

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

// longUnlessNewest leaves the older releases to the long tier.
func longUnlessNewest(t *testing.T, release string) {
	t.Helper()
	if release == "f26a609" || release == "55c22de" {
		suite.Long(t)
	}
}

// running has a mutex for each release.
var running sync.Map

// onlyCopy keeps other tests from running the same release's cluster meanwhile. Copies have the same
// ids and listen on the same Raft port, so one would be called in place of the other.
func onlyCopy(t *testing.T, release string) {
	mu, _ := running.LoadOrStore(release, &sync.Mutex{})
	mu.(*sync.Mutex).Lock()
	t.Cleanup(mu.(*sync.Mutex).Unlock)
}
