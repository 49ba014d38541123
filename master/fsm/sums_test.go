package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/suite"
	"dfs/master/internal/state/invariant"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

func countCmd() *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_CountNames{CountNames: &dfsv1.CountNamesCommand{}}}
}

func pathRef(path string) *dfsv1.Ref { return &dfsv1.Ref{Path: []byte(path)} }

func moveCmd(fromDir, from, toDir, to string) *dfsv1.Command {
	return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{
		OldParent: pathRef(fromDir), OldName: []byte(from), NewParent: pathRef(toDir), NewName: []byte(to),
	}}}
}

func hardLinkCmd(target, dir, name string) *dfsv1.Command {
	return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Link{Link: &dfsv1.LinkRequest{
		Target: pathRef(target), Parent: pathRef(dir), Name: []byte(name),
	}}}
}

func (m *machine) checkSums() {
	m.t.Helper()
	m.inView(func(v *View) {
		if err := invariant.Sums(v.Records()); err != nil {
			m.t.Fatalf("at index %d: %v", m.index, err)
		}
	})
}

// sumsOf checks all sums, and returns those of one directory.
func (m *machine) sumsOf(path string) (s schema.Sums) {
	m.t.Helper()
	m.checkSums()
	dir := dfs.InodeID(m.attr(path).GetInode())
	m.inView(func(v *View) { s = v.sums(dir).Sums })
	return s
}

func (m *machine) expectSums(path string, want schema.Sums) {
	m.t.Helper()
	if got := m.sumsOf(path); got != want {
		m.t.Fatalf("%s has %+v, want %+v", path, got, want)
	}
}

func (m *machine) countAll() (commands int) {
	for more := true; more; commands++ {
		more = m.must(countCmd()).GetMore()
	}
	return commands
}

// reclaimAll deletes all orphans.
func (m *machine) reclaimAll() {
	for {
		var orphans []uint64
		m.inView(func(v *View) {
			_ = v.Orphans(0, func(id dfs.InodeID, _ namespace.Orphan) bool { orphans = append(orphans, uint64(id)); return true })
		})
		if len(orphans) == 0 {
			return
		}
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{Inodes: orphans, Limit: maxReclaimKeys}}})
	}
}

func TestSumsFollowChanges(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "a")
	m.mkdir("/a", "sub")
	m.mkdir("/", "b")
	file := m.mkfile("/a/sub", "f")
	m.must(truncateCmd(file, 100, 0))
	m.expectSums("/a", schema.Sums{Names: 2, Directories: 1, Files: 1, Length: 100, Space: 300})

	m.must(hardLinkCmd("/a/sub/f", "/b", "g"))
	m.expectSums("/b", schema.Sums{Names: 1})
	m.expectSums("/", schema.Sums{Names: 5, Directories: 3, Files: 1, Length: 100, Space: 300})
	m.inView(func(v *View) {
		for path, exact := range map[string]bool{"/a": true, "/b": false, "/": false} {
			if _, s, err := v.Summary(permission.Root(), RefOf(pathRef(path))); err != nil || s.GetExact() != exact {
				t.Errorf("summary of %s: {%v}, %v", path, s, err)
			}
		}
	})

	m.must(removeCmd("/", "a", dfsv1.RemoveRequest_TREE))
	m.reclaimAll()
	m.expectSums("/", schema.Sums{Names: 2, Directories: 1, Files: 1, Length: 100, Space: 300})
}

// treeCommand returns a random command that is likely to succeed in a small tree: the ordinary ones
// of randomCommand, batches, and changes of quotas.
func treeCommand(r *rand.Rand, inodes uint64) *dfsv1.Command {
	name := func() string { return string(rune('a' + r.IntN(3))) }
	dir := func() (path string) {
		for range r.IntN(3) {
			path += "/" + name()
		}
		return path + "/"
	}
	inode := func() uint64 { return inodes - min(inodes-1, r.Uint64N(15)) }
	single := func() *dfsv1.Command {
		switch r.IntN(9) {
		case 0, 1:
			return createCmd(dir(), name(), 0o040777)
		case 2:
			cmd := createCmd(dir(), name(), 0o100666)
			cmd.GetCreate().Data = make([]byte, r.IntN(500))
			return cmd
		case 3, 4:
			cmd := moveCmd(dir(), name(), dir(), name())
			cmd.GetRename().Exchange = r.IntN(3) == 0
			return cmd
		case 5, 6:
			return hardLinkCmd(dir()+name(), dir(), name())
		case 7:
			return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: pathRef(dir() + name()), Replication: new(r.Uint32N(5))}}}
		}
		return removeCmd(dir(), name(), dfsv1.RemoveRequest_What(r.Int32N(4)))
	}
	switch r.IntN(12) {
	case 0:
		return randomCommand(r)
	case 1:
		return truncateCmd(inode(), r.Int64N(1000), 0)
	case 2:
		return &dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{
			Inodes: []uint64{inode(), inode(), 1 + r.Uint64N(inodes)}, Below: []uint64{inode(), inode(), inode()}, Limit: 1 + r.Uint32N(20),
		}}}
	case 3:
		return quotaCmd(inode(), max(-1, r.Int64N(40)-10)|1, max(-1, r.Int64N(20_000)-5000))
	case 4, 5, 6, 7:
		batch := &dfsv1.BatchRequest{}
		for range 2 + r.IntN(2) {
			c, change := single(), &dfsv1.BatchChange{Replace: r.IntN(2) == 0}
			switch {
			case c.GetCreate() != nil:
				change.Change = &dfsv1.BatchChange_Create{Create: c.GetCreate()}
			case c.GetRename() != nil:
				change.Change = &dfsv1.BatchChange_Rename{Rename: c.GetRename()}
			case c.GetLink() != nil:
				change.Change = &dfsv1.BatchChange_Link{Link: c.GetLink()}
			case c.GetRemove() != nil:
				change.Change = &dfsv1.BatchChange_Remove{Remove: c.GetRemove()}
			default:
				change.Change = &dfsv1.BatchChange_SetAttr{SetAttr: c.GetSetAttr()}
			}
			batch.Changes = append(batch.Changes, change)
		}
		return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Batch{Batch: batch}}
	}
	return single()
}

