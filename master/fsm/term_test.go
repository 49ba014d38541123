package fsm

import (
	"errors"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A command that reaches the log after its term has ended changes nothing, and its retry succeeds.
func TestCommandOfAnEndedTerm(t *testing.T) {
	m := newMachine(t)
	session := m.must(&dfsv1.Command{Op: &dfsv1.Command_OpenSession{OpenSession: &dfsv1.OpenSessionCommand{Nonce: 1}}}).GetSession()
	mkdir := func(proposedIn, storedIn uint64) error {
		cmd := createCmd("/", "d", 0o040755)
		cmd.Header.Session, cmd.Header.Seq, cmd.TimeNs = session, 1, 1e18
		cmd.Term = proposedIn
		l := m.entry(cmd)
		l.Term = storedIn
		res, ok := m.fsm.Apply(l).(*dfsv1.Result)
		if !ok {
			t.Fatal(m.fsm.Err())
		}
		return ResultError(res)
	}
	before := m.db.Hash()
	m.fsm.Watch(func(c Change) { t.Errorf("the watcher got %+v", c) })
	if err := mkdir(7, 9); !errors.Is(err, dfserr.ErrNotLeader) {
		t.Errorf("a command of term 7 in an entry of term 9: %v", err)
	}
	m.fsm.Watch(nil)
	if m.db.Hash() != before || m.fsm.Applied() != dfs.Index(m.index) {
		t.Errorf("the hash went from %s to %s, and the state is at index %d of %d", before, m.db.Hash(), m.fsm.Applied(), m.index)
	}
	if err := mkdir(9, 9); err != nil {
		t.Errorf("the retry: %v", err)
	}
	m.attr("/d")
}
