package fsm

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

func expiryCmd(h *dfsv1.MutationHeader, dir string, ages ...int64) *dfsv1.Command {
	rule := &dfsv1.ExpiryRecord{Member: "client/ws1", Admission: 1}
	for _, age := range ages {
		rule.Clauses = append(rule.Clauses, &dfsv1.ExpiryClause{AgeNs: age})
	}
	return &dfsv1.Command{Header: h, Op: &dfsv1.Command_Expiry{Expiry: &dfsv1.ExpiryCommand{
		Ref: &dfsv1.Ref{Path: []byte(dir)}, Change: &dfsv1.ExpiryCommand_Rule{Rule: rule},
	}}}
}

// moveTop renames an entry of the root directory.
func moveTop(from, to string, exchange bool) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{OldName: []byte(from), NewName: []byte(to), Exchange: exchange}}}
}

// TestExpiryGuard changes one thing between the leader's look at a file and its deletion.
func TestExpiryGuard(t *testing.T) {
	m := newMachine(t)
	one := uint32(1)
	setAttr := func(p string, r *dfsv1.SetAttrRequest) *dfsv1.Command {
		r.Ref = &dfsv1.Ref{Path: []byte(p)}
		return &dfsv1.Command{Op: &dfsv1.Command_SetAttr{SetAttr: r}}
	}
	pause := &dfsv1.ExpiryCommand{Ref: &dfsv1.Ref{Path: []byte("/a/d")}, Change: &dfsv1.ExpiryCommand_Pause{Pause: dfsv1.ExpiryPause_EXPIRY_PAUSE_CLOCK}}
	m.mkdir("/", "other")
	for _, c := range []struct {
		name    string
		changes []*dfsv1.Command
	}{
		{"nothing", nil},
		{"the file", []*dfsv1.Command{setAttr("/a/d/sub/f", &dfsv1.SetAttrRequest{MtimeNow: true})}},
		{"a move and back", []*dfsv1.Command{moveTop("a", "b", false), moveTop("b", "a", false)}},
		{"an exchange", []*dfsv1.Command{moveTop("other", "a", true), moveTop("other", "a", true)}},
		{"the rule's removal", []*dfsv1.Command{expiryCmd(asRoot(), "/a/d")}},
		{"the rule's age", []*dfsv1.Command{expiryCmd(asRoot(), "/a/d", 2)}},
		{"a nearer rule", []*dfsv1.Command{expiryCmd(asRoot(), "/a/d/sub", 2)}},
		{"a nearer rule that has gone again", []*dfsv1.Command{expiryCmd(asRoot(), "/a/d/sub", 2), expiryCmd(asRoot(), "/a/d/sub")}},
		{"a pause", []*dfsv1.Command{{Op: &dfsv1.Command_Expiry{Expiry: pause}}}},
		{"the owner", []*dfsv1.Command{setAttr("/a/d", &dfsv1.SetAttrRequest{Uid: &one})}},
		{"the login", []*dfsv1.Command{expel("client", "ws1")}},
	} {
		m.mkdir("/", "a")
		dir, parent := m.mkdir("/a", "d"), m.mkdir("/a/d", "sub")
		m.mkfile("/a/d/sub", "f")
		file, rule := m.attr("/a/d/sub/f"), m.must(expiryCmd(asRoot(), "/a/d", 1))
		for _, change := range c.changes {
			m.must(change)
		}
		batch := &dfsv1.BatchRequest{
			Conditions: []*dfsv1.Condition{{
				Kind: dfsv1.Condition_UNCHANGED, Ref: &dfsv1.Ref{Inode: parent, Path: []byte("f")}, Inode: file.GetInode(), Version: file.GetVersion(),
			}},
			Changes: []*dfsv1.BatchChange{{Change: &dfsv1.BatchChange_Remove{Remove: &dfsv1.RemoveRequest{Parent: &dfsv1.Ref{Inode: parent}, Name: []byte("f")}}}},
		}
		guard := &dfsv1.ExpiryGuard{Parent: parent, Directory: dir, Index: rule.GetIndex()}
		err := ResultError(m.apply(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Batch{Batch: batch}, Expires: guard}))
		if c.changes == nil && err != nil || c.changes != nil && !errors.Is(err, dfserr.ErrConflict) {
			t.Errorf("after %s: %v", c.name, err)
		}
		m.must(removeCmd("/", "a", dfsv1.RemoveRequest_TREE))
	}
}

