package group

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/master/datadir"
	dfsv1 "dfs/proto/dfs/v1"
)

// The replicated state holds the masters' addresses. But a state that is rebuilt from the log, as
// after a power loss, has them only once a leader is elected, and an election needs the addresses.
// Each master of a group therefore also keeps them in a file.

// addressBook is the content of that file.
type addressBook struct {
	index   dfs.Index                      // of the state that it was taken from
	masters map[uint64]*dfsv1.MasterRecord // only the addresses are set
}

// lines returns the file's text without its first line.
func (b *addressBook) lines() (text []byte) {
	for _, id := range slices.Sorted(maps.Keys(b.masters)) {
		text = fmt.Appendf(text, "%016x %q %q\n", id, b.masters[id].GetAddr(), b.masters[id].GetRaftAddr())
	}
	return text
}

// readAddressBook returns as much of the file as it can parse; the state supplies the rest. It
// ignores a file from another deployment.
func readAddressBook(dir string, deployment dfs.Deployment) *addressBook {
	b, written := &addressBook{masters: map[uint64]*dfsv1.MasterRecord{}}, ""
	text, _ := os.ReadFile(filepath.Join(dir, datadir.MastersFile))
	for line := range strings.Lines(string(text)) {
		id, r := uint64(0), &dfsv1.MasterRecord{}
		if _, err := fmt.Sscanf(line, "%x %q %q", &id, &r.Addr, &r.RaftAddr); err == nil {
			b.masters[id] = r
		} else {
			_, _ = fmt.Sscanf(line, "index %d deployment %s", (*uint64)(&b.index), &written) // the original deployment has no name
		}
	}
	if dfs.Deployment(written) != deployment {
		return &addressBook{}
	}
	return b
}

// Addresses returns the masters' addresses from the state or the file, whichever is newer.
func (n *Node) Addresses() map[uint64]*dfsv1.MasterRecord {
	kept := n.book.Load()
	if n.DB.Applied() < kept.index {
		return kept.masters
	}
	all, err := n.Masters()
	if err != nil {
		return kept.masters
	}
	return inDeploymentOnly(all, n.Deployment)
}

// inDeploymentOnly returns a copy of records in which those of other deployments are empty.
func inDeploymentOnly(records map[uint64]*dfsv1.MasterRecord, deployment dfs.Deployment) map[uint64]*dfsv1.MasterRecord {
	all := maps.Clone(records)
	for id, r := range all {
		if dfs.Deployment(r.GetDeployment()) != deployment {
			all[id] = &dfsv1.MasterRecord{}
		}
	}
	return all
}

// SavedAddresses returns the masters' addresses that a data directory has recorded for a
// deployment.
func SavedAddresses(dir string, deployment dfs.Deployment) []string {
	return addrs(readAddressBook(dir, deployment).masters, 0)
}

// saveAddresses updates the file. Calls must not be concurrent.
func (n *Node) saveAddresses() error {
	kept := n.book.Load()
	if len(kept.masters) == 0 && n.IsSingleMaster() {
		return nil
	}
	now := &addressBook{masters: n.Addresses(), index: n.DB.Applied()}
	if bytes.Equal(now.lines(), kept.lines()) || now.index < kept.index {
		return nil
	}
	head := fmt.Sprintf("index %d", now.index)
	if n.Deployment != "" {
		head += " deployment " + string(n.Deployment)
	}
	err := datadir.WriteFile(n.Dir.Path(), datadir.MastersFile, append([]byte(head+"\n"), now.lines()...))
	if err == nil {
		n.book.Store(now)
	}
	return err
}
