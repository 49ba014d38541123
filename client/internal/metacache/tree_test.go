package metacache

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// kind of attributes that are words: a "+" stands for extended ones, a "~" for an open tail, and
// "#n" at the end for a length.
var kind = Kind[string]{
	Type:     func(attr *string) uint32 { return uint32(len(*attr)) },
	NoXattrs: func(attr string) bool { return !strings.Contains(attr, "+") },
	Open:     func(attr string) bool { return strings.Contains(attr, "~") },
	Size: func(attr string) int64 {
		_, n, _ := strings.Cut(attr, "#")
		size, _ := strconv.ParseInt(n, 10, 64)
		return size
	},
	Resize: func(attr string, n int64) string {
		word, _, _ := strings.Cut(attr, "#")
		return fmt.Sprintf("%s#%d", word, n)
	},
	Later: func(a, b string) bool { return a > b }, // in the alphabet
}

func trusted(limit int) *Tree[string] {
	t := NewTree(boottime.New(nil), limit, 2*time.Second, kind)
	trust(t)
	return t
}

func trust(t *Tree[string]) { t.Answered(t.boot.Now()) }

func wantAttr(t *testing.T, tree *Tree[string], inode dfs.InodeID, want string) {
	t.Helper()
	if got, ok := tree.Attr(inode); got != want || ok != (want != "") {
		t.Fatalf("attributes of inode %d: %q, %v; want %q", inode, got, ok, want)
	}
}

func wantName(t *testing.T, tree *Tree[string], name Name, want string) {
	t.Helper()
	got, absent, ok := tree.Lookup(name)
	if !ok {
		got = "unknown"
	} else if absent {
		got = "absent"
	}
	if got != want {
		t.Fatalf("%v: %s, want %s", name, got, want)
	}
}

func TestTrust(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var suspended time.Duration
		tree := NewTree(boottime.New(func() time.Duration { return suspended }), 100, 2*time.Second, kind)
		tree.PutAttr(tree.Mark(), 7, "a")
		wantAttr(t, tree, 7, "") // never answered
		tree.Answered(tree.boot.Now())
		wantAttr(t, tree, 7, "") // what came before trust began is gone
		tree.PutAttr(tree.Mark(), 7, "a")
		sentAt := tree.boot.Now()
		time.Sleep(1500 * time.Millisecond)
		wantAttr(t, tree, 7, "a")
		tree.Answered(sentAt.Add(time.Second))
		time.Sleep(1499 * time.Millisecond)
		wantAttr(t, tree, 7, "a")
		time.Sleep(time.Millisecond)
		wantAttr(t, tree, 7, "") // 2 s after the message was sent, whenever the answer came
		m := tree.Mark()
		tree.Answered(tree.boot.Now())
		wantAttr(t, tree, 7, "") // changes may have been missed
		tree.PutAttr(m, 7, "old")
		wantAttr(t, tree, 7, "")
		tree.PutAttr(tree.Mark(), 7, "b")
		wantAttr(t, tree, 7, "b")
		suspended = 2 * time.Second
		wantAttr(t, tree, 7, "") // other sessions did not wait for the machine to wake up
	})
}

func TestDrop(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		name := Name{3, "x"}
		before := tree.Mark()
		tree.PutAttr(before, 7, "a")
		tree.PutName(before, name, 7)
		wantName(t, tree, name, "a")
		tree.Drop(7)
		wantName(t, tree, name, "unknown")
		tree.PutAttr(before, 7, "old") // was in flight
		wantAttr(t, tree, 7, "")
		tree.PutAttr(tree.Mark(), 7, "b")
		wantName(t, tree, name, "b")
		tree.Drop(3)
		wantName(t, tree, name, "unknown")
		tree.PutName(before, name, 0)
		wantName(t, tree, name, "unknown")
		tree.PutName(tree.Mark(), name, 0)
		wantName(t, tree, name, "absent")
		tree.Reset()
		tree.Answered(tree.boot.Now())
		wantName(t, tree, name, "unknown")
	})
}

func TestOwnChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		f, g := Name{3, "f"}, Name{3, "g"}
		tree.PutEmptyDir(tree.Mark(), 3, 1, "dir")
		wantName(t, tree, f, "absent")

		create := tree.Begin([]dfs.InodeID{3}, f)
		wantAttr(t, tree, 3, "")
		wantName(t, tree, f, "unknown")
		wantName(t, tree, g, "absent")
		tree.PutAttr(tree.Mark(), 3, "of which moment?")
		tree.PutAttr(create.Mark(), 7, "new")
		create.End([]dfs.InodeID{7}, nil)
		wantName(t, tree, f, "new")
		wantAttr(t, tree, 3, "")

		refused := tree.Begin([]dfs.InodeID{3}, f)
		refused.Cancel()
		wantName(t, tree, f, "new")

		chmod, attr := tree.Begin([]dfs.InodeID{7}), "chmodded"
		chmod.End(nil, []*string{&attr})
		wantName(t, tree, f, "chmodded")

		// Concurrent changes: the latest result wins, whichever ends last. It is stored only when
		// all have ended, and only if all report their result.
		x, y := "x", "y"
		one, two, none := tree.Begin([]dfs.InodeID{7}), tree.Begin([]dfs.InodeID{7}), tree.Begin([]dfs.InodeID{7})
		two.End(nil, []*string{&y})
		wantAttr(t, tree, 7, "")
		one.End(nil, []*string{&x})
		wantAttr(t, tree, 7, "")
		none.Cancel()
		wantAttr(t, tree, 7, "y")
		one, two = tree.Begin([]dfs.InodeID{7}), tree.Begin([]dfs.InodeID{7})
		two.End(nil, []*string{nil})
		one.End(nil, []*string{&x})
		wantAttr(t, tree, 7, "")
		tree.PutAttr(tree.Mark(), 7, "a")
		one, two = tree.Begin([]dfs.InodeID{7}), tree.Begin([]dfs.InodeID{7})
		one.End(nil, []*string{&x})
		tree.Drop(7)
		two.End(nil, []*string{&y})
		wantAttr(t, tree, 7, "")
		// The change's reply may miss a concurrent update.
		tree.PutAttr(tree.Mark(), 7, "a")
		one = tree.Begin([]dfs.InodeID{7})
		tree.Update(7, func(a *string) { *a += "u" })
		one.End(nil, []*string{&x})
		wantAttr(t, tree, 7, "")
		m := tree.Mark()
		tree.PutAttr(m, 7, "a")
		tree.Update(7, func(a *string) { *a += "u" })
		wantAttr(t, tree, 7, "au")
		tree.PutAttr(m, 7, "from before the update")
		wantAttr(t, tree, 7, "au")
		remove, again := tree.Begin([]dfs.InodeID{3}, g), tree.Begin([]dfs.InodeID{3}, g)
		again.End([]dfs.InodeID{8}, nil)
		remove.End([]dfs.InodeID{0}, nil)
		wantName(t, tree, g, "unknown")

		// A recall in between: another session has changed the directory too, before or after.
		tree.PutEmptyDir(tree.Mark(), 4, 1, "dir")
		h := Name{4, "h"}
		made := tree.Begin([]dfs.InodeID{4}, h)
		tree.Drop(4)
		tree.PutAttr(made.Mark(), 4, "old")
		made.End([]dfs.InodeID{9}, nil)
		wantName(t, tree, h, "unknown")
		tree.PutName(made.Mark(), h, 9)
		wantName(t, tree, h, "unknown")

		// A recall of an inode in the reply, before the reply arrives.
		made = tree.Begin([]dfs.InodeID{4}, h)
		tree.Drop(20)
		tree.PutEmptyDir(made.Mark(), 20, 1, "no longer empty")
		made.End([]dfs.InodeID{20}, nil)
		wantName(t, tree, Name{20, "x"}, "unknown")
		if len(tree.attrs) != 0 || len(tree.names) != 0 {
			t.Fatalf("left over: %v, %v", tree.attrs, tree.names)
		}
	})
}

