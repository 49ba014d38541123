package testcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// modelNode is the expected state of a file or directory.
type modelNode struct {
	inode dfs.InodeID
	dir   bool
	nlink int
	names map[string]*modelNode // of a directory
	up    *modelNode
	name  string  // of a directory, in up
	seen  [2]bool // by the clients
}

// TestNamesAgainstAModel has two clients take turns changing a few names in a few directories. Each
// result must match the model of all completed operations.
func TestNamesAgainstAModel(t *testing.T) {
	suite.Long(t)
	for seed := range suite.SeedRange(t, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withHome(t, 10*time.Second, func(w *homeCluster) { runModel(w, rand.New(rand.NewPCG(seed, 5))) })
		})
	}
}

func runModel(w *homeCluster, rng *rand.Rand) {
	root := &modelNode{inode: w.home, dir: true, nlink: 2, names: map[string]*modelNode{}}
	dirs := []*modelNode{root}
	clients := []client.Inodes{w.a, w.b}
	who := 0
	name := func() string { return fmt.Sprint("n", rng.IntN(12)) }
	log := []string{}
	// A client learns of a directory by looking up its path.
	var walk func(by int, d *modelNode)
	walk = func(by int, d *modelNode) {
		if d.up == nil || d.seen[by] {
			return
		}
		walk(by, d.up)
		a, err := clients[by].Lookup(w.ctx, nobody, d.up.inode, []byte(d.name))
		if err != nil || a.Inode != d.inode {
			w.t.Errorf("directory %d/%s: %v, want %d: %v", d.up.inode, d.name, a.Inode, d.inode, err)
		}
		d.seen[by] = true
	}
	fail := func(format string, args ...any) {
		if w.t.Failed() {
			return
		}
		w.t.Errorf(format, args...)
		for _, l := range log[max(0, len(log)-25):] {
			w.t.Log(l)
		}
	}
	for step := 0; step < 3000 && !w.t.Failed(); step++ {
		if rng.IntN(200) == 0 {
			who = 1 - who
		}
		c, by := clients[who], who
		if rng.IntN(300) == 0 {
			c, by = clients[1-who], 1-who
		}
		d := dirs[rng.IntN(len(dirs))]
		n := name()
		at := d.names[n]
		op := rng.IntN(15)
		if op == 3 && len(dirs) > 4 {
			op = 4
		}
		log = append(log, fmt.Sprintf("%d: client %d, op %d, %d/%s (%+v)", step, by, op, d.inode, n, at))
		walk(by, d)
		check := func(what string, err error, ok bool) bool {
			if (err == nil) != ok {
				fail("step %d: %s of %d/%s by %d: %v, want success %v", step, what, d.inode, n, by, err, ok)
			}
			return err == nil
		}
		switch op {
		case 0, 1, 2:
			f, a, err := c.CreateFile(w.ctx, nobody, d.inode, []byte(n), 0o644, true, false)
			if check("create", err, at == nil) {
				w.must(f.Close())
				d.names[n] = &modelNode{inode: a.Inode, nlink: 1}
			}
		case 3:
			a, err := c.Make(w.ctx, nobody, d.inode, []byte(n), client.NewNode{Mode: 0o040755})
			if check("mkdir", err, at == nil) {
				m := &modelNode{inode: a.Inode, dir: true, nlink: 2, names: map[string]*modelNode{}, up: d, name: n}
				d.names[n] = m
				d.nlink++
				dirs = append(dirs, m)
			}
		case 4, 5:
			err := c.Remove(w.ctx, nobody, d.inode, []byte(n), false)
			if check("unlink", err, at != nil && !at.dir) {
				at.nlink--
				delete(d.names, n)
			}
		case 6:
			err := c.Remove(w.ctx, nobody, d.inode, []byte(n), true)
			if check("rmdir", err, at != nil && at.dir && len(at.names) == 0) {
				delete(d.names, n)
				d.nlink--
				for i, x := range dirs {
					if x == at {
						dirs = append(dirs[:i], dirs[i+1:]...)
						break
					}
				}
			}
		case 7, 8:
			to, m := dirs[rng.IntN(len(dirs))], name()
			if rng.IntN(2) == 0 {
				to = d
			}
			if at == nil || at.dir || to.names[m] != nil {
				continue
			}
			walk(by, to)
			err := c.Rename(w.ctx, nobody, d.inode, []byte(n), to.inode, []byte(m))
			if check("rename", err, true) {
				delete(d.names, n)
				to.names[m] = at
			}
		case 13:
			to, m := dirs[rng.IntN(len(dirs))], name()
			if at == nil || at.dir {
				continue
			}
			walk(by, to)
			err := c.RenameNoReplace(w.ctx, nobody, d.inode, []byte(n), to.inode, []byte(m))
			if check("rename that replaces nothing", err, to.names[m] == nil) {
				delete(d.names, n)
				to.names[m] = at
			}
		case 14: // of files anywhere, and of whatever is in one directory
			to, m := dirs[rng.IntN(len(dirs))], name()
			if at != nil && at.dir || to.names[m] != nil && to.names[m].dir {
				to = d
			}
			walk(by, to)
			other := to.names[m]
			if check("exchange", c.Exchange(w.ctx, nobody, d.inode, []byte(n), to.inode, []byte(m)), at != nil && other != nil) {
				d.names[n], to.names[m] = other, at
				at.name, other.name = m, n
			}
		case 9:
			to, m := dirs[rng.IntN(len(dirs))], name()
			if at == nil || at.dir {
				continue
			}
			walk(by, to)
			if _, err := c.Lookup(w.ctx, nobody, d.inode, []byte(n)); err != nil {
				fail("lookup before link: %v", err)
			}
			_, err := c.Link(w.ctx, nobody, at.inode, to.inode, []byte(m))
			if check("link", err, to.names[m] == nil) {
				at.nlink++
				to.names[m] = at
			}
		case 10:
			a, err := c.Lookup(w.ctx, nobody, d.inode, []byte(n))
			if err != nil && !errors.Is(err, dfserr.ErrNotExist) {
				fail("lookup: %v", err)
			}
			if check("lookup", err, at != nil) && (a.Inode != at.inode || int(a.Nlink) != at.nlink) {
				fail("step %d: %d/%s is inode %d with %d links, want %d with %d", step, d.inode, n, a.Inode, a.Nlink, at.inode, at.nlink)
			}
		case 12: // the other client, who knows the file by its number
			if at == nil {
				continue
			}
			time.Sleep(20 * time.Millisecond)
			if a, err := clients[1-by].GetAttr(w.ctx, at.inode); err != nil || int(a.Nlink) != at.nlink {
				fail("step %d: inode %d has %d links, want %d, %v", step, at.inode, a.Nlink, at.nlink, err)
			}
		case 11:
			page, err := c.ReadDir(w.ctx, nobody, d.inode, nil, 1000)
			if !check("list", err, true) {
				continue
			}
			if len(page.Entries) != len(d.names) {
				fail("step %d: %d has %d names, want %d", step, d.inode, len(page.Entries), len(d.names))
			}
			for _, e := range page.Entries {
				if m := d.names[e.Name()]; m == nil || m.inode != e.Attr.Inode || int(e.Attr.Nlink) != m.nlink {
					fail("step %d: listed %d/%s as inode %d with %d links, want %+v", step, d.inode, e.Name(), e.Attr.Inode, e.Attr.Nlink, m)
				}
			}
			if a, err := c.GetAttr(w.ctx, d.inode); err != nil || int(a.Nlink) != d.nlink {
				fail("step %d: directory %d has %d links, want %d, %v", step, d.inode, a.Nlink, d.nlink, err)
			}
		}
		switch rng.IntN(600) {
		case 0:
			log = append(log, "the master starts again")
			w.must(w.cl.KillMaster(w.ctx))
			w.must(w.cl.StartMaster(w.ctx))
		case 1:
			log = append(log, "a client is cut off for a second")
			host := ClientHost(rng.IntN(2))
			w.cl.Net.Cut(host, MasterHost)
			time.Sleep(time.Second)
			w.cl.Net.Heal(host, MasterHost)
		}
		if rng.IntN(50) == 0 {
			time.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
		}
	}
}
