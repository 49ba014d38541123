package namespace

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// nest creates a chain of directories below top and returns them, starting with top.
func (w *world) nest(top dfs.InodeID, levels int) []dfs.InodeID {
	w.t.Helper()
	chain := []dfs.InodeID{top}
	for range levels {
		w.must(w.run(func(tx Txn, env Env) error {
			c, err := Create(tx, env, CreateArgs{Parent: Ref{Inode: chain[len(chain)-1]}, Name: []byte("d"), Mode: TypeDir | 0o755})
			chain = append(chain, c.ID)
			return err
		}))
	}
	return chain
}

func createIn(dir dfs.InodeID, name string, mode uint32) func(tx Txn, env Env) error {
	return func(tx Txn, env Env) error {
		_, err := Create(tx, env, CreateArgs{Parent: Ref{Inode: dir}, Name: []byte(name), Mode: mode, Exclusive: true, Target: target(mode)})
		return err
	}
}

func renameTo(a RenameArgs) func(tx Txn, env Env) error {
	return func(tx Txn, env Env) error {
		_, _, err := Rename(tx, env, a)
		return err
	}
}

// TestMaxDepth creates names up to the maximum depth, and uses an existing tree that is deeper.
func TestMaxDepth(t *testing.T) {
	const most = 10
	w := newWorld(t)
	old := w.nest(dfs.RootInode, 30) // created before there was a maximum depth
	w.env.MaxDepth = most
	w.must(w.run(renameTo(RenameArgs{OldName: []byte("d"), NewName: []byte("old")})))
	chain := w.nest(dfs.RootInode, most)
	last, leaf := chain[most-1], chain[most]
	w.must(w.run(createIn(last, "f", TypeRegular)))
	w.must(w.run(createIn(dfs.RootInode, "f", TypeRegular)))
	w.must(w.run(createIn(dfs.RootInode, "e", TypeDir|0o755)))
	at, top := Ref{Inode: leaf}, Ref{}
	for name, op := range map[string]func(tx Txn, env Env) error{
		"mkdir":   createIn(leaf, "x", TypeDir|0o755),
		"create":  createIn(leaf, "x", TypeRegular),
		"symlink": createIn(leaf, "x", TypeSymlink),
		"in old":  createIn(old[25], "x", TypeRegular),
		"link": func(tx Txn, env Env) error {
			_, _, err := Link(tx, env, Ref{Path: []byte("f")}, at, []byte("x"))
			return err
		},
		"move a file down":      renameTo(RenameArgs{OldName: []byte("f"), NewParent: at, NewName: []byte("x")}),
		"move a directory down": renameTo(RenameArgs{OldName: []byte("e"), NewParent: at, NewName: []byte("x")}),
		"into old":              renameTo(RenameArgs{OldName: []byte("e"), NewParent: Ref{Inode: old[25]}, NewName: []byte("x")}),
		"over old":              renameTo(RenameArgs{OldName: []byte("e"), NewParent: Ref{Inode: old[29]}, NewName: []byte("d")}),
		"exchange down":         renameTo(RenameArgs{OldName: []byte("e"), NewParent: Ref{Inode: old[25]}, NewName: []byte("d"), Exchange: true}),
		"exchange up":           renameTo(RenameArgs{OldParent: Ref{Inode: old[25]}, OldName: []byte("d"), NewName: []byte("e"), Exchange: true}),
		"make parents": func(tx Txn, env Env) error {
			_, err := Create(tx, env, CreateArgs{
				Parent: Ref{Path: bytes.Repeat([]byte("p/"), most)},
				Name:   []byte("x"), Mode: TypeDir | 0o755, MakeParents: true,
			})
			return err
		},
		"make parents there and back": func(tx Txn, env Env) error {
			path := append(bytes.Repeat([]byte("p/"), most+1), bytes.Repeat([]byte("../"), most)...)
			_, err := Create(tx, env, CreateArgs{Parent: Ref{Path: path}, Name: []byte("x"), Mode: TypeDir | 0o755, MakeParents: true})
			return err
		},
	} {
		if err := w.run(op); !errors.Is(err, dfserr.ErrNameTooLong) {
			t.Errorf("%s: %v", name, err)
		}
	}
	// Renames upwards, within a directory and out of the deep tree.
	w.must(w.run(renameTo(RenameArgs{OldParent: Ref{Inode: old[25]}, OldName: []byte("d"), NewParent: Ref{Inode: old[25]}, NewName: []byte("same")})))
	w.must(w.run(renameTo(RenameArgs{OldParent: Ref{Inode: old[25]}, OldName: []byte("same"), NewParent: top, NewName: []byte("up")})))
	w.must(w.run(renameTo(RenameArgs{OldParent: Ref{Inode: old[24]}, OldName: []byte("d"), NewParent: top, NewName: []byte("e")}))) // which is empty
	w.must(w.run(func(tx Txn, env Env) error { return Remove(tx, env, Ref{Inode: old[23]}, []byte("d"), Directory) }))
	for _, levels := range []int{most - 1, most - 2} {
		w.must(w.run(func(tx Txn, env Env) error {
			path := fmt.Appendf(bytes.Repeat([]byte("q/"), levels), "../q/../q")
			_, err := Create(tx, env, CreateArgs{Parent: Ref{Path: path}, Name: []byte("x"), Mode: TypeDir | 0o755, MakeParents: true})
			return err
		}))
	}
	// A tree may be moved as deep as a name can be, with its contents, which stay usable.
	w.must(w.run(renameTo(RenameArgs{OldName: []byte("old"), NewParent: Ref{Inode: last}, NewName: []byte("old")})))
	if err := w.run(renameTo(RenameArgs{OldName: []byte("d"), NewParent: Ref{Inode: old[20]}, NewName: []byte("x")})); !errors.Is(err, dfserr.ErrNameTooLong) {
		t.Errorf("a directory into what is far below it: %v", err)
	}
	w.must(w.m.invariants())
	w.must(w.run(func(tx Txn, env Env) error { return Remove(tx, env, top, []byte("d"), Tree) }))
	if err := w.run(createIn(leaf, "x", TypeRegular)); !errors.Is(err, dfserr.ErrNotExist) {
		t.Errorf("in a removed tree: %v", err)
	}
	if err := w.run(func(tx Txn, env Env) error {
		_, err := Create(tx, env, CreateArgs{Parent: Ref{Inode: last}, Name: []byte("f"), Writing: true})
		return err
	}); !errors.Is(err, dfserr.ErrNotExist) {
		t.Errorf("to open a file of a removed tree by its name: %v", err)
	}
	w.must(w.reclaimAll(3))
}

// TestEndlessWalk checks that without a maximum depth, a walk that cannot reach the root in a
// reasonable number of steps is refused, and is not treated as corruption that stops a master.
func TestEndlessWalk(t *testing.T) {
	w := newWorld(t)
	chain := w.nest(dfs.RootInode, 3)
	ring := w.m.inodes[chain[1]]
	ring.Parent = chain[3]
	w.m.inodes[chain[1]] = ring
	w.m.totals.Subtrees = 1
	w.must(w.run(createIn(dfs.RootInode, "e", TypeDir|0o755)))
	for name, op := range map[string]func(tx Txn, env Env) error{
		"create": createIn(chain[3], "x", TypeRegular),
		"rename": renameTo(RenameArgs{OldName: []byte("e"), NewParent: Ref{Inode: chain[3]}, NewName: []byte("x")}),
		"over":   renameTo(RenameArgs{OldParent: Ref{Inode: chain[2]}, OldName: []byte("d"), NewName: []byte("e")}),
	} {
		if err := w.run(op); !errors.Is(err, dfserr.ErrNameTooLong) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
