package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestReadAhead prefetches part of a directory whose files were created out of name order,
// interleaved with other files, some with locks. Then it changes some. The removal must see the
// current values; otherwise the state hash would differ or locks would remain.
func TestReadAhead(t *testing.T) {
	suite.Long(t)
	const files, part = 400, 250
	for _, others := range []int{0, 1, 2 * maxSkippedPerID} { // unrelated inodes per file
		t.Run(fmt.Sprint(others), func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			r := rand.New(rand.NewPCG(uint64(others), 2))
			session, seq := m.session(1), uint64(0)
			lock := func(id uint64) {
				seq++
				m.must(lockCommand(session, seq, id, 0, 9))
			}
			dir := m.mkdir("/", "d")
			m.mkdir("/", "other")
			ids := map[string]uint64{}
			for n, i := range r.Perm(files) {
				name := fmt.Sprintf("%03d", i)
				ids[name] = m.mkfile("/d", name)
				if i%9 == 0 {
					lock(ids[name])
				}
				for o := range others {
					lock(m.mkfile("/other", fmt.Sprintf("%d-%d", n, o)))
				}
			}
			m.inView(func(v *View) {
				names, err := v.ReadAhead(dfs.InodeID(dir), []byte("009"), part)
				if err != nil || len(names) != part || string(names[0]) != "010" || !slices.IsSortedFunc(names, bytes.Compare) {
					t.Fatalf("%d names, %v", len(names), err)
				}
				for _, name := range names {
					i, _ := strconv.Atoi(string(name))
					if _, held, err := v.Locks(dfs.InodeID(ids[string(name)])); err != nil || held != (i%9 == 0) {
						t.Errorf("%s has locks: %v, %v", name, held, err)
					}
				}
			})
			for i := 10; i < files; i += 7 {
				id := ids[fmt.Sprintf("%03d", i)]
				m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_WriteInline{WriteInline: &dfsv1.WriteInlineRequest{Inode: id, Data: []byte("new")}}})
				if i%9 != 0 {
					lock(id)
				}
			}
			m.must(removeCmd("/", "d", dfsv1.RemoveRequest_TREE))
			var below []uint64
			for _, id := range ids {
				below = append(below, id)
			}
			for m.must(reclaimCmd(300, []uint64{dir}, below)).GetMore() {
			}
			m.inView(func(v *View) {
				checkState(t, v)
				if s, err := v.Stats(); err != nil || s.Inodes != int64(2+files*others) {
					t.Errorf("left: %+v, %v", s, err)
				}
			})
			if err := m.db.VerifyHash(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}
