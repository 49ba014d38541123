package metacache

import (
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// The sole writer tracks a file's length. The Tree answers with it unless a write in flight may
// extend the file.
func TestWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		tree.PutAttr(tree.Mark(), 7, "a~#100")
		serial := tree.Serial(7)
		tree.BeginWrite(7, 100)
		wantAttr(t, tree, 7, "a~#100") // it is as long before as after
		tree.BeginWrite(7, 150)
		wantAttr(t, tree, 7, "")
		tree.EndWrite(7, 100, Done)
		wantAttr(t, tree, 7, "")
		tree.EndWrite(7, 150, Done)
		wantAttr(t, tree, 7, "a~#150")
		tree.BeginWrite(7, 1000)
		tree.EndWrite(7, 0, Refused)
		wantAttr(t, tree, 7, "a~#150")
		if tree.Serial(7) != serial {
			t.Fatal("the lease counts as lost")
		}
	})
}

// A reply that was in flight when a write ended may miss that write.
func TestWriteDuringRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		m := tree.Mark()
		tree.BeginWrite(7, 150)
		tree.EndWrite(7, 150, Done)
		tree.PutAttr(m, 7, "a~#100")
		wantAttr(t, tree, 7, "")
		tree.PutAttr(m, 7, "a~#150") // it did
		wantAttr(t, tree, 7, "a~#150")
		m = tree.Mark()
		tree.BeginWrite(7, 200)
		tree.PutAttr(m, 7, "a~#200") // the primary has it already
		wantAttr(t, tree, 7, "a~#200")
		tree.EndWrite(7, 200, Done)
		wantAttr(t, tree, 7, "a~#200")
	})
}

// Without a lease, another session may truncate a file without a recall. The reply to a later
// request is correct, however far the client had written before.
func TestTruncationWithoutLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		tree.BeginWrite(7, 150)
		tree.EndWrite(7, 150, Done)
		tree.PutAttr(tree.Mark(), 7, "a~#10")
		wantAttr(t, tree, 7, "a~#10")
	})
}

// When something else may have changed the length while a write was under way, their order is not
// known: the master is asked.
func TestWriteAndTruncation(t *testing.T) {
	for name, truncate := range map[string]func(tree *Tree[string]){
		"own": func(tree *Tree[string]) {
			cut := "a~#0"
			tree.Begin([]dfs.InodeID{7}).End(nil, []*string{&cut})
		},
		"another's":    func(tree *Tree[string]) { tree.Drop(7) },
		"not heard of": func(tree *Tree[string]) { tree.Reset(); trust(tree) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				tree := trusted(100)
				tree.PutAttr(tree.Mark(), 7, "a~#100")
				tree.BeginWrite(7, 50)
				truncate(tree)
				wantAttr(t, tree, 7, "")
				m := tree.Mark()
				tree.EndWrite(7, 50, Done)
				wantAttr(t, tree, 7, "")
				tree.PutAttr(m, 7, "a~#0") // from before the write ended
				wantAttr(t, tree, 7, "")
				tree.PutAttr(tree.Mark(), 7, "a~#0")
				wantAttr(t, tree, 7, "a~#0") // the truncation came last
			})
		})
	}
}

// A write that ended before a truncation no longer affects the length.
func TestWriteBeforeTruncation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		tree.PutAttr(tree.Mark(), 7, "a~#0")
		tree.BeginWrite(7, 50)
		tree.EndWrite(7, 50, Done)
		cut := "a~#10"
		tree.Begin([]dfs.InodeID{7}).End(nil, []*string{&cut})
		wantAttr(t, tree, 7, "a~#10")
		tree.Drop(7)
		tree.PutAttr(tree.Mark(), 7, "a~#5")
		wantAttr(t, tree, 7, "a~#5")
	})
}

// A change whose reply lacks the length keeps the cached length, even if writes end meanwhile.
func TestKeeping(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		tree.PutAttr(tree.Mark(), 7, "a~#100")
		recorded := "b~#0"
		c := tree.BeginKeeping([]dfs.InodeID{7})
		tree.BeginWrite(7, 150)
		tree.EndWrite(7, 150, Done)
		wantAttr(t, tree, 7, "")
		c.End(nil, []*string{&recorded})
		wantAttr(t, tree, 7, "b~#150")
		tree.Drop(7)
		tree.BeginKeeping([]dfs.InodeID{7}).End(nil, []*string{&recorded})
		wantAttr(t, tree, 7, "") // it was not known
	})
}

// While a write is in doubt, attributes with an open tail are not cached. Once the leader reports
// that the tail is not open, the write can no longer take effect.
func TestInDoubtWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		tree.PutAttr(tree.Mark(), 7, "a~#100")
		m := tree.Mark()
		tree.BeginWrite(7, 50)
		tree.EndWrite(7, 0, Unknown)
		wantAttr(t, tree, 7, "")
		tree.PutAttr(tree.Mark(), 7, "a~#100")
		wantAttr(t, tree, 7, "")
		chmod := "b~#100"
		tree.Begin([]dfs.InodeID{7}).End(nil, []*string{&chmod})
		wantAttr(t, tree, 7, "")
		tree.PutAttr(m, 7, "a#100") // was in flight
		wantAttr(t, tree, 7, "")
		tree.PutAttr(tree.Mark(), 7, "a~#100")
		wantAttr(t, tree, 7, "")
		tree.PutAttr(tree.Mark(), 7, "a#100")
		wantAttr(t, tree, 7, "a#100")
		tree.PutAttr(tree.Mark(), 7, "a~#100")
		wantAttr(t, tree, 7, "a~#100")
	})
}

// The record of written files stays bounded, without causing wrong answers.
func TestWritesBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		m := tree.Mark()
		for inode := dfs.InodeID(1); inode <= changedMax+10; inode++ {
			tree.BeginWrite(inode, 10)
			tree.EndWrite(inode, 10, Done)
		}
		if n := len(tree.ends); n > changedMax {
			t.Fatalf("%d ends are remembered", n)
		}
		tree.PutAttr(m, 1, "a~#0")
		wantAttr(t, tree, 1, "")
		for inode := dfs.InodeID(1); inode <= changedMax+10; inode++ {
			tree.BeginWrite(inode, 10)
			tree.EndWrite(inode, 10, Unknown)
		}
		if n := len(tree.inDoubt.files); n > changedMax {
			t.Fatalf("%d loose files are remembered", n)
		}
		tree.PutAttr(tree.Mark(), changedMax+100, "a~#0")
		wantAttr(t, tree, changedMax+100, "") // it may be one that was forgotten
		tree.PutAttr(tree.Mark(), changedMax+100, "a#0")
		wantAttr(t, tree, changedMax+100, "a#0")
	})
}

// A reply that lacks the exact length is not trusted for it if the file was truncated meanwhile,
// whichever of the two changes ends last.
func TestKeepingAndTruncation(t *testing.T) {
	for _, recordLast := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			tree := trusted(100)
			tree.PutAttr(tree.Mark(), 7, "a~#100")
			cut, recorded := "b~#50", "c~#0"
			truncate, record := tree.Begin([]dfs.InodeID{7}), tree.BeginKeeping([]dfs.InodeID{7})
			if recordLast {
				truncate.End(nil, []*string{&cut})
				record.End(nil, []*string{&recorded})
			} else {
				record.End(nil, []*string{&recorded})
				truncate.End(nil, []*string{&cut})
			}
			wantAttr(t, tree, 7, "")
		})
	}
}
