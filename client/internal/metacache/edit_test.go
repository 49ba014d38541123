package metacache

import (
	"fmt"
	"testing"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// edit runs fn in the present generation.
func edit(t *testing.T, tree *Tree[string], fn func(e Edit[string])) {
	t.Helper()
	if gen, _ := tree.Trusted(); !tree.Edit(gen, fn) {
		t.Fatal("the tree is not trusted")
	}
}

func TestEditNeedsTrust(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := NewTree(boottime.New(nil), 100, 2*time.Second, kind)
		check := func(when string, gen uint64, want bool) {
			t.Helper()
			ran := false
			if ok := tree.Edit(gen, func(Edit[string]) { ran = true }); ok != want || ran != want {
				t.Fatalf("%s: %v, ran %v", when, ok, ran)
			}
		}
		gen, _ := tree.Trusted()
		check("never answered", gen, false)
		trust(tree)
		check("of before trust began", gen, false)
		gen, _ = tree.Trusted()
		check("trusted", gen, true)
		time.Sleep(2 * time.Second)
		check("trust has ended", gen, false)
		trust(tree)
		check("trusted anew", gen, false)
	})
}

func TestEdit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		f, g := Name{3, "f"}, Name{3, "g"}
		before := tree.Mark()
		tree.PutEmptyDir(before, 3, 1, "dir")
		tree.PutAttr(before, 7, "a")
		edit(t, tree, func(e Edit[string]) {
			if attr, ok := e.Attr(7); attr != "a" || !ok {
				t.Errorf("attributes %q, %v", attr, ok)
			}
			if inode, ok := e.Target(f); inode != 0 || !ok {
				t.Errorf("%v is %d, %v", f, inode, ok)
			}
			if _, ok := e.Target(Name{4, "f"}); ok {
				t.Error("a name in a directory of which nothing is known")
			}
			e.Set(7, "b")
			e.Set(8, "new")
			e.Name(f, 8)
			if inode, ok := e.Target(f); inode != 8 || !ok {
				t.Errorf("%v is %d, %v after it was made", f, inode, ok)
			}
		})
		wantAttr(t, tree, 7, "b")
		wantName(t, tree, f, "new")
		wantName(t, tree, g, "absent")

		// Replies that were in flight.
		old := "old"
		tree.PutAttr(before, 7, old)
		tree.PutName(before, f, 7)
		tree.PutName(before, g, 7)
		tree.PutPage(before, 3, "", Page[string]{Parent: 1, Entries: []Entry[string]{{Name: "g", Inode: 8, Attr: &old}}, End: true})
		tree.PutPage(before, 4, "", Page[string]{
			Parent: 1, Entries: []Entry[string]{{Name: "other", Inode: 8, Attr: &old}}, End: true,
		}) // another directory, with a name of the same file
		wantAttr(t, tree, 7, "b")
		wantName(t, tree, f, "new")
		wantName(t, tree, g, "absent")
		wantName(t, tree, Name{4, "other"}, "new")

		edit(t, tree, func(e Edit[string]) { e.Name(f, 0) })
		wantName(t, tree, f, "absent")
		// A reply to a later request is stored.
		tree.PutAttr(tree.Mark(), 7, "c")
		tree.PutName(tree.Mark(), f, 7)
		wantName(t, tree, f, "c")
	})
}

// TestEditBounds sets more than the memory holds.
func TestEditBounds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(10)
		edit(t, tree, func(e Edit[string]) {
			for i := range 100 {
				e.Set(dfs.InodeID(i+1), "a")
			}
		})
		if tree.Len() > 10 {
			t.Fatalf("%d entries", tree.Len())
		}
		wantAttr(t, tree, 100, "a")
	})
}

func TestEditDuringOwnChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		name := Name{3, "f"}
		tree.PutEmptyDir(tree.Mark(), 3, 1, "dir")
		tree.PutAttr(tree.Mark(), 7, "a")
		known := func(want bool) {
			t.Helper()
			edit(t, tree, func(e Edit[string]) {
				_, attr := e.Attr(7)
				if _, target := e.Target(name); attr != want || target != want {
					t.Fatalf("attributes known: %v, name known: %v; want %v", attr, target, want)
				}
			})
		}
		closed := func(c <-chan struct{}) bool {
			select {
			case <-c:
				return true
			default:
				return false
			}
		}
		for _, end := range []func(c *Change[string]){
			(*Change[string]).Cancel,
			func(c *Change[string]) { b := "b"; c.End([]dfs.InodeID{7}, []*string{&b}) },
		} {
			known(true)
			if tree.Changing(7) != nil {
				t.Fatal("no change is under way")
			}
			change := tree.Begin([]dfs.InodeID{7}, name)
			known(false)
			ended := tree.Changing(7)
			if ended == nil || tree.Changing(8) != nil || closed(ended) {
				t.Fatal("a change of inode 7 is under way, and of no other")
			}
			end(change)
			if !closed(ended) || tree.Changing(7) != nil {
				t.Fatal("the change has ended")
			}
		}
		known(true)
		wantName(t, tree, name, "b")
	})
}

// TestEditDuringWrite changes a length while a chunk write is in flight, so that their order is
// unknown.
func TestEditDuringWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		tree.PutAttr(tree.Mark(), 7, "a#9")
		tree.BeginWrite(7, 5)
		edit(t, tree, func(e Edit[string]) { e.Set(7, "b#5") })
		wantAttr(t, tree, 7, "b#5")
		tree.EndWrite(7, 5, Done)
		wantAttr(t, tree, 7, "")
	})
}

func TestRevise(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		revise := func(inode dfs.InodeID) { tree.Revise(inode, func(attr *string) { *attr += "r" }) }
		m := tree.Mark()
		tree.PutAttr(m, 7, "a")
		revise(7)
		wantAttr(t, tree, 7, "ar")
		tree.PutAttr(m, 7, "b") // a reply in flight stays valid
		wantAttr(t, tree, 7, "b")
		revise(8)
		wantAttr(t, tree, 8, "")
		change, c := tree.Begin([]dfs.InodeID{7}), "c"
		revise(7)
		change.End(nil, []*string{&c}) // so does the reply to the client's own change
		wantAttr(t, tree, 7, "c")
	})
}

// TestSomeLooksAtFew: Some blocks all users of the Tree, and runs for each removal of a file that
// has another name or that other sessions use. It must not scan a large directory each time.
func TestSomeLooksAtFew(t *testing.T) {
	bubble.Test(t, someLooksAtFew) // in real time, the tree's trust would expire on a slow machine
}

func someLooksAtFew(t *testing.T) {
	const files, limit = 50_000, 32
	tree := trusted(1 << 17)
	m := tree.Mark()
	tree.PutEmptyDir(m, 3, 1, "dir")
	edit(t, tree, func(e Edit[string]) {
		for i := range files {
			e.Set(dfs.InodeID(10+i), "a")
			e.Name(Name{3, fmt.Sprint(i)}, dfs.InodeID(10+i))
		}
	})
	edit(t, tree, func(e Edit[string]) {
		looked := 0
		e.Some(3, limit, func(dfs.InodeID, string) bool { looked++; return false })
		if looked > 100*limit {
			t.Errorf("looks at %d files to find %d", looked, limit)
		}
	})
}
