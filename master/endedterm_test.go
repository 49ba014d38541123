package master

import (
	"context"
	"errors"
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// A request can outlast its term, and find its master leading again. Its leases and pauses are
// unknown to the new term, so it must neither commit a command nor have a read confirmed.
func TestEndedTermOfALeader(t *testing.T) {
	m, err := New(Config{Dir: t.TempDir(), Listen: "127.0.0.1:0"})
	if err == nil {
		err = m.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	current := m.leader.Load()
	v, err := current.View()
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	ctx, end := context.WithCancel(t.Context())
	ended, err := term.New(ctx, current.Config, v, coherence.PriorTerm{})
	if end(); err != nil {
		t.Fatal(err)
	}
	for tm, want := range map[*term.Term]error{current.Term: nil, ended: dfserr.ErrNotLeader} {
		open := &dfsv1.Command{Op: &dfsv1.Command_OpenSession{OpenSession: &dfsv1.OpenSessionCommand{Nonce: 1}}}
		if _, err := tm.Propose(t.Context(), open); !errors.Is(err, want) {
			t.Errorf("Propose: %v, want %v", err, want)
		}
		if _, err := tm.ReadBarrier(t.Context()); !errors.Is(err, want) {
			t.Errorf("ReadBarrier: %v, want %v", err, want)
		}
	}
}

// Both ways to propose stamp their commands, or the state machine could not refuse a late one.
func TestCommandsAreStamped(t *testing.T) {
	m, err := New(Config{Dir: t.TempDir(), Listen: "127.0.0.1:0"})
	if err == nil {
		err = m.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	first := &dfsv1.Command{Op: &dfsv1.Command_GarbageDone{GarbageDone: &dfsv1.GarbageDoneCommand{}}}
	later := &dfsv1.Command{Op: first.GetOp()}
	_, err = m.leader.Load().Propose(t.Context(), later)
	if err := errors.Join(err, m.group.ProposeFirst(t.Context(), first)); err != nil {
		t.Fatal(err)
	}
	if want := m.node.Term(); first.GetTerm() != want || later.GetTerm() != want {
		t.Errorf("commands of term %d are stamped with %d and %d", want, first.GetTerm(), later.GetTerm())
	}
}
