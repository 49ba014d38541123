package chunkserver

import (
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
)

// mastersFile has where the masters are, one in a line: those of the configuration are as of the
// first day, and may all be gone.
const mastersFile = "masters"

// masters knows where to look for the leading master.
type masters struct {
	configured []string
	disk       store.Disk // that has mastersFile
	log        hclog.Logger

	mu      sync.Mutex
	learned []string // guarded by mu; by the last word of a leader
}

func newMasters(configured []string, disk store.Disk, log hclog.Logger) *masters {
	m := &masters{configured: configured, disk: disk, log: log}
	if b, err := vfs.ReadFile(disk.FS, mastersFile, 4*dfs.KiB); err == nil {
		m.learned = strings.Fields(string(b))
	}
	return m
}

// list returns all addresses, the newest first.
func (m *masters) list() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return rpc.Addresses(m.learned, m.configured)
}

// learn takes a leader's word.
func (m *masters) learn(addrs []string) {
	m.mu.Lock()
	same := len(addrs) == 0 || slices.Equal(addrs, m.learned)
	if !same {
		m.learned = slices.Clone(addrs)
	}
	m.mu.Unlock()
	if same {
		return
	}
	if err := vfs.WriteFile(m.disk.FS, mastersFile, []byte(strings.Join(addrs, "\n")+"\n"), 0o644); err != nil {
		m.log.Warn("where the masters are cannot be noted: after the next start one of those in the configuration has to be there", "disk", m.disk.Name, "error", err)
	}
}
