package audit

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/event"
	"dfs/internal/suite"
)

// fakeTree is a tree as the master has it now.
type fakeTree struct {
	at     map[dfs.InodeID]dentry
	files  map[dfs.InodeID]bool
	looked int           // names, by NameOf
	block  chan struct{} // not nil: an answer waits for it
}

func newTree() *fakeTree {
	return &fakeTree{at: map[dfs.InodeID]dentry{}, files: map[dfs.InodeID]bool{}}
}

func (f *fakeTree) NameOf(dir dfs.InodeID, limit int) (parent dfs.InodeID, name string, looked int, ok bool) {
	if f.block != nil {
		<-f.block
	}
	p, ok := f.at[dir]
	if !ok || f.files[dir] {
		return 0, "", 0, false
	}
	var all []string
	for _, other := range f.at {
		if other.dir == p.dir {
			all = append(all, other.name)
		}
	}
	slices.Sort(all)
	looked = min(slices.Index(all, p.name)+1, limit)
	f.looked += looked
	return p.dir, p.name, looked, all[looked-1] == p.name
}

// path is where an inode really is.
func (f *fakeTree) path(id dfs.InodeID) string {
	if id == dfs.RootInode {
		return ""
	}
	return f.path(f.at[id].dir) + "/" + f.at[id].name
}

// in returns the inode that a name points to.
func (f *fakeTree) in(p dentry) dfs.InodeID {
	for id, at := range f.at {
		if at == p {
			return id
		}
	}
	return 0
}

func named(dir dfs.InodeID, name string) event.Path {
	return event.Path{Inode: dir, Name: []byte(name)}
}

func inode(id dfs.InodeID) event.Path { return event.Path{Inode: id} }

// src returns the path that an event's line has.
func src(t testing.TB, r *resolver, e event.Event) string {
	t.Helper()
	return fields(t, string(appendLine(nil, &e, r)))["src"]
}

// TestPaths follows one scenario: an inode is logged with the path that it had at the time.
func TestPaths(t *testing.T) {
	tree := newTree()
	tree.at[10] = dentry{1, "old"}
	r := newResolver(tree)
	list := &event.List{Dir: 20, Each: func(fn func([]byte, dfs.InodeID)) {
		fn([]byte("x"), 30)
		fn([]byte("y"), 31)
	}}
	for i, c := range []struct {
		e    event.Event
		want string
	}{
		{event.Event{Src: inode(1)}, "/"},
		{event.Event{Src: path("/said/../by//path")}, "/said/../by//path"},
		{event.Event{Src: event.Path{Inode: 1, Below: []byte("/"), Name: []byte("a")}}, "/a"},
		{event.Event{Src: event.Path{Inode: 1, Below: []byte("/a"), Name: []byte("b")}}, "/a/b"},
		{event.Event{Src: named(10, "f")}, "/old/f"}, // found in the tree
		{event.Event{Src: named(1, "new"), Effect: event.Found, Inode: 20}, "/new"},
		{event.Event{Src: named(20, "f"), Effect: event.Found, Inode: 21}, "/new/f"},
		{event.Event{Src: inode(21)}, "/new/f"},
		{event.Event{Src: inode(22)}, "inode:22"}, // a file that no event has named
		{event.Event{Src: named(22, "g")}, "inode:22/g"},
		// A directory moves, and what is in it with it.
		{event.Event{Src: named(1, "new"), Dst: named(10, "moved"), Effect: event.Moved, Inode: 20}, "/new"},
		{event.Event{Src: inode(21)}, "/old/moved/f"},
		// A file moves, and the event has only the names.
		{event.Event{Src: named(20, "f"), Dst: named(20, "g"), Effect: event.Moved}, "/old/moved/f"},
		{event.Event{Src: inode(21)}, "/old/moved/g"},
		{event.Event{Src: named(20, "f"), Effect: event.Found, Inode: 23}, "/old/moved/f"},
		{event.Event{Src: inode(21)}, "/old/moved/g"},
		{event.Event{Src: named(20, "g"), Effect: event.Removed}, "/old/moved/g"},
		{event.Event{Src: inode(21)}, "inode:21"},
		// Another file has the name now, after a program removed the first one by path.
		{event.Event{Src: inode(23)}, "/old/moved/f"},
		{event.Event{Src: named(20, "f"), Effect: event.Found, Inode: 24}, "/old/moved/f"},
		{event.Event{Src: inode(23)}, "inode:23"},
		{event.Event{Src: inode(24)}, "/old/moved/f"},
		// What is listed is known.
		{event.Event{Src: inode(20), List: list}, "/old/moved"},
		{event.Event{Src: inode(31)}, "/old/moved/y"},
		// A program moves a directory by path: the tree shows where it is now.
		{event.Event{Src: path("/old/moved"), Dst: path("/a/b"), Effect: event.Moved, Inode: 20}, "/old/moved"},
		{event.Event{Src: inode(31)}, "inode:20/y"},
		{event.Event{Src: named(1, "b"), Effect: event.Found, Inode: 20}, "/b"},
		{event.Event{Src: inode(31)}, "/b/y"},
		// The outcome of this rename is unknown.
		{event.Event{Src: named(1, "b"), Dst: named(1, "c"), Effect: event.Unsure}, "/b"},
		{event.Event{Src: inode(31)}, "inode:31"},
	} {
		if got := src(t, &r, c.e); got != c.want {
			t.Errorf("event %d: %s, want %s", i, got, c.want)
		}
	}
}

