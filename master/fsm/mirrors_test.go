package fsm

import (
	"bytes"
	"errors"
	"runtime/debug"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/state/invariant"
	"dfs/master/internal/state/rebuild"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// mirrored has the copy /top/copy after one complete round of the session run. The copy has the
// directory sub, the chunked file big, and the files small and shared. /outside/shared is a link.
type mirrored struct {
	*machine
	run, other      *sender
	top, big, small uint64
	chunk           dfs.ChunkID
}

func newMirrored(t *testing.T) *mirrored {
	m := &mirrored{machine: newMachine(t)}
	m.run, m.other = m.sender(), m.sender()
	m.mkdir("/", "top")
	m.mkdir("/", "outside")
	m.mkfile("/outside", "file")
	m.top = m.mkdir("/top", "copy")
	m.mkdir("/top/copy", "sub")
	big, ids := m.chunkedFile("/top/copy", "big", 1)
	m.big, m.chunk, m.small = big, ids[0], m.mkfile("/top/copy", "small")
	m.mkfile("/outside", "shared")
	m.must(hardLinkCmd("/outside/shared", "/top/copy", "shared"))
	m.step(m.other, dfsv1.MirrorStep_DRAIN, 0, nil)
	m.step(m.other, dfsv1.MirrorStep_ADD, 0, dfserr.ErrNotEmpty)
	if kept := m.step(m.other, dfsv1.MirrorStep_ADOPT, 0, nil).GetKept(); len(kept) == 0 {
		t.Error("the adoption has kept no snapshot")
	}
	m.step(m.run, dfsv1.MirrorStep_OPEN, 100, nil)
	m.step(m.run, dfsv1.MirrorStep_FINISH, 0, nil)
	return m
}

func mirrorCmd(dir uint64, kind dfsv1.MirrorStep_Kind, version, target uint64) *dfsv1.Command {
	step := &dfsv1.MirrorStep{Kind: kind, Version: version, Target: target, Source: &dfsv1.MirrorSource{Cluster: 2}}
	if kind == dfsv1.MirrorStep_FAIL || kind == dfsv1.MirrorStep_STOP {
		step.Reason = "why"
	}
	return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Mirror{Mirror: &dfsv1.MirrorCommand{Directory: dir, Step: step}}}
}

func (m *mirrored) record() (r Mirror) {
	m.inView(func(v *View) { r, _ = v.Mirror(dfs.InodeID(m.top)) })
	return r
}

func (m *mirrored) want(what string, r *dfsv1.Result, want error) {
	m.t.Helper()
	if err := ResultError(r); !errors.Is(err, want) {
		m.t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func (m *mirrored) step(s *sender, kind dfsv1.MirrorStep_Kind, target uint64, want error) *dfsv1.Result {
	m.t.Helper()
	r := s.send(mirrorCmd(m.top, kind, m.record().GetVersion(), target))
	m.want(kind.String(), r, want)
	m.inView(func(v *View) {
		if err := invariant.Snapshots(v.Records()); err != nil {
			m.t.Error(err)
		}
	})
	return r
}

func (m *mirrored) wantSnapshots(want string) {
	m.t.Helper()
	var got []string
	m.inView(func(v *View) {
		all, _ := v.SnapshotsOf(dfs.InodeID(m.top))
		for _, s := range all {
			prefix, _, _ := strings.Cut(string(s.GetName()), "-1970")
			got = append(got, prefix)
		}
	})
	if strings.Join(got, " ") != want {
		m.t.Errorf("the snapshots are %q, want %s", got, want)
	}
}

func chmodCmd(path string) *dfsv1.Command {
	return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: pathRef(path), Mode: new(uint32(0o700))}}}
}

