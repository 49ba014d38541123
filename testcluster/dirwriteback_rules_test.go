package testcluster

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// TestRulesOfTheCache has several users change names in directories of all kinds. A client with a
// delegation must give the same results as the master gives a client without one, and the master
// must accept all of its write-back changes.
func TestRulesOfTheCache(t *testing.T) {
	suite.Long(t)
	withHome(t, 10*time.Second, func(w *homeCluster) {
		w.cl.cfg.Client = nil
		plain := w.cl.dial(w.ctx, w.t).Inodes()
		rng := rand.New(rand.NewPCG(1, 26))
		users := []client.Caller{{}, {UID: 5, GID: 5}, {UID: 6, GID: 6, Groups: []uint32{5}}, {UID: 7, GID: 7}}
		for _, mode := range []uint32{0o777, 0o1777, 0o2777, 0o3775, 0o770, 0o755} {
			dir := func(c client.Inodes, name string) dfs.InodeID {
				id := w.mkdir(c, dfs.RootInode, fmt.Sprint(name, mode))
				_, err := c.SetAttr(w.ctx, users[0], id, client.AttrChange{Mode: &mode, UID: new(uint32(5)), GID: new(uint32(5))})
				w.must(err)
				return id
			}
			behind, asked := dir(w.a, "behind"), dir(plain, "asked")
			for step := range 150 {
				op := ruleOp{
					kind: rng.IntN(9), who: users[rng.IntN(len(users))], name: fmt.Append(nil, rng.IntN(4)), other: fmt.Append(nil, rng.IntN(4)),
					mode: []uint32{0o644, 0o666, 0o600, 0o4755, 0o2775}[rng.IntN(5)], id: uint32(5 + rng.IntN(3)),
				}
				if got, want := op.do(w, w.a, behind), op.do(w, plain, asked); got != want {
					w.t.Fatalf("mode %o, step %d, %+v:\n%s\nwant\n%s", mode, step, op, got, want)
				}
			}
			w.must(w.a.SyncDir(w.ctx, behind))
			if got, want := shape(w, plain, behind), shape(w, plain, asked); got != want {
				w.t.Fatalf("mode %o: the master has\n%s\nwant\n%s", mode, got, want)
			}
		}
	})
}

// ruleOp is a change in one directory.
type ruleOp struct {
	kind        int
	who         client.Caller
	name, other []byte
	mode, id    uint32
}

// do applies the change, and returns its result and the directory's contents.
func (o ruleOp) do(w *homeCluster, c client.Inodes, dir dfs.InodeID) string {
	a, err := c.Lookup(w.ctx, client.Caller{}, dir, o.name)
	switch found := err == nil; {
	case o.kind <= 1:
		var f *client.File
		if f, _, err = c.CreateFile(w.ctx, o.who, dir, o.name, o.mode, true, false); err == nil {
			w.must(f.Close())
		}
	case o.kind == 2:
		_, err = c.Make(w.ctx, o.who, dir, o.name, client.NewNode{Mode: 0o040000 | o.mode})
	case o.kind <= 4:
		err = c.Remove(w.ctx, o.who, dir, o.name, a.Mode.IsDir())
	case o.kind == 5:
		err = c.RenameNoReplace(w.ctx, o.who, dir, o.name, dir, o.other)
	case !found:
	case o.kind == 6:
		_, err = c.Link(w.ctx, o.who, a.Inode, dir, o.other)
	case o.kind == 7:
		_, err = c.SetAttr(w.ctx, o.who, a.Inode, client.AttrChange{Mode: &o.mode})
	default:
		_, err = c.SetAttr(w.ctx, o.who, a.Inode, client.AttrChange{GID: &o.id, MtimeNow: true})
	}
	return fmt.Sprintln(dfserr.Sentinel(err)) + shape(w, c, dir)
}

// shape lists a directory without numbers and times.
func shape(w *homeCluster, c client.Inodes, dir dfs.InodeID) (text string) {
	page, err := c.ReadDir(w.ctx, client.Caller{}, dir, nil, 100)
	w.must(err)
	for _, e := range page.Entries {
		text += fmt.Sprintln(e.Name(), e.Mode(), e.Attr.UID, e.Attr.GID, e.Attr.Nlink)
	}
	return text
}

// A rename that replaces nothing needs no call to the master if no other client uses the directory.
func TestRenameNoReplaceWriteBack(t *testing.T) {
	withHome(t, 10*time.Second, func(w *homeCluster) {
		w.must(w.file(w.home, "x").Close())
		begun := time.Now() // each call to the master takes a millisecond of virtual time
		w.must(w.a.RenameNoReplace(w.ctx, nobody, w.home, []byte("x"), w.home, []byte("y")))
		if d := time.Since(begun); d > 0 {
			w.t.Errorf("it took %v", d)
		}
		if list := w.list(w.b, w.home); len(list) != 1 || list[0].Name() != "y" {
			w.t.Errorf("another client lists %v", list)
		}
	})
}