// Contiguous pages of a listing show which names are absent. Names that change or become unknown
// meanwhile do not cause wrong answers.
func TestListing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(1000)
		page := func(m Mark, after string, end bool, names ...string) {
			entries := make([]Entry[string], len(names))
			for i, n := range names {
				inode := dfs.InodeID(100 + n[0])
				attr := "attr of " + n
				entries[i] = Entry[string]{Name: n, Inode: inode, Attr: &attr}
				if n == "f" {
					entries[i].Attr = nil // another session writes it
				}
			}
			tree.PutPage(m, 3, after, Page[string]{Parent: 1, Entries: entries, End: end})
		}
		name := func(s string) Name { return Name{3, s} }
		page(tree.Mark(), "", false, "b", "d")
		wantName(t, tree, name("b"), "attr of b")
		wantName(t, tree, name("a"), "unknown") // though it cannot be there
		page(tree.Mark(), "x", true, "y")
		wantName(t, tree, name("a"), "unknown") // there is a gap
		page(tree.Mark(), "d", true, "f")
		wantName(t, tree, name("a"), "absent")
		wantName(t, tree, name("f"), "unknown") // it exists, but its attributes are not cached
		if _, absent, _ := tree.Lookup(name("f")); absent {
			t.Fatal("a name without a lease on its inode counts as absent")
		}
		// A change whose outcome is not known makes a hole in the listing.
		tree.Begin([]dfs.InodeID{3}, name("b")).End(nil, nil)
		wantName(t, tree, name("a"), "unknown")
		page(tree.Mark(), "d", true)
		wantName(t, tree, name("a"), "unknown")
		// A page that was in flight during a creation is not stored. A page that arrives while the
		// creation is in flight lacks the name.
		m := tree.Mark()
		tree.Begin([]dfs.InodeID{3}, name("g")).End([]dfs.InodeID{107}, nil)
		page(m, "", true, "b")
		wantName(t, tree, name("a"), "unknown")
		making := tree.Begin([]dfs.InodeID{3}, name("h"))
		page(tree.Mark(), "", true, "b", "h")
		wantName(t, tree, name("a"), "absent")
		wantName(t, tree, name("h"), "unknown")
		making.Cancel()
		wantName(t, tree, name("h"), "attr of h") // it was refused because the name is there
		making = tree.Begin([]dfs.InodeID{3}, name("i"))
		page(tree.Mark(), "", true, "b")
		making.End([]dfs.InodeID{100 + 'b'}, nil)
		wantName(t, tree, name("i"), "attr of b")
		// After a recall nothing counts.
		page(tree.Mark(), "", false, "b")
		tree.Drop(3)
		page(tree.Mark(), "b", true)
		wantName(t, tree, name("a"), "unknown")
		// A directory that takes too much of the memory is not known as a whole.
		small := trusted(10)
		var many []Entry[string]
		for i := range 8 {
			many = append(many, Entry[string]{Name: string(rune('a' + i)), Inode: dfs.InodeID(100 + i)})
		}
		small.PutPage(small.Mark(), 3, "", Page[string]{Parent: 1, Entries: many, End: true})
		wantName(t, small, name("z"), "unknown")
	})
}

