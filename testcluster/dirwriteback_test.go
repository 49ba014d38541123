package testcluster

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// own has client a create a directory on which it holds a delegation, and returns it.
func (w *cached) own() dfs.InodeID {
	w.t.Helper()
	d, err := w.a.Make(w.ctx, nobody, dfs.RootInode, []byte("own"), client.NewNode{Mode: 0o040755})
	w.must(err)
	time.Sleep(time.Second) // of virtual time: for inode numbers
	return d.Inode
}

// makeFile has client a make a file with some bytes in a directory.
func (w *cached) makeFile(dir dfs.InodeID, name string, size int) dfs.InodeID {
	w.t.Helper()
	f, a, err := w.a.CreateFile(w.ctx, nobody, dir, []byte(name), 0o640, true, false)
	w.must(err)
	if size > 0 {
		_, err = f.LowLevel().WriteBackAt(pattern(size, 3), 0)
		w.must(err)
	}
	w.must(f.Close())
	return a.Inode
}

// Under a delegation a client changes names without calls, and another client sees the changes as
// soon as it looks.
func TestDirWriteBack(t *testing.T) {
	withCaches(t, func(w *cached) {
		dir := w.own()
		before := w.all.Load()
		for i := range 10 {
			name := func(kind string) []byte { return fmt.Appendf(nil, "%s%d", kind, i) }
			inode := w.makeFile(dir, string(name("made")), 0)
			_, err := w.a.Link(w.ctx, nobody, inode, dir, name("linked"))
			w.must(err)
			_, err = w.a.Truncate(w.ctx, nobody, inode, 0, true)
			w.must(err)
			mode, uid, at := uint32(0o600), uint32(7), time.Unix(int64(i), 5)
			_, err = w.a.SetAttr(w.ctx, nobody, inode, client.AttrChange{Mode: &mode, UID: &uid, Mtime: &at})
			w.must(err)
			w.must(w.a.Rename(w.ctx, nobody, dir, name("made"), dir, name("renamed")))
			if i%2 == 0 {
				w.must(w.a.Remove(w.ctx, nobody, dir, name("linked"), false))
			}
		}
		if n := w.all.Load() - before; n != 0 {
			t.Errorf("%d calls", n)
		}
		listed := func(c client.Inodes) map[string]client.Attr {
			page, err := c.ReadDir(w.ctx, nobody, dir, nil, 100)
			w.must(err)
			attrs := map[string]client.Attr{}
			for _, e := range page.Entries {
				attrs[e.Name()] = e.Attr
			}
			return attrs
		}
		truth := listed(w.b)
		if len(truth) != 15 {
			t.Errorf("%d names, want 15", len(truth))
		}
		for name, want := range truth {
			if got, err := w.a.Lookup(w.ctx, nobody, dir, []byte(name)); err != nil || got != want {
				t.Errorf("%s: %+v, %v; another sees %+v", name, got, err, want)
			}
		}
		mine, err := w.a.GetAttr(w.ctx, dir)
		w.must(err)
		theirs, err := w.b.GetAttr(w.ctx, dir)
		w.must(err)
		if mine.Version = theirs.Version; mine != theirs {
			t.Errorf("the directory is %+v, another sees %+v", mine, theirs)
		}
	})
}

// TestLostRenameIsKnown: vi removed the only good version of a file, because it believed that it
// had renamed that to its backup.
func TestLostRenameIsKnown(t *testing.T) {
	withCaches(t, func(w *cached) {
		dir, began := w.own(), time.Now()
		w.makeFile(dir, "first", 100)
		w.must(w.a.Rename(w.ctx, nobody, dir, []byte("first"), dir, []byte("document")))
		w.must(w.a.SyncDir(w.ctx, dir))
		w.must(w.a.Rename(w.ctx, nobody, dir, []byte("document"), dir, []byte("backup")))
		w.cl.Net.Pause(w.hostA)
		w.must(second(w.b.Lookup(w.ctx, nobody, dir, []byte("document"))))
		w.cl.Net.Resume(w.hostA)
		for name, want := range map[string]bool{"first": false, "document": true} {
			if lost, err := w.a.RenameLost(w.ctx, dir, name, began); lost != want || err != nil {
				t.Errorf("the rename from %s is lost: %v, %v", name, lost, err)
			}
		}
		wantErr(t, "the directory's sync", w.a.SyncDir(w.ctx, dir), dfserr.ErrBehindLost)
	})
}

