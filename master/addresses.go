package master

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Where the masters are stands in the state. But a state that is rebuilt from the log, as after a
// loss of power, gets there only once a leader has been elected, and that takes the addresses. So
// each master of several also keeps them in a file.

// addressBook is what that file says.
type addressBook struct {
	index   dfs.Index                      // of the state that it was taken from
	masters map[uint64]*dfsv1.MasterRecord // with addresses alone
}

// lines returns the file's text but for its first line.
func (b *addressBook) lines() (text []byte) {
	for _, id := range slices.Sorted(maps.Keys(b.masters)) {
		text = fmt.Appendf(text, "%016x %q %q\n", id, b.masters[id].GetAddr(), b.masters[id].GetRaftAddr())
	}
	return text
}

// readAddressBook returns as much of the file as can be read: the state is there for the rest.
func readAddressBook(dir string) *addressBook {
	b := &addressBook{masters: map[uint64]*dfsv1.MasterRecord{}}
	text, _ := os.ReadFile(filepath.Join(dir, mastersFile))
	for line := range strings.Lines(string(text)) {
		id, r := uint64(0), &dfsv1.MasterRecord{}
		if _, err := fmt.Sscanf(line, "%x %q %q", &id, &r.Addr, &r.RaftAddr); err == nil {
			b.masters[id] = r
		} else {
			_, _ = fmt.Sscanf(line, "index %d", (*uint64)(&b.index))
		}
	}
	return b
}

// addresses returns where the masters are, by the state or by the file, whichever is newer.
func (m *Master) addresses() map[uint64]*dfsv1.MasterRecord {
	kept := m.book.Load()
	if m.db.Applied() < kept.index {
		return kept.masters
	}
	all, err := m.masters()
	if err != nil {
		return kept.masters
	}
	return all
}

// keepAddresses brings the file up to date. It is called once at a time.
func (m *Master) keepAddresses() error {
	kept := m.book.Load()
	if len(kept.masters) == 0 && m.alone() {
		return nil
	}
	now := &addressBook{masters: m.addresses(), index: m.db.Applied()}
	if bytes.Equal(now.lines(), kept.lines()) || now.index < kept.index {
		return nil
	}
	err := writeFileDurably(m.cfg.Dir, mastersFile, append(fmt.Appendf(nil, "index %d\n", now.index), now.lines()...))
	if err == nil {
		m.book.Store(now)
	}
	return err
}
