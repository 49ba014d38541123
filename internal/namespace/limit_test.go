package namespace

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	"dfs/internal/suite"
)

// act runs a command such as "mv /a/b 7:c". A path starts at the root, or at the inode before its
// colon. act returns the inodes that the result reveals, and the rest of the result as text.
func act(tx Txn, env Env, words string) (revealed []dfs.InodeID, text string, err error) {
	w := strings.Fields(words)
	whole := func(p string) (ref Ref) {
		if number, rest, ok := strings.Cut(p, ":"); ok {
			_, _ = fmt.Sscan(number, &ref.Inode) // the tests write a number
			p = rest
		}
		ref.Path = []byte(p)
		return ref
	}
	split := func(p string) (Ref, []byte) {
		ref := whole(p)
		dir, name := path.Split(string(ref.Path))
		ref.Path = []byte(dir)
		return ref, []byte(name)
	}
	tell := func(id dfs.InodeID, n Inode, err error) ([]dfs.InodeID, string, error) {
		if err != nil {
			return nil, "", err
		}
		return []dfs.InodeID{id}, fmt.Sprintf("%+v", n), nil
	}
	create := func(a CreateArgs) ([]dfs.InodeID, string, error) {
		c, err := Create(tx, env, a)
		return tell(c.ID, c.Inode, err)
	}
	ref, mode := whole(w[1]), uint32(0o700)
	dir, name := split(w[1])
	other, otherName := split(w[len(w)-1])
	switch w[0] {
	case "stat", "lstat":
		ref.NoFollow = w[0] == "lstat"
		return tell(Resolve(tx, env.Caller, ref))
	case "ls":
		id, _, err := Resolve(tx, env.Caller, ref)
		if err != nil {
			return nil, "", err
		}
		l, err := LimitOf(tx, env.Caller)
		err = errors.Join(err, l.Dentries(tx, id, nil, func(name []byte, d Dentry) bool {
			revealed, text = append(revealed, d.Inode), text+string(name)+" "
			return true
		}))
		return revealed, text, err
	case "mkdir", "mkdir-p":
		return create(CreateArgs{Parent: dir, Name: name, Mode: TypeDir | 0o755, MakeParents: w[0] == "mkdir-p"})
	case "create":
		return create(CreateArgs{Parent: dir, Name: name, Mode: 0o644, Truncate: true})
	case "unnamed":
		return create(CreateArgs{Parent: ref, Mode: 0o644, Unnamed: true})
	case "symlink":
		return create(CreateArgs{Parent: dir, Name: name, Mode: TypeSymlink, Target: []byte(w[2])})
	case "link":
		return tell(Link(tx, env, ref, other, otherName))
	case "mv", "exchange":
		return tell(Rename(tx, env, RenameArgs{OldParent: dir, OldName: name, NewParent: other, NewName: otherName, Exchange: w[0] == "exchange"}))
	case "rm-r":
		return nil, "", Remove(tx, env, dir, name, Tree)
	case "chmod":
		return tell(SetAttr(tx, env, ref, AttrChange{Mode: &mode}))
	case "truncate":
		id, _, n, err := ForTruncate(tx, env, ref, 0, 0)
		return tell(id, n, err)
	case "setxattr":
		return tell(SetXattr(tx, env, ref, []byte("user.x"), []byte("v"), XattrFlags{}))
	case "rmxattr":
		return tell(RemoveXattr(tx, env, ref, []byte("user.x")))
	case "setacl":
		env.ACLs = true
		return tell(SetXattr(tx, env, ref, []byte(permission.DefaultACLName), nil, XattrFlags{}))
	case "getxattr":
		value, err := GetXattr(tx, env.Caller, ref, []byte("user.x"))
		return nil, string(value), err
	case "listxattr":
		names, err := ListXattr(tx, env.Caller, ref)
		return nil, fmt.Sprintf("%s", names), err
	}
	panic(words)
}

// as runs act for root within a directory.
func (w *world) as(within, words string) (revealed []dfs.InodeID, text string, err error) {
	w.env.Caller = permission.Caller{Within: within}
	err = w.run(func(tx Txn, env Env) (err error) {
		revealed, text, err = act(tx, env, words)
		return err
	})
	return revealed, text, err
}