// Write-back changes survive an outage of the master. They are lost only if their client was itself
// away while another client accessed the directory, and the client then reports the loss.
func TestDirWriteBackLost(t *testing.T) {
	for _, c := range []struct {
		name string
		away func(w *cached, look func())
		lost bool
	}{
		{"master restarted", func(w *cached, _ func()) { w.must(w.cl.KillMaster(w.ctx)); w.must(w.cl.StartMaster(w.ctx)) }, false},
		{"cut off, and nobody looks", func(w *cached, _ func()) {
			w.cl.Net.Cut(MasterHost, w.hostA)
			time.Sleep(10 * time.Second)
			w.cl.Net.Heal(MasterHost, w.hostA)
		}, false},
		{"cut off for a moment while another looks", func(w *cached, look func()) {
			w.cl.Net.Cut(MasterHost, w.hostA)
			time.AfterFunc(time.Second, func() { w.cl.Net.Heal(MasterHost, w.hostA) })
			look()
		}, false},
		{"frozen while another looks", func(w *cached, look func()) {
			w.cl.Net.Pause(w.hostA)
			look()
			w.cl.Net.Resume(w.hostA)
		}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				dir := w.own()
				w.makeFile(dir, "synced", 100)
				w.must(w.a.SyncDir(w.ctx, dir))
				inode := w.makeFile(dir, "new", 0)
				sub, err := w.a.Make(w.ctx, nobody, dir, []byte("sub"), client.NewNode{Mode: 0o040755})
				w.must(err)
				inSub := w.makeFile(sub.Inode, "x", 0)
				w.must(w.a.Remove(w.ctx, nobody, dir, []byte("synced"), false))
				f, _, err := w.a.CreateFile(w.ctx, nobody, dir, []byte("open"), 0o644, true, false)
				w.must(err)
				_, err = f.LowLevel().WriteBackAt([]byte("x"), 0)
				w.must(err)
				found := func(i client.Inodes, name string) bool {
					_, err := i.Lookup(w.ctx, nobody, dir, []byte(name))
					if err != nil && !errors.Is(err, dfserr.ErrNotExist) {
						t.Fatal(err)
					}
					return err == nil
				}
				c.away(w, func() {
					if found(w.b, "new") == c.lost || found(w.b, "synced") != c.lost {
						t.Errorf("another does not see what it should")
					}
				})
				if err := w.a.SyncDir(w.ctx, dir); errors.Is(err, dfserr.ErrBehindLost) != c.lost || err != nil && !c.lost {
					t.Errorf("the directory's sync: %v", err)
				}
				w.must(w.a.SyncDir(w.ctx, dir)) // the loss is reported only once
				if last := w.a.LastLoss(); (last != 0) != c.lost {
					t.Errorf("the last loss is %d", last)
				}
				if err := f.Close(); (err != nil) != c.lost {
					t.Errorf("closing the file that was written: %v", err)
				}
				for _, i := range []client.Inodes{w.a, w.b} {
					if found(i, "new") == c.lost || found(i, "sub") == c.lost || found(i, "open") == c.lost || found(i, "synced") != c.lost {
						t.Errorf("the names are not what they should be")
					}
				}
				for _, inode := range []dfs.InodeID{inode, sub.Inode, inSub} {
					for _, i := range []client.Inodes{w.a, w.b} {
						if _, err := i.GetAttr(w.ctx, inode); errors.Is(err, dfserr.ErrStaleInode) != c.lost {
							t.Errorf("new inode %d: %v", inode, err)
						}
					}
				}
				if err := w.a.SyncDir(w.ctx, sub.Inode); errors.Is(err, dfserr.ErrBehindLost) != c.lost || err != nil && !c.lost {
					t.Errorf("the new directory's sync: %v", err)
				}
				if c.lost {
					if _, err := w.a.Make(w.ctx, nobody, dir, []byte("sub"), client.NewNode{Mode: 0o040755}); err != nil {
						t.Errorf("making it again: %v", err)
					}
				}
			})
		})
	}
}
