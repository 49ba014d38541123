package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/suite"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// orphanIDs returns the inodes that have no name.
func (m *machine) orphanIDs() (ids []uint64) {
	m.t.Helper()
	m.inView(func(v *View) {
		if err := v.Orphans(0, func(id dfs.InodeID, _ namespace.Orphan) bool {
			ids = append(ids, uint64(id))
			return true
		}); err != nil {
			m.t.Fatal(err)
		}
	})
	return ids
}

func reclaimCmd(limit uint32, inodes, below []uint64) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{Inodes: inodes, Limit: limit, Below: below}}}
}

// TestRemovalInSteps removes a tree with all kinds of inodes, in steps of every size. Each step
// changes about as many keys as its limit allows, and nothing remains at the end.
func TestRemovalInSteps(t *testing.T) {
	for _, limit := range []uint32{1, 2, 7, 64, 4096} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(uint64(limit), 1))
			m := newMachine(t)
			outside := m.mkfile("/", "outside")
			dirs, all := []uint64{m.mkdir("/", "top")}, []uint64{}
			for i := range 300 {
				dir, name := byInode(dirs[r.IntN(len(dirs))]), fmt.Appendf(nil, "n%03d", r.IntN(1000)*1000+i)
				create := &dfsv1.CreateRequest{Parent: dir, Name: name, Mode: 0o100644, Data: make([]byte, r.IntN(200)), ChunkSize: dfs.MinChunkSize}
				kind := r.IntN(10)
				if kind < 3 {
					create.Mode, create.Data = 0o040755, nil
				}
				if kind == 3 {
					m.must(&dfsv1.Command{
						Header: asRoot(), Op: &dfsv1.Command_Link{Link: &dfsv1.LinkRequest{Target: byInode(outside), Parent: dir, Name: name}},
					})
					continue
				}
				id := m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Create{Create: create}}).GetAttr().GetInode()
				all = append(all, id)
				switch kind {
				case 0, 1, 2:
					dirs = append(dirs, id)
				case 4:
					for c := range 1 + r.Int64N(20) {
						m.addChunk(id, c, 0)
					}
				case 5:
					for x := range 1 + r.IntN(20) {
						m.must(&dfsv1.Command{
							Header: asRoot(),
							Op: &dfsv1.Command_SetXattr{SetXattr: &dfsv1.SetXattrRequest{
								Ref: byInode(id), Name: fmt.Appendf(nil, "user.%d", x), Value: []byte("v"),
							}},
						})
					}
				case 6:
					m.must(&dfsv1.Command{
						Header: asRoot(),
						Op: &dfsv1.Command_Link{Link: &dfsv1.LinkRequest{
							Target: byInode(id), Parent: byInode(dirs[0]), Name: fmt.Appendf(nil, "link%d", i),
						}},
					})
				}
			}
			m.must(removeCmd("/", "top", dfsv1.RemoveRequest_TREE))
			m.fsm.FollowOrphans(func() time.Time { return time.Time{} })
			steps := 0
			for orphans := m.orphanIDs(); len(orphans) > 0; orphans = m.orphanIDs() {
				var below []uint64 // some are open
				for _, id := range all {
					if r.IntN(3) > 0 {
						below = append(below, id)
					}
				}
				more := m.must(reclaimCmd(limit, orphans, below)).GetMore()
				ofSums := func(c change) bool {
					return c.key[0] == schema.KindSums || c.key[0] == schema.KindDirName || c.key[0] == schema.KindFurther
				}
				if n := len(slices.DeleteFunc(slices.Clone(m.fsm.txn.dirty.list), ofSums)); n > int(limit)+10 { // the limit leaves out the sums
					t.Fatalf("a step of %d keys has changed %d", limit, n)
				}
				if left := m.orphanIDs(); !more && len(left) > len(m.fsm.NewOrphans()) {
					t.Fatalf("%d orphans are left, and the command had nothing more to do", len(left))
				}
				if steps++; steps%50 == 0 {
					m.inView(func(v *View) { checkState(t, v) })
				}
			}
			m.inView(func(v *View) {
				checkState(t, v)
				if s, err := v.Stats(); err != nil || s.Inodes != 2 {
					t.Errorf("left: %+v, %v", s, err)
				}
			})
			if a := m.attr("/outside"); a.GetNlink() != 1 {
				t.Errorf("the file outside has %d links", a.GetNlink())
			}
			t.Log(steps, "steps")
		})
	}
}

// TestRemovalResumes checks that no step rescans what an earlier one has deleted.
func TestRemovalResumes(t *testing.T) {
	m := newMachine(t)
	dir := m.mkdir("/", "d")
	var files []uint64
	for i := range 100 {
		files = append(files, m.mkfile("/d", fmt.Sprintf("%02d", i)))
	}
	big := m.mkfile("/", "big")
	for i := range int64(40) {
		m.addChunk(big, i, 0)
	}
	m.must(removeCmd("/", "d", dfsv1.RemoveRequest_TREE))
	m.must(removeCmd("/", "big", dfsv1.RemoveRequest_FILE))
	for i := 1; i <= 4; i++ {
		m.must(reclaimCmd(20, []uint64{dir}, files))
		m.must(reclaimCmd(10*(keysOfChunk+dfs.MaxReplication), []uint64{big}, nil))
		m.inView(func(v *View) {
			o, _, err := v.Orphan(dfs.InodeID(dir))
			left := m.entries(dir)
			if want := fmt.Sprintf("%02d", 99-left); o.NamesGone != want || left > 100-int64(9*i) || err != nil {
				t.Errorf("after step %d %d names are left, and it goes on behind %q, want %q (%v)", i, left, o.NamesGone, want, err)
			}
			if o, ok, err := v.Orphan(dfs.InodeID(big)); o.ChunksGone != int64(10*i) && ok || ok != (i < 4) || err != nil {
				t.Errorf("after step %d the file goes on at chunk %d (there: %v, %v)", i, o.ChunksGone, ok, err)
			}
		})
	}
}

