package metacache

import (
	"fmt"
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// listed returns a Tree that has listed directory 3, with the names b and d. It knows inode 7 too.
func listed() *Tree[string] {
	tree := trusted(1000)
	tree.PutPage(tree.Mark(), 3, "", Page[string]{Parent: 1, End: true, Entries: []Entry[string]{{"b", 5, new("x")}, {"d", 6, new("xx")}}})
	tree.PutAttr(tree.Mark(), 7, "xxx")
	return tree
}

func wantNames(t *testing.T, tree *Tree[string], want string) {
	t.Helper()
	got := "unknown"
	if _, entries, _, ok := tree.Names(3, "", 9); ok {
		got = fmt.Sprint(entries)
	}
	if got != want {
		t.Errorf("the names are %s, want %s", got, want)
	}
}

// Every change of a name shows in the next listing, whether it comes after the sort or during it.
func TestSortedNamesFollowChanges(t *testing.T) {
	edit := func(name string, inode dfs.InodeID) func(*Tree[string]) {
		return func(tree *Tree[string]) {
			gen, _ := tree.Trusted()
			tree.Edit(gen, func(e Edit[string]) { e.Name(Name{3, name}, inode) })
		}
	}
	call := func(name string, targets ...dfs.InodeID) func(*Tree[string]) {
		return func(tree *Tree[string]) { tree.Begin(nil, Name{3, name}).End(targets, nil) }
	}
	for _, c := range []struct {
		name   string
		change func(*Tree[string])
		want   string
	}{
		{"a write-back creation", edit("c", 7), "[{b 5 1} {c 7 3} {d 6 2}]"},
		{"a write-back removal", edit("b", 0), "[{d 6 2}]"},
		{"a replacement", call("d", 7), "[{b 5 1} {d 7 3}]"},
		{"an unknown outcome", call("d"), "unknown"},
		{"a call in flight", func(tree *Tree[string]) { tree.Begin(nil, Name{3, "z"}) }, "unknown"},
		{"a recall", func(tree *Tree[string]) { tree.Drop(3) }, "unknown"},
		{"a recall of an entry", func(tree *Tree[string]) { tree.Drop(5) }, "unknown"},
		{"a recall and a new listing", func(tree *Tree[string]) {
			tree.Drop(3)
			tree.PutPage(tree.Mark(), 3, "", Page[string]{Parent: 1, End: true})
		}, "[]"},
		{"the end of trust", (*Tree[string]).Reset, "unknown"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				tree := listed()
				wantNames(t, tree, "[{b 5 1} {d 6 2}]")
				c.change(tree)
				wantNames(t, tree, c.want)

				tree = listed()
				place, names := tree.unsorted(3)
				c.change(tree)
				tree.sort(place, names)
				wantNames(t, tree, c.want)
			})
		})
	}
}

func TestLargeDirectoryIsSortedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const count = 20_000
		tree, entries := trusted(cachedInodes), make([]Entry[string], count)
		for i := range entries {
			entries[i] = Entry[string]{fmt.Sprintf("%05d", i), dfs.InodeID(10 + i), new("x")}
		}
		tree.PutPage(tree.Mark(), 3, "", Page[string]{Parent: 1, Entries: entries, End: true})
		for seen, after := 0, ""; seen < count; after = entries[seen-1].Name {
			_, page, end, ok := tree.Names(3, after, 4000)
			if !ok || len(page) != 4000 || page[0].Name != entries[seen].Name || end != (seen+4000 == count) {
				t.Fatalf("after %d names: %d more, end %v, cached %v", seen, len(page), end, ok)
			}
			seen += len(page)
			tree.PutName(tree.Mark(), Name{3, "absent" + after}, 0)
			if place, _ := tree.unsorted(3); place != nil {
				t.Fatal("the names must be sorted again")
			}
		}
	})
}