func TestWithin(t *testing.T) {
	tree := newWorld(t)
	for _, words := range []string{
		"mkdir /a", "mkdir /a/own", "mkdir /a/own/d", "mkdir /a/other", "mkdir /a/own/left", "mkdir /a/own/gone", // inodes 2 to 7
		"mv /a/own/left /a/left", "rm-r /a/own/gone", "create /a/own/f", "create /a/secret", "setxattr /a", "symlink /a/in own", "symlink /l a",
		"symlink /a/own/abs /a/secret", "symlink /a/own/rel ../secret", "symlink /a/own/dangling ../new",
		"symlink /a/own/up ..", "symlink /a/own/round /a/own/f",
	} {
		if _, _, err := tree.as("", words); err != nil {
			t.Fatal(words, err)
		}
	}
	type outcomes map[error][]string
	for within, cases := range map[string]outcomes{
		"/a/own": {
			nil: {
				"stat /", "stat /a", "stat /a/own/../../a/own/f", "stat /a/own/round", "stat /a/own/up/own/f",
				"lstat /a/own/abs", "stat 2:own/f", "stat 4:../f", "stat 7:",
				"mkdir-p /a", "mkdir-p /a/own", "mkdir-p /a/own/x/y", "create /a/own/new", "unnamed /a/own", "symlink /a/own/s /a/secret", "link /a/own/f 4:g",
				"mv /a/own/f /a/own/d/f", "exchange /a/own/f /a/own/d", "rm-r /a/own/d", "rm-r /a/own/abs",
				"chmod /a/own", "setxattr /a/own", "truncate /a/own/round",
			},
			dfserr.ErrOutside: {
				"stat /a/secret", "stat /a/absent", "stat /absent", "lstat /a/in", "stat /l/own", "stat /a/other/../own", "stat /a/own/abs", "stat /a/own/rel",
				"stat /a/own/up/secret", "stat 5:", "stat 6:", "stat 6:../own", "ls 5:", "stat 2:secret",
				"create /a/new", "create /a/secret", "create /a/own/abs", "create /a/own/dangling",
				"create 6:new", "unnamed /a", "unnamed /a/own/up", "mkdir /a/other",
				"mkdir-p /a/new/x", "mkdir-p /a/own/../new/x", "link /a/secret /a/own/g", "link /a/own/abs /a/own/g", "link /a/own/f /a/g",
				"mv /a/own/f /a/f", "mv /a/secret /a/own/g", "mv /a/own /a/moved", "mv /a/own/d /a/own",
				"exchange /a/own/d /a/own", "exchange /a/own/f /a/secret",
				"rm-r /a/own", "rm-r /a", "rm-r /a/other", "chmod /a", "chmod 1:", "chmod /a/own/up",
				"truncate /a/own/rel", "setxattr /a", "rmxattr /a", "setacl /a", "getxattr /a/other",
			},
			dfserr.ErrExist:    {"mkdir /a", "mkdir /a/own"},
			dfserr.ErrNotExist: {"stat /a/own/absent", "create 7:new"},
			dfserr.ErrNoAttr:   {"getxattr /a"},
		},
		"/a/absent": {nil: {"stat /a"}, dfserr.ErrOutside: {"stat /a/absent", "mkdir /a/absent", "mkdir-p /a/absent/x", "stat 3:", "stat 4:"}},
		"/a/in":     {dfserr.ErrOutside: {"lstat /a/in", "stat /a/in/f", "stat /a/own/f"}},
		"/a/secret": {dfserr.ErrOutside: {"stat /a/secret", "create /a/secret"}},
	} {
		for want, list := range cases {
			for _, words := range list {
				w := *tree
				_, _, err := w.as(within, words)
				if !errors.Is(err, want) {
					t.Errorf("within %s, %s: %v, want %v", within, words, err, want)
				}
				if errors.Is(err, dfserr.ErrOutside) &&
					(!strings.Contains(err.Error(), within) || strings.Contains(err.Error(), "which does not exist") == (within == "/a/own")) {
					t.Errorf("within %s, %s is refused with %q", within, words, err)
				}
			}
		}
	}
	for _, c := range []struct{ within, words, want string }{
		{"/a/own", "ls /", "a "},
		{"/a/own", "ls /a", "own "},
		{"/a/own", "ls /a/own", "abs d dangling f rel round up "},
		{"/a/own", "listxattr /a", "[]"},
		{"/a/absent", "ls /a", ""},
	} {
		if _, got, err := tree.as(c.within, c.words); got != c.want || err != nil {
			t.Errorf("within %s, %s: %q, %v, want %q", c.within, c.words, got, err, c.want)
		}
	}
}

// regions returns the ancestors of /a/b, and the inodes inside it, including orphans.
func (m *memTxn) regions() (above, inside map[dfs.InodeID]bool) {
	above, inside = map[dfs.InodeID]bool{}, map[dfs.InodeID]bool{}
	at := dfs.RootInode
	for _, name := range []string{"a", "b"} {
		above[at] = true
		d := m.dentries[at][name]
		if at = d.Inode; d.Type != TypeDir {
			return above, inside
		}
	}
	for todo := []dfs.InodeID{at}; len(todo) > 0; todo = todo[1:] {
		inside[todo[0]] = true
		for _, d := range m.dentries[todo[0]] {
			todo = append(todo, d.Inode)
		}
		for id := range m.orphans {
			if m.inodes[id].Parent == todo[0] {
				todo = append(todo, id)
			}
		}
	}
	return above, inside
}