// A directory is listed from memory only when all that is in it is known.
func TestList(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(1000)
		put := func(names ...string) {
			entries := make([]Entry[string], len(names))
			for i, n := range names {
				attr := "attr of " + n
				entries[i] = Entry[string]{Name: n, Inode: dfs.InodeID(100 + n[0]), Attr: &attr}
			}
			tree.PutPage(tree.Mark(), 3, "", Page[string]{Parent: 1, Entries: entries, End: true})
		}
		want := func(after string, limit int, want string) {
			t.Helper()
			page, ok := tree.List(3, after, limit)
			got := "unknown"
			if ok {
				got = fmt.Sprint("in ", page.Parent, ":")
				for _, e := range page.Entries {
					got += fmt.Sprintf(" %s=%d,%s", e.Name, e.Inode, *e.Attr)
				}
				if page.End {
					got += " end"
				}
			}
			if got != want {
				t.Errorf("%d after %q: %s, want %s", limit, after, got, want)
			}
		}
		want("", 9, "unknown")
		put("d", "b")
		want("", 9, "in 1: b=198,attr of b d=200,attr of d end")
		want("", 1, "in 1: b=198,attr of b")
		want("b", 1, "in 1: d=200,attr of d end")
		remove := tree.Begin([]dfs.InodeID{3}, Name{3, "b"})
		want("", 9, "unknown")
		remove.End([]dfs.InodeID{0}, nil)
		want("", 9, "in 1: d=200,attr of d end")
		move := tree.Begin([]dfs.InodeID{1, 2, 3}, Name{1, "dir"}, Name{2, "dir"})
		move.End([]dfs.InodeID{0, 3}, nil)
		want("", 9, "unknown") // it has another parent
		put("d")
		tree.Drop(200)
		want("", 9, "unknown") // another session is changing d
		put("d")
		want("", 9, "in 1: d=200,attr of d end")
		time.Sleep(time.Hour)
		want("", 9, "unknown")
	})
}

// The absence of extended attributes stays known while other attributes change, until one is set.
func TestNoXattrs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(100)
		if tree.NoXattrs(7) {
			t.Fatal("an inode that is not known is bare")
		}
		tree.PutAttr(tree.Mark(), 7, "a")
		tree.Begin([]dfs.InodeID{7}).End(nil, nil)
		wantAttr(t, tree, 7, "")
		if !tree.NoXattrs(7) {
			t.Fatal("not bare after a change of other attributes")
		}
		set := tree.Begin([]dfs.InodeID{7})
		tree.MayHaveXattrs(7)
		tree.PutAttr(tree.Mark(), 7, "a")
		if tree.NoXattrs(7) {
			t.Fatal("bare while an extended attribute is being set")
		}
		attr := "a+"
		set.End(nil, []*string{&attr})
		wantAttr(t, tree, 7, "a+")
		tree.PutAttr(tree.Mark(), 7, attr)
		if tree.NoXattrs(7) {
			t.Fatal("bare with an extended attribute")
		}
		tree.PutAttr(tree.Mark(), 8, "a")
		tree.Drop(8)
		if tree.NoXattrs(8) {
			t.Fatal("bare after a recall")
		}
		tree.PutAttr(tree.Mark(), 9, "a")
		time.Sleep(3 * time.Second)
		if tree.NoXattrs(9) {
			t.Fatal("bare after trust has ended")
		}
	})
}

func TestBounds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(10)
		for i := range 100 {
			tree.PutAttr(tree.Mark(), dfs.InodeID(i+1), "a")
			tree.PutName(tree.Mark(), Name{1000, string(rune('a' + i))}, 0)
			if tree.Len() > 10 {
				t.Fatalf("%d entries after %d", tree.Len(), i)
			}
		}
		wantAttr(t, tree, 100, "a")
		wantAttr(t, tree, 1, "")
		// Whatever was changed too long ago counts as changed.
		m := tree.Mark()
		for i := range changedMax + 1 {
			tree.Drop(dfs.InodeID(10_000 + i))
		}
		tree.PutAttr(m, 5, "old")
		wantAttr(t, tree, 5, "")
		if len(tree.changed) > changedMax {
			t.Fatalf("%d changes are remembered", len(tree.changed))
		}
	})
}

func TestRemovedNamesTakeNoSpace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := trusted(1000)
		tree.PutEmptyDir(tree.Mark(), 1, 1, "dir")
		for i := range 100 {
			name := Name{1, fmt.Sprint(i)}
			tree.PutName(tree.Mark(), name, 7)
			tree.PutName(tree.Mark(), name, 0)
			if _, absent, ok := tree.Lookup(name); !absent || !ok || tree.Len() != 1 {
				t.Fatalf("after %d removals: absent %t, known %t, %d entries", i+1, absent, ok, tree.Len())
			}
		}
	})
}