// wantChanges tries every kind of change inside the copy.
func (m *mirrored) wantChanges(s *sender, want error) {
	m.t.Helper()
	reopen := createCmd("/top/copy", "small", 0o100644)
	reopen.GetCreate().Exclusive, reopen.GetCreate().Open = false, true
	deep := createCmd("/top/copy/sub/a/b", "c", 0o100644)
	deep.GetCreate().MakeParents = true
	batched := &dfsv1.BatchChange{Change: &dfsv1.BatchChange_SetAttr{SetAttr: chmodCmd("/top/copy/big").GetSetAttr()}}
	guard := &dfsv1.LockRequest{Inode: m.big, Lock: &dfsv1.LockSpec{Owner: 1, Exclusive: true, Guard: true}}
	for _, cmd := range []*dfsv1.Command{
		reopen, deep, chmodCmd("/top/copy"), chmodCmd("/top/copy/small"), hardLinkCmd("/top/copy/small", "/top/copy", "link"),
		{Op: &dfsv1.Command_SetXattr{SetXattr: &dfsv1.SetXattrRequest{Ref: byInode(m.small), Name: []byte("user.a")}}},
		{Op: &dfsv1.Command_WriteInline{WriteInline: &dfsv1.WriteInlineRequest{Inode: m.small, Data: []byte("x")}}},
		{Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{Inode: m.big, Modified: true}}},
		{Op: &dfsv1.Command_Batch{Batch: &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{batched}}}},
		{Op: &dfsv1.Command_Lock{Lock: &dfsv1.LockCommand{Request: guard}}},
		addChunkCmd(m.big, 0, 0, 11), truncateCmd(m.big, 5, 0), moveCmd("/top/copy", "small", "/top/copy/sub", "moved"),
		removeCmd("/top/copy", "shared", dfsv1.RemoveRequest_FILE), removeCmd("/top/copy", "sub", dfsv1.RemoveRequest_TREE),
	} {
		cmd.Header = asRoot()
		m.want(cmd.String(), s.send(cmd), want)
	}
	m.inView(func(v *View) {
		id, n, _ := v.Open(&dfsv1.OpenRequest{Caller: &dfsv1.Caller{}, Ref: byInode(m.big)})
		_, _, err := v.Open(&dfsv1.OpenRequest{Caller: &dfsv1.Caller{}, Ref: byInode(m.big), Session: s.id, Write: true})
		if write := v.MayWrite(dfs.SessionID(s.id), id, &n); !errors.Is(err, want) || !errors.Is(write, want) {
			m.t.Errorf("an open and a write: got %v and %v, want %v", err, write, want)
		}
	})
}

func TestOnlyTheOpenRoundChangesACopy(t *testing.T) {
	m := newMirrored(t)
	m.wantChanges(m.other, dfserr.ErrReadOnly)
	m.wantChanges(m.run, dfserr.ErrReadOnly)
	m.want("a lease between rounds", m.apply(keepCmd(m.chunk)), dfserr.ErrReadOnly)
	m.step(m.run, dfsv1.MirrorStep_OPEN, 101, nil)
	m.wantChanges(m.other, dfserr.ErrReadOnly)
	for _, s := range []*sender{m.run, m.other} {
		for _, cmd := range []*dfsv1.Command{
			moveCmd("/top/copy", "small", "/outside", "x"), moveCmd("/outside", "file", "/top/copy", "x"), moveCmd("/top", "copy", "/top", "x"),
			hardLinkCmd("/top/copy/small", "/outside", "x"), hardLinkCmd("/outside/file", "/top/copy", "x"), chmodCmd("/outside/shared"),
		} {
			m.want(cmd.String(), s.send(cmd), dfserr.ErrReadOnly)
		}
	}
	m.want("the round leaves its tree", m.run.send(createCmd("/outside", "x", 0o100644)), dfserr.ErrReadOnly)
	m.want("the outer link moves", m.other.send(moveCmd("/outside", "shared", "/", "shared")), nil)
	if r := m.run.send(withDelegation(createCmd("/top/copy", "new", 0o040755))); !r.GetCreated() || r.GetNames() != 0 {
		t.Errorf("a new directory in the copy: %v", r)
	}
	m.wantChanges(m.run, nil)
}