// TestSearchIsBounded: a huge directory is not searched again and again, nor many of them at once.
func TestSearchIsBounded(t *testing.T) {
	tree := newTree()
	for i := range 2 * scanPerDir {
		tree.at[dfs.InodeID(100+i)] = dentry{1, fmt.Sprintf("%08d", i)}
	}
	r := newResolver(tree)
	now := time.Now()
	r.begin(now)
	last := dfs.InodeID(100 + 2*scanPerDir - 1)
	for range 10 {
		if got := src(t, &r, event.Event{Src: named(last, "f")}); got != fmt.Sprintf("inode:%d/f", last) {
			t.Fatalf("the last directory of many is found: %s", got)
		}
	}
	if tree.looked != scanPerDir {
		t.Errorf("looked at %d names for one directory, the limit is %d", tree.looked, scanPerDir)
	}
	if got := src(t, &r, event.Event{Src: inode(100)}); got != "/00000000" {
		t.Errorf("the first directory of many: %s", got)
	}
	for id := last - 1; id > last-20; id-- {
		src(t, &r, event.Event{Src: inode(id)})
	}
	if tree.looked > scanPerSecond {
		t.Errorf("looked at %d names in a second, the limit is %d", tree.looked, scanPerSecond)
	}
	if got := src(t, &r, event.Event{Src: inode(101)}); got != "inode:101" {
		t.Errorf("found with nothing left to look: %s", got)
	}
	r.begin(now.Add(time.Second))
	if got := src(t, &r, event.Event{Src: inode(101)}); got != "/00000001" {
		t.Errorf("not found a second later: %s", got)
	}
}

// TestDeep: neither a very deep directory nor a wrong cache keeps the log busy forever.
func TestDeep(t *testing.T) {
	r := newResolver(newTree())
	for id := dfs.InodeID(2); id < 10_000; id++ {
		r.put(id, dentry{id - 1, "d"})
	}
	if got := src(t, &r, event.Event{Src: inode(9_999)}); len(got) > pathBytes+20 || !strings.HasPrefix(got, "inode:") || !strings.HasSuffix(got, "/d/d") {
		t.Errorf("%d bytes of path: %.40s…", len(got), got)
	}
	r.put(2, dentry{3, "x"})
	r.put(3, dentry{2, "y"})
	if got := src(t, &r, event.Event{Src: inode(2)}); !strings.HasPrefix(got, "inode:") {
		t.Errorf("a circle: %.40s…", got)
	}
}

