package fsm

import (
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

func endWithHeir(session, heir uint64) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_EndSession{EndSession: &dfsv1.EndSessionCommand{Session: session, Heir: heir}}}
}

// wantHeir checks a session's origin and its number of locked files, and the state's invariants.
func (m *machine) wantHeir(session, origin uint64, files int64) {
	m.t.Helper()
	m.inView(func(v *View) {
		checkState(m.t, v)
		s, err := v.Session(dfs.SessionID(session))
		if got := OriginOf(dfs.SessionID(session), s); err != nil || got != dfs.SessionID(origin) || s.GetLockedFiles() != files {
			m.t.Errorf("session %d has origin %d and %d locked files (%v), want %d and %d", session, got, s.GetLockedFiles(), err, origin, files)
		}
	})
}

func TestHeirGetsLocksAndOrigin(t *testing.T) {
	m := newMachine(t)
	a, other, b, c, gone := m.session(1), m.session(2), m.session(3), m.session(4), m.session(5)
	inode := m.file("f")
	token := m.must(lockCommand(a, 1, inode, 0, 9)).GetIndex()
	m.must(lockCommand(other, 1, inode, 20, 29))
	m.must(lockCommand(b, 1, inode, 10, 19)) // the same owner, and so would have to be merged
	m.must(endWithHeir(gone, 0))
	wantResult(t, m.apply(endWithHeir(a, gone)), dfserr.ErrLocksLost)
	wantResult(t, m.apply(endWithHeir(a, a)), dfserr.ErrInvalid)
	m.wantHeir(a, a, 1)

	m.must(endWithHeir(a, b))
	m.must(endWithHeir(a, c)) // too late
	m.wantHeir(c, c, 0)
	wantResult(t, m.apply(lockCommand(a, 2, inode, 40, 49)), dfserr.ErrUnknownSession)
	wantResult(t, m.apply(lockCommand(other, 2, inode, 0, 0)), dfserr.ErrWouldBlock)
	m.must(endWithHeir(b, c))
	m.must(endWithHeir(m.session(6), c))
	m.wantHeir(c, a, 1)
	m.inView(func(v *View) {
		want := locks.Lock{Owner: locks.Owner{Session: dfs.SessionID(c), ID: 7}, Last: 9, Mode: locks.Exclusive, Since: dfs.Index(token)}
		if r, _, err := v.Locks(dfs.InodeID(inode)); err != nil || len(r.Posix) != 2 || r.Posix[0] != want {
			t.Errorf("locks %+v, %v", r, err)
		}
	})
}

// TestHeirOfManyLocks: a handover that takes several commands keeps its first heir. If that ends
// meanwhile, no session gets the origin.
func TestHeirOfManyLocks(t *testing.T) {
	suite.Long(t)
	m := newMachine(t)
	const files = 3000
	a, b, c, d := m.session(1), m.session(2), m.session(3), m.session(4)
	for i := range uint64(files) {
		m.must(lockCommand(a, i+1, m.file(fmt.Sprint(i)), 0, 9))
	}
	finish := func(session, heir uint64) {
		for m.must(endWithHeir(session, heir)).GetMore() {
		}
	}
	begin := func(session, heir uint64) {
		if !m.must(endWithHeir(session, heir)).GetMore() {
			t.Fatal("it was done in one command")
		}
	}
	begin(a, b)
	m.restart()
	finish(a, c)
	m.wantHeir(b, a, files)
	m.wantHeir(c, c, 0)

	begin(b, c)
	finish(c, 0)
	finish(b, d)
	m.wantHeir(d, d, 0)
}