func TestLateStepsOfAMirror(t *testing.T) {
	m := newMirrored(t)
	first := m.step(m.run, dfsv1.MirrorStep_OPEN, 101, nil).GetMirror()
	m.must(keepCmd(m.chunk))
	second := m.sender()
	if m.step(second, dfsv1.MirrorStep_OPEN, 101, nil); !m.held(m.chunk) || m.record().GetTargetNs() != first.GetTargetNs() {
		t.Error("a resumed round does not fence the earlier one, or dates its target anew")
	}
	for kind := dfsv1.MirrorStep_OPEN; kind <= dfsv1.MirrorStep_PROMOTE; kind++ {
		m.want("a late "+kind.String(), m.run.send(mirrorCmd(m.top, kind, first.GetVersion(), 99)), dfserr.ErrConflict)
	}
	m.step(m.run, dfsv1.MirrorStep_FINISH, 0, dfserr.ErrConflict)
	m.step(second, dfsv1.MirrorStep_PROMOTE, 0, dfserr.ErrConflict)
	scheduled := takeCmd(m.top, "half")
	scheduled.GetTakeSnapshot().EveryNs = 1
	m.want("a schedule during a round", m.apply(scheduled), dfserr.ErrConflict)

	m.step(second, dfsv1.MirrorStep_OPEN, 0, nil)
	m.step(second, dfsv1.MirrorStep_OPEN, 0, nil)
	m.step(m.run, dfsv1.MirrorStep_OPEN, 102, dfserr.ErrConflict)
	m.step(second, dfsv1.MirrorStep_PROMOTE, 0, nil)
	m.step(m.other, dfsv1.MirrorStep_PROMOTE, 0, nil)
	if m.wantSnapshots("before-adopt before-promote mirror"); m.record().GetPair().GetSource() != 100 {
		t.Errorf("after the promotion: %v", m.record())
	}
	m.wantChanges(m.run, dfserr.ErrReadOnly)
	m.step(m.other, dfsv1.MirrorStep_REMOVE, 0, nil)
	m.wantSnapshots("before-adopt before-promote")
	m.wantChanges(m.run, dfserr.ErrReadOnly)
	m.wantChanges(m.other, nil)
}

func TestDemotedTree(t *testing.T) {
	m := newMirrored(t)
	m.step(m.other, dfsv1.MirrorStep_DEMOTE, 0, dfserr.ErrInvalid)
	m.step(m.other, dfsv1.MirrorStep_PROMOTE, 0, nil)
	held := m.other.send(withDelegation(createCmd("/top/copy", "held", 0o040777)))
	rights := []*dfsv1.BehindRight{{Inode: held.GetAttr().GetInode(), Number: held.GetNames()}, m.other.mkdirDelegated("free")}
	m.step(m.other, dfsv1.MirrorStep_DEMOTE, 0, dfserr.ErrConflict)
	m.step(m.other, dfsv1.MirrorStep_DRAIN, 0, nil)
	m.want("a delegation enters", m.other.send(moveCmd("/", "free", "/top/copy", "free")), dfserr.ErrReadOnly)
	m.inView(func(v *View) {
		if got, err := v.DelegationsBelow(dfs.InodeID(m.top)); len(got) != 1 || err != nil {
			t.Errorf("the delegations are %v, %v", got, err)
		}
	})
	m.step(m.other, dfsv1.MirrorStep_DEMOTE, 0, nil)
	m.wantChanges(m.other, dfserr.ErrReadOnly)
	first, free := m.other.reserve(), rights[1].GetInode()
	wantRefused(t, m.other.send(changeNamesCmd(0, rights,
		createChange(rights[0].GetInode(), "a", first), chmodChange(free, m.small, 0), linkChange(free, m.small, free, "l"), createChange(free, "b", first+1),
	)), dfserr.ErrReadOnly, dfserr.ErrReadOnly, dfserr.ErrReadOnly, nil)
	for _, path := range []string{"/top", "/top/copy/sub"} {
		m.want("a mirror at "+path, m.other.send(mirrorCmd(m.attr(path).GetInode(), dfsv1.MirrorStep_DRAIN, 0, 0)), dfserr.ErrInvalid)
	}
	m.inView(func(v *View) {
		for _, s := range v.dirSnapshots(dfs.InodeID(m.top)).GetSnapshots() {
			m.must(deleteSnapshotCmd(dfs.Index(s)))
		}
	})
	m.want("the parent goes", m.other.send(removeCmd("/", "top", dfsv1.RemoveRequest_TREE)), dfserr.ErrNotEmpty)
	m.want("the parent moves", m.other.send(moveCmd("/", "top", "/outside", "top")), nil)
	m.want("after the move", m.other.send(chmodCmd("/outside/top/copy/small")), dfserr.ErrReadOnly)
}