// TestSumsEqualARecount changes a tree at random before, during and after the first count, and
// compares all sums with a recount after each command.
func TestSumsEqualARecount(t *testing.T) {
	suite.NoRace(t)
	outcomes := map[string]int{}
	for seed := range suite.SeedRange(t, suite.Scale(t, 3, 12)) {
		m, r := newOldMachine(t), rand.New(rand.NewPCG(seed, 13))
		m.must(levelCmd(levelQuotas - 1))
		for i := range 3000 {
			var totals namespace.Totals
			m.inView(func(v *View) { totals, _ = v.Totals() })
			switch {
			case i == 200: // large inodes end the count's first command here, with names on both sides
				m.mkdir("/", "padding")
				for i := range 2 * maxCountBytes / dfs.InlineMax {
					cmd := createCmd("/padding", fmt.Sprint(i), 0o100644)
					cmd.GetCreate().Data = make([]byte, dfs.InlineMax)
					m.must(cmd)
				}
			case i == 500:
				m.must(levelCmd(levelQuotas))
			case i == 600 && !m.must(countCmd()).GetMore():
				t.Fatal("one command has counted all names")
			case i == 1500:
				m.restart()
				m.countAll()
			}
			cmd := treeCommand(r, uint64(totals.NextInode))
			res := m.apply(cmd)
			outcomes[res.GetErrorReason()]++
			if res.GetErrorReason() == "" && i >= 500 {
				outcomes[fmt.Sprintf("%T", cmd.GetOp())]++
				m.checkSums()
			}
		}
	}
	for _, outcome := range []string{"*dfsv1.Command_Batch", "*dfsv1.Command_Link", "*dfsv1.Command_Rename", "NAME_QUOTA", "SPACE_QUOTA"} {
		if outcomes[outcome] < 3 {
			t.Errorf("too few of %s: %v", outcome, outcomes)
		}
	}
}

func TestBatchMovesADirectoryBelowItsChild(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "a")
	m.mkdir("/a", "b")
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Batch{Batch: &dfsv1.BatchRequest{Changes: []*dfsv1.BatchChange{
		{Change: &dfsv1.BatchChange_Create{Create: createCmd("/a/b", "f", 0o100644).GetCreate()}},
		{Change: &dfsv1.BatchChange_Rename{Rename: moveCmd("/a", "b", "/", "b").GetRename()}},
		{Change: &dfsv1.BatchChange_Rename{Rename: moveCmd("/", "a", "/b", "a").GetRename()}},
	}}}})
	m.expectSums("/b", schema.Sums{Names: 2, Directories: 1, Files: 1})
}

// deepen makes a chain of directories in the root, moves "/top" to its end unless that is missing,
// and returns the result of the move. The chain becomes the new "/top".
func (m *machine) deepen(levels int) error {
	cmd := createCmd("/new"+strings.Repeat("/d", levels-2), "d", 0o040755)
	cmd.GetCreate().MakeParents = true
	move := moveCmd("/", "top", "", "d")
	move.GetRename().NewParent = &dfsv1.Ref{Inode: m.must(cmd).GetAttr().GetInode()}
	if err := ResultError(m.apply(move)); err != nil && !errors.Is(err, dfserr.ErrNotExist) {
		return err
	}
	m.must(moveCmd("/", "new", "/", "top"))
	return nil
}

func TestMovesCannotMakeATreeTooDeep(t *testing.T) {
	m := newMachine(t)
	const levels = maxMovedDepth / 4
	for range 4 {
		if err := m.deepen(levels); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.deepen(2); !errors.Is(err, dfserr.ErrTooBig) || !strings.Contains(err.Error(), "2002 levels deep") {
		t.Fatalf("got %v", err)
	}
	m.expectSums("/top", schema.Sums{Names: 4*levels - 1, Directories: 4*levels - 1})
}

// An earlier level allowed any depth. The first count must still end, and the tree be removable.
func TestCountOfATreeThatIsTooDeep(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	m := newOldMachine(t)
	m.must(levelCmd(levelQuotas - 1))
	for range 3 {
		if err := m.deepen(900); err != nil {
			t.Fatal(err)
		}
	}
	m.must(levelCmd(levelQuotas))
	m.countAll()
	if s := m.sumsOf("/"); s.TooDeep == 0 {
		t.Fatalf("the root has %+v", s)
	}
	m.must(removeCmd("/", "top", dfsv1.RemoveRequest_TREE))
	m.reclaimAll()
	m.expectSums("/", schema.Sums{})
}

func TestCheckSumsFindsDifferences(t *testing.T) {
	for name, cmd := range map[string]*dfsv1.Command{
		"a new file":   createCmd("/a", "g", 0o100644),
		"a new length": truncateCmd(3, 5, 0),
		"a new link":   hardLinkCmd("/a/f", "/", "g"),
		"a new name":   moveCmd("/", "a", "/", "b"),
	} {
		m := newMachine(t)
		m.mkdir("/", "a")
		m.mkfile("/a", "f")
		m.fsm.rules.sums = false
		m.must(proto.CloneOf(cmd))
		m.inView(func(v *View) {
			if err := invariant.Sums(v.Records()); !errors.Is(err, dfserr.ErrCorrupt) {
				t.Errorf("%s: got %v", name, err)
			}
		})
	}
}