// TestNewOrphansAreInViews checks that an orphan is reported only once views show it. Otherwise the
// collector would treat it as deleted, and it would leak.
func TestNewOrphansAreInViews(t *testing.T) {
	m := newMachine(t)
	m.fsm.FollowOrphans(func() time.Time { return time.Time{} })
	file := m.mkfile("/", "f")
	m.fsm.Watch(func(Change) {
		if ids := m.fsm.NewOrphans(); len(ids) > 0 {
			t.Errorf("orphans %d are told of amid their batch", ids)
		}
	})
	m.fsm.ApplyBatch([]*raft.Log{m.entry(removeCmd("/", "f", dfsv1.RemoveRequest_FILE)), m.entry(createCmd("/", "g", 0o100644))})
	if ids := m.fsm.NewOrphans(); len(ids) != 1 || uint64(ids[0]) != file {
		t.Errorf("new orphans are %d, want %d", ids, file)
	}
}

// TestNewOrphansAreReported includes a directory below a removed one, whose own deletion the same
// command has started.
func TestNewOrphansAreReported(t *testing.T) {
	m := newMachine(t)
	top, sub := m.mkdir("/", "top"), m.mkdir("/top", "sub")
	below := []uint64{sub}
	for i := range 30 {
		below = append(below, m.mkfile("/top/sub", fmt.Sprint(i)))
	}
	m.must(removeCmd("/", "top", dfsv1.RemoveRequest_TREE))
	m.fsm.FollowOrphans(func() time.Time { return time.Time{} })
	m.must(reclaimCmd(20, []uint64{top}, below))
	if ids := m.fsm.NewOrphans(); len(ids) != 1 || uint64(ids[0]) != sub {
		t.Errorf("new orphans are %d, want %d", ids, sub)
	}
}

// TestWriteBackAtDepthLimit moves a directory to the depth limit. A session with write-back changes
// in it loses none.
func TestWriteBackAtDepthLimit(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.NoRace(t)
	m := newMachine(t)
	s := m.sender()
	right := s.mkdirDelegated("mine")
	first := s.reserve()
	at := uint64(dfs.RootInode)
	for range maxDepth - 2 {
		at = m.must(&dfsv1.Command{
			Header: asRoot(), Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Parent: byInode(at), Name: []byte("d"), Mode: 0o040755}},
		}).GetAttr().GetInode()
	}
	mkdir := func(dir uint64) *dfsv1.Result {
		return s.send(withDelegation(&dfsv1.Command{
			Header: asRoot(), Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Parent: byInode(dir), Name: []byte("e"), Mode: 0o040755}},
		}))
	}
	above := mkdir(at)
	leaf := mkdir(above.GetAttr().GetInode())
	if err := ResultError(mkdir(leaf.GetAttr().GetInode())); dfserr.Sentinel(err) != dfserr.ErrNameTooLong {
		t.Errorf("one level more: %v", err)
	}
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{
		OldName: []byte("mine"), NewParent: byInode(above.GetAttr().GetInode()), NewName: []byte("mine"),
	}}})
	wantRefused(t, s.send(changeNamesCmd(0, []*dfsv1.BehindRight{right}, createChange(right.GetInode(), "made behind", first))), nil)
	if n := m.entries(right.GetInode()); n != 2 {
		t.Errorf("%d names are there", n)
	}
}

// TestEndlessWalkStopsNothing applies, at level 0, the command that permanently stopped releases up
// to f26a609: a rename into a directory that is too far from the root.
func TestEndlessWalkStopsNothing(t *testing.T) {
	m := newOldMachine(t)
	m.mkdir("/", "e")
	a := m.mkdir("/", "a")
	b := m.mkdir("/a", "b")
	m.index++
	txn := m.db.Begin(dfs.Index(m.index))
	n, err := func() (namespace.Inode, error) { v := m.view(); defer v.Close(); return v.GetInode(dfs.InodeID(a)) }()
	if err != nil {
		t.Fatal(err)
	}
	n.Parent = dfs.InodeID(b) // in place of a million directories
	value, err := schema.Encode(&n)
	if err == nil {
		err = txn.Set(schema.AppendInodeKey(nil, dfs.InodeID(a)), value)
	}
	if err != nil || txn.Commit() != nil || m.db.Flush() != nil {
		t.Fatal(err)
	}
	m.restart()
	r := m.apply(&dfsv1.Command{
		Header: asRoot(), Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{OldName: []byte("e"), NewParent: byInode(b), NewName: []byte("x")}},
	})
	if err := ResultError(r); dfserr.Sentinel(err) != dfserr.ErrNameTooLong {
		t.Errorf("got %v", err)
	}
	m.mkdir("/", "goes on")
}