// without returns the tree with no name and no extended attribute outside /a/b.
func (m *memTxn) without(above, inside map[dfs.InodeID]bool) *memTxn {
	c := m.clone()
	for id, n := range c.inodes {
		if inside[id] {
			continue
		}
		maps.DeleteFunc(c.dentries[id], func(_ string, d Dentry) bool {
			return !above[id] || d.Type != TypeDir || !above[d.Inode] && !inside[d.Inode]
		})
		delete(c.xattrs, id)
		n.Entries = int64(len(c.dentries[id]))
		n.Subdirs, n.Nlink, n.Xattrs, n.XattrBytes = n.Entries, uint32(n.Entries)+2, 0, 0
		c.inodes[id] = n
	}
	return c
}

// randomWords returns a random command for act. It names only directories by inode, because other
// inodes need a permit.
func randomWords(r *rand.Rand, m *memTxn) string {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	names := func() string {
		p := pick("a", "b", "c")
		for r.IntN(3) == 0 {
			p = pick("a", "b", "c", "..") + "/" + p
		}
		return p
	}
	place := func() string {
		ids := slices.Sorted(maps.Keys(m.inodes))
		if id := ids[r.IntN(len(ids))]; m.inodes[id].Mode&TypeMask == TypeDir && r.IntN(2) == 0 {
			return fmt.Sprint(id, ":", pick("", names(), names()))
		}
		return pick("/", "/a/", "/a/b/", "/a/b/", "/a/b/") + names()
	}
	op := pick("stat", "lstat", "ls", "mkdir", "mkdir-p", "mkdir-p", "create", "unnamed", "symlink",
		"symlink", "link", "mv", "mv", "exchange", "rm-r", "chmod", "truncate",
		"setxattr", "rmxattr", "setacl", "getxattr", "listxattr")
	if op == "symlink" {
		return op + " " + place() + " " + pick("..", "/", names(), "../"+names(), "/"+names(), "/a/b/"+names())
	}
	return op + " " + place() + " " + place()
}

// TestWithinAtRandom confines root to /a/b while another caller changes the tree anywhere. Root
// must change nothing outside, and must get the same results as if nothing existed outside. Its
// operations must have the same effect as without a limit.
func TestWithinAtRandom(t *testing.T) {
	done, refused := 0, 0
	for seed := range suite.SeedRange(t, 20) {
		r, w := rand.New(rand.NewPCG(seed, 0)), newWorld(t)
		for step := range 150 {
			if step%30 == 0 {
				_, _, _ = w.as("", "mkdir-p /a/b") // a file may be in the way
			}
			_, _, _ = w.as("", randomWords(r, w.m)) // most fail
			words, before := randomWords(r, w.m), w.m
			fail := func(format string, args ...any) {
				t.Helper()
				t.Fatalf("seed %d, step %d, %s: %s", seed, step, words, fmt.Sprintf(format, args...))
			}
			above, inside := before.regions()
			free, alone := *w, *w
			alone.m = before.without(above, inside)
			revealed, text, err := w.as("/a/b", words)
			if revealedAlone, textAlone, errAlone := alone.as("/a/b", words); !slices.Equal(revealed, revealedAlone) ||
				text != textAlone || fmt.Sprint(err) != fmt.Sprint(errAlone) {
				fail("%v %s %v, and with nothing outside %v %s %v", revealed, text, err, revealedAlone, textAlone, errAlone)
			}
			if errors.Is(err, dfserr.ErrOutside) {
				refused++
			}
			if err != nil {
				continue
			}
			done++
			for id, n := range before.inodes {
				if !inside[id] && !(reflect.DeepEqual(n, w.m.inodes[id]) &&
					maps.Equal(before.dentries[id], w.m.dentries[id]) && maps.Equal(before.xattrs[id], w.m.xattrs[id])) {
					fail("inode %d has changed", id)
				}
				if !inside[id] && !above[id] && slices.Contains(revealed, id) {
					fail("it tells of inode %d", id)
				}
			}
			if _, _, err := free.as("", words); err != nil || !reflect.DeepEqual(free.m, w.m) {
				fail("it does something else without a limit: %v", err)
			}
		}
	}
	if done < 250 || refused < 250 {
		t.Errorf("%d operations were done and %d refused: too few to tell", done, refused)
	}
}