func TestMirrorStopsInDoubt(t *testing.T) {
	m := newMirrored(t)
	r := restorationOf(t, m.machine)
	r.Find = func(dfs.ChunkID) (rebuild.Found, bool, error) { return rebuild.Found{}, false, nil }
	restored := &mirrored{machine: restoredFrom(t, m.machine, r), top: m.top}
	if got := restored.record(); got.GetStopped() == "" || !got.GetUnfinished() || got.GetPair() == nil {
		t.Errorf("after a restore: %v", got)
	}

	pair := dfs.Index(m.record().GetPair().GetOwn())
	m.want("renaming the pair", m.apply(renameSnapshotCmd(pair, "mine")), dfserr.ErrNotPermitted)
	m.must(deleteSnapshotCmd(pair))
	m.step(m.run, dfsv1.MirrorStep_OPEN, 101, dfserr.ErrConflict)
	m.step(m.other, dfsv1.MirrorStep_ADOPT, 0, nil)
	m.step(m.run, dfsv1.MirrorStep_OPEN, 0, dfserr.ErrInvalid)
	m.step(m.run, dfsv1.MirrorStep_OPEN, 101, nil)
	m.step(m.run, dfsv1.MirrorStep_FINISH, 0, nil)
	m.step(m.run, dfsv1.MirrorStep_OPEN, 102, nil)
	m.step(m.other, dfsv1.MirrorStep_REMOVE, 0, nil)
	m.wantSnapshots("before-adopt before-adopt mirror")
}

// The files have no homes until the leader has counted the names. A backup from that time has none
// either.
func TestRestoreKeepsTreesProtected(t *testing.T) {
	for _, demoted := range []bool{false, true} {
		m := newMirrored(t)
		m.step(m.run, dfsv1.MirrorStep_OPEN, 101, nil)
		m.want("a deep file", m.run.send(createCmd("/top/copy/sub", "deep", 0o100644)), nil)
		if m.step(m.run, dfsv1.MirrorStep_FINISH, 0, nil); demoted {
			m.step(m.other, dfsv1.MirrorStep_PROMOTE, 0, nil)
			m.step(m.other, dfsv1.MirrorStep_DRAIN, 0, nil)
			m.step(m.other, dfsv1.MirrorStep_DEMOTE, 0, nil)
		}
		for range 2 {
			m.machine = restoredFrom(t, m.machine, restorationOf(t, m.machine))
			m.other = m.sender()
			m.wantChanges(m.other, dfserr.ErrReadOnly)
			m.want("a lease", m.apply(keepCmd(m.chunk)), dfserr.ErrReadOnly)
			for path, want := range map[string]error{"/top/copy/sub/deep": dfserr.ErrReadOnly, "/outside/shared": dfserr.ErrReadOnly, "/outside/file": nil} {
				m.want(path, m.other.send(chmodCmd(path)), want)
			}
		}
		m.step(m.other, dfsv1.MirrorStep_REMOVE, 0, nil)
		m.want("a file leaves", m.other.send(moveCmd("/top/copy", "small", "/outside", "small")), nil)
		m.must(&dfsv1.Command{Op: &dfsv1.Command_CountNames{CountNames: &dfsv1.CountNamesCommand{}}})
		m.step(m.other, dfsv1.MirrorStep_DRAIN, 0, nil)
		m.step(m.other, dfsv1.MirrorStep_DEMOTE, 0, nil)
		m.want("the file that has left", m.other.send(chmodCmd("/outside/small")), nil)
	}
}

func TestCodingAndRepairGoOnInACopy(t *testing.T) {
	m := newMirrored(t)
	m.moveChunk(m.chunk, 11, 12)
	if m.codeForRestore(m.chunk, true); m.records()[m.chunk].Coded == nil {
		t.Error("the chunk is not coded")
	}
}