// TestForgets: the cache is bounded, and what remains is correct.
func TestForgets(t *testing.T) {
	n := newNames(128)
	numbered := func(i int) (dfs.InodeID, dentry) { return dfs.InodeID(10 + i), dentry{9, fmt.Sprint(i)} }
	for i := range 1000 {
		id, p := numbered(i)
		n.put(id, p)
		if at, ok := n.at(id); !ok || at != p || n.in(p) != id {
			t.Fatalf("inode %d is at %v, and %d there", id, at, n.in(p))
		}
	}
	left := 0
	for i := range 1000 {
		id, p := numbered(i)
		at, ok := n.at(id)
		if ok {
			left++
		}
		if ok && (at != p || n.in(p) != id) || !ok && n.in(p) != 0 {
			t.Errorf("inode %d is at %v, and %d there", id, at, n.in(p))
		}
	}
	if left < 64 || left > 128 {
		t.Errorf("%d names are left", left)
	}
}

// TestKeepsWhatIsUsed: the names of a large listing do not evict a directory that is in use.
func TestKeepsWhatIsUsed(t *testing.T) {
	n := newNames(8)
	n.put(1, dentry{9, "kept"})
	n.put(2, dentry{9, "left"})
	for i := range 100 {
		n.put(dfs.InodeID(10+i), dentry{9, fmt.Sprint(i)})
		if _, ok := n.at(1); !ok {
			t.Fatalf("gone after %d others", i)
		}
	}
	if _, ok := n.at(2); ok {
		t.Error("what nobody asks for is still there")
	}
}

// TestModel makes random changes in a tree, reported by inode and by path, and compares the paths
// of all inodes.
func TestModel(t *testing.T) {
	for seed := range suite.SeedRange(t, 20) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		tree := newTree()
		r := newResolver(tree)
		next := dfs.InodeID(2)
		pick := func(files bool) dfs.InodeID {
			all := []dfs.InodeID{dfs.RootInode}
			for _, id := range slices.Sorted(maps.Keys(tree.at)) {
				if tree.files[id] == files {
					all = append(all, id)
				}
			}
			return all[rnd.IntN(len(all))]
		}
		for step := range 300 {
			p := dentry{pick(false), string(rune('a' + rnd.IntN(4)))}
			r.begin(time.Unix(int64(step), 0))
			e, there := event.Event{Src: named(p.dir, p.name)}, tree.in(p)
			want := tree.path(p.dir) + "/" + p.name
			if rnd.IntN(4) == 0 {
				e.Src = path(want)
			}
			switch what := rnd.IntN(4); {
			case there == 0 && what > 0:
				e.Effect, e.Inode = event.Found, next
				tree.at[next], tree.files[next] = p, what > 1
				next++
			case there != 0 && what == 0 && (tree.files[there] ||
				!slices.ContainsFunc(slices.Collect(maps.Values(tree.at)), func(c dentry) bool { return c.dir == there })):
				e.Effect = event.Removed
				delete(tree.at, there)
			case there != 0:
				to := dentry{pick(false), string(rune('e' + rnd.IntN(4)))}
				if tree.in(to) != 0 || strings.HasPrefix(tree.path(to.dir)+"/", want+"/") {
					continue
				}
				e.Effect, e.Dst = event.Moved, named(to.dir, to.name)
				if e.Src.Below != nil {
					e.Dst = path(tree.path(to.dir) + "/" + to.name)
				}
				if !tree.files[there] || e.Src.Below != nil || rnd.IntN(2) == 0 {
					e.Inode = there
				}
				tree.at[there] = to
			}
			if got := src(t, &r, e); got != want {
				t.Fatalf("seed %d, step %d: %+v has the path %s, want %s", seed, step, e, got, want)
			}
			for id := range tree.at {
				got, want := string(r.find(&event.Path{Inode: id})), tree.path(id)
				if got != want && !(tree.files[id] && got == fmt.Sprintf("inode:%d", id)) {
					t.Fatalf("seed %d, step %d, after %+v: inode %d is at %s, want %s", seed, step, e, id, got, want)
				}
			}
		}
	}
}