func TestExpiryRuleLife(t *testing.T) {
	m := newMachine(t)
	dir := dfs.InodeID(m.mkdir("/", "d"))
	if err := ResultError(m.apply(expiryCmd(as(1000), "/d", 1))); !errors.Is(err, dfserr.ErrNotPermitted) {
		t.Errorf("another user sets a rule: %v", err)
	}
	m.must(expiryCmd(asRoot(), "/d", 1))
	restoredFrom(t, m, restorationOf(t, m)).inView(func(v *View) {
		if why, err := v.ExpiryPaused(dir, v.expiryRule(dir), m.now); err != nil || !strings.Contains(why, "restored") {
			t.Errorf("after a restore: %q, %v", why, err)
		}
	})
	m.must(removeCmd("/", "d", dfsv1.RemoveRequest_DIRECTORY))
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{Inodes: []uint64{uint64(dir)}, Limit: 100}}})
	m.inView(func(v *View) {
		if rule := v.expiryRule(dir); rule != nil {
			t.Errorf("the rule outlives its directory: %v", rule)
		}
	})
}

func TestMovesAreDatedFromTheirLevel(t *testing.T) {
	m := newOldMachine(t)
	dir := dfs.InodeID(m.mkdir("/", "d"))
	for _, level := range []uint32{levelExpiry - 1, levelExpiry} {
		m.must(levelCmd(level))
		m.must(moveTop("d", "e", false))
		m.must(moveTop("e", "d", false))
		m.inView(func(v *View) {
			if _, moved, err := v.ExpiryScope(permission.Root(), dir); err != nil || (moved != 0) != (level == levelExpiry) {
				t.Errorf("level %d: moved at %d, %v", level, moved, err)
			}
		})
	}
}

// Root's removal of a clause must not make the others act as root, or end their pause.
func TestDroppingClausesKeepsTheRule(t *testing.T) {
	m := newMachine(t)
	dir := dfs.InodeID(m.mkdir("/", "d"))
	rule := func() (r *dfsv1.ExpiryRecord) {
		m.inView(func(v *View) { r = proto.CloneOf(v.expiryRule(dir)) })
		return r
	}
	m.must(&dfsv1.Command{Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: &dfsv1.Ref{Inode: uint64(dir)}, Uid: new(uint32(1000))}}})
	first := expiryCmd(as(1000), "/d", 1, 2, 3)
	first.GetExpiry().GetRule().Home, first.GetExpiry().GetRule().Member = []byte("ann"), "client/anns"
	m.must(first)
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Expiry{Expiry: &dfsv1.ExpiryCommand{
		Ref: &dfsv1.Ref{Inode: uint64(dir)}, Change: &dfsv1.ExpiryCommand_Pause{Pause: dfsv1.ExpiryPause_EXPIRY_PAUSE_CLOCK},
	}}})
	want := rule()
	want.Clauses, want.Index = want.GetClauses()[1:], m.must(expiryCmd(asRoot(), "/d", 2, 3)).GetIndex()
	if got := rule(); !proto.Equal(got, want) {
		t.Errorf("the rule is %v, want %v", got, want)
	}
	for _, ages := range [][]int64{{2, 3}, {4}} {
		m.must(expiryCmd(as(1000), "/d", 2, 3))
		if m.must(expiryCmd(asRoot(), "/d", ages...)); rule().GetCaller().GetUid() != 0 {
			t.Errorf("setting %v leaves %v", ages, rule())
		}
	}
}

func TestExpiryStaysPausedAfterChownAndBack(t *testing.T) {
	m := newMachine(t)
	dir := dfs.InodeID(m.mkdir("/", "d"))
	for _, inBatch := range []bool{false, true} {
		m.must(expiryCmd(asRoot(), "/d", 1))
		for step, uid := range []uint32{0, 1000, 0} {
			chown := &dfsv1.SetAttrRequest{Ref: &dfsv1.Ref{Inode: uint64(dir)}, Uid: &uid}
			cmd := &dfsv1.Command{Op: &dfsv1.Command_SetAttr{SetAttr: chown}}
			if inBatch {
				cmd.Op = &dfsv1.Command_Batch{Batch: &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{{Change: &dfsv1.BatchChange_SetAttr{SetAttr: chown}}}}}
			}
			m.must(cmd)
			m.inView(func(v *View) {
				if why, err := v.ExpiryPaused(dir, v.expiryRule(dir), m.now); err != nil || (why != "") != (step > 0) {
					t.Errorf("step %d, in a batch %v: the pause is %q, %v", step, inBatch, why, err)
				}
			})
		}
	}
}
