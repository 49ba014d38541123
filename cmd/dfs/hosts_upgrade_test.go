package main

import (
	"syscall"
	"testing"

	"dfs/internal/suite"
)

// TestUpgrade: the servers of the last release are replaced one by one, the master first, while
// programs work on a mount of that release; then the mount is.
func TestUpgrade(t *testing.T) {
	hosts := newHosts(t, 5, ipv4)
	old := suite.LastRelease(t)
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