// Without the cache, every lookup reaches the store.
func TestCreateReadsNothingForMirrors(t *testing.T) {
	m := newOldMachine(t)
	m.must(levelCmd(levelMirrors - 1))
	m.mkdir("/", "d")
	s, other := m.sender(), m.mkdir("/", "other")
	wantResult(t, s.send(mirrorCmd(other, dfsv1.MirrorStep_DRAIN, 0, 0)), dfserr.ErrUnsupported)
	m.must(levelCmd(levelMirrors))
	reads := func() int {
		v := m.view()
		defer v.Close()
		store := &countingStore{Store: v.kv}
		tx := &txn{reader: reader{kv: store, at: v.at, dirty: &changes{pos: map[string]int{}}}, index: v.at + 1, rules: rulesOf(Level)}
		r, err := tx.execute(withDelegation(inSession(createCmd("/d", "new", 0o040755), s.id, 100)))
		if err != nil || !r.GetCreated() {
			t.Fatal(r, err)
		}
		return store.gets
	}
	if got := reads(); got != 0 {
		t.Errorf("a create makes %d lookups for mirrors", got)
	}
	m.must(mirrorCmd(other, dfsv1.MirrorStep_DRAIN, 0, 0))
	if reads() == 0 {
		t.Error("the test does not see the lookups for mirrors")
	}
}

// countingStore counts the lookups that come from mirrors.go.
type countingStore struct {
	schema.Store
	gets int
}

func (s *countingStore) Get(key []byte) ([]byte, bool, error) {
	if bytes.Contains(debug.Stack(), []byte("/mirrors.go:")) {
		s.gets++
	}
	return s.Store.Get(key)
}

func TestPartialRounds(t *testing.T) {
	m := newMirrored(t)
	outdated := &dfsv1.PartialRound{Outdated: []*dfsv1.OutdatedEntry{{Path: []byte("big")}}}
	step := func(kind dfsv1.MirrorStep_Kind, target uint64, partial *dfsv1.PartialRound, want error) {
		t.Helper()
		cmd := mirrorCmd(m.top, kind, m.record().GetVersion(), target)
		cmd.GetMirror().Step.Partial, cmd.GetMirror().Step.KnowsPartial = partial, true
		m.want(kind.String(), m.run.send(cmd), want)
	}
	round := func(partial *dfsv1.PartialRound, snapshots string) {
		t.Helper()
		step(dfsv1.MirrorStep_OPEN, 101, nil, nil)
		step(dfsv1.MirrorStep_FINISH, 0, partial, nil)
		m.wantSnapshots(snapshots)
	}
	step(dfsv1.MirrorStep_PROMOTE, 0, outdated, dfserr.ErrInvalid)
	round(outdated, "before-adopt mirror partial")
	round(outdated, "before-adopt mirror partial")
	for _, kind := range []dfsv1.MirrorStep_Kind{dfsv1.MirrorStep_OPEN, dfsv1.MirrorStep_STOP, dfsv1.MirrorStep_PROMOTE} {
		m.step(m.run, kind, 102, dfserr.ErrInvalid) // as release 0.6.0 sends them
	}
	step(dfsv1.MirrorStep_PROMOTE, 0, nil, dfserr.ErrConflict)
	round(nil, "before-adopt mirror")

	round(outdated, "before-adopt mirror partial")
	m.must(&dfsv1.Command{Op: &dfsv1.Command_DeleteSnapshot{DeleteSnapshot: &dfsv1.DeleteSnapshotCommand{Snapshot: m.record().partialSnapshot()}}})
	m.step(m.run, dfsv1.MirrorStep_OPEN, 102, dfserr.ErrConflict)
	m.step(m.run, dfsv1.MirrorStep_PROMOTE, 0, dfserr.ErrConflict) // the live tree is not the complete round
}

func TestPromotionThatLacksFilesKeepsItsPair(t *testing.T) {
	m := newMirrored(t)
	own := m.record().GetPair().GetOwn()
	m.step(m.run, dfsv1.MirrorStep_OPEN, 0, nil)
	cmd := mirrorCmd(m.top, dfsv1.MirrorStep_PROMOTE, m.record().GetVersion(), 0)
	cmd.GetMirror().Step.Reason = "lost"
	m.want("the promotion", m.run.send(cmd), nil)
	if r := m.record(); r.IsCopy() || r.GetPair().GetOwn() != own || r.GetFailure() != "lost" {
		t.Errorf("after the promotion: %v", r)
	}
	m.step(m.other, dfsv1.MirrorStep_REMOVE, 0, nil)
	m.wantSnapshots("before-adopt mirror")
}
