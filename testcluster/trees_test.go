package testcluster

import (
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// oldTree returns "/home/tree", with 6 × 10 directories of 3 files. The client that has made it is
// gone.
func (w *homeCluster) oldTree() dfs.InodeID {
	w.t.Helper()
	maker, err := w.cl.Client(w.ctx, "maker")
	w.must(err)
	time.Sleep(time.Second)
	t := maker.Inodes()
	top := w.mkdir(t, w.home, "tree")
	time.Sleep(time.Second)
	for i := range 6 {
		above := w.mkdir(t, top, fmt.Sprint(i))
		for j := range 10 {
			dir := w.mkdir(t, above, fmt.Sprint(j))
			for k := range 3 {
				f, _, err := t.CreateFile(w.ctx, nobody, dir, fmt.Append(nil, k), 0o644, true, false)
				w.must(err)
				w.must(f.Close())
			}
		}
	}
	w.must(maker.Close())
	time.Sleep(10 * time.Second) // until no client has asked about it recently
	return top
}

// removeTree has client a empty a directory as rm -r does, and returns how many removals waited for
// the master. each is called after each directory.
func (w *homeCluster) removeTree(dir dfs.InodeID, each func()) (waited int) {
	w.t.Helper()
	for _, e := range w.list(w.a, dir) {
		if e.IsDir() {
			waited += w.removeTree(e.Attr.Inode, each)
		}
		_, err := w.a.Lookup(w.ctx, nobody, dir, []byte(e.Name())) // as a kernel does
		w.must(err)
		began := time.Now()
		w.must(w.a.Remove(w.ctx, nobody, dir, []byte(e.Name()), e.IsDir()))
		if time.Since(began) > 0 {
			waited++
		}
		if e.IsDir() {
			each()
		}
	}
	return waited
}

// The delegations on a tree's directories are granted with few commands.
func TestTreeRemovalUsesWriteBack(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		top := w.oldTree()
		if waited := w.removeTree(top, func() {}); waited > 10 {
			t.Errorf("%d removals in 67 directories have waited", waited)
		}
		w.must(w.a.SyncDir(w.ctx, top))
		if left := w.list(w.b, top); len(left) > 0 {
			t.Errorf("%d names are left", len(left))
		}
	})
}

// Others use parts of a tree that is being removed. They see each removal when it has returned.
func TestTreeThatOthersUse(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		top, k := w.oldTree(), newKernel(w.b)
		find := func(dir dfs.InodeID, names ...string) dfs.InodeID {
			for _, name := range names {
				a, err := w.b.Lookup(w.ctx, nobody, dir, []byte(name))
				w.must(err)
				dir = a.Inode
			}
			return dir
		}
		above := find(top, "4")
		f, _, err := w.b.OpenFile(w.ctx, nobody, find(top, "3", "5", "1"), true, false)
		w.must(err)
		defer f.Close()
		removed := 0
		w.removeTree(top, func() {
			removed++
			const before, opened, named = 11, 3*11 + 6, 4*11 + 3
			if removed%before == 0 && removed < named { // whenever delegations are about to be granted
				if dir, err := k.lookup(w.ctx, nobody, above, "2"); dir == 0 || err != nil {
					t.Fatalf("4/2 is %d, %v", dir, err)
				}
			}
			if removed == named && k.kept(above, "2") != 0 {
				t.Error("a kernel has the name of a directory that has gone")
			}
			if removed == opened {
				if a, err := w.b.GetAttr(w.ctx, f.Inode()); err != nil || a.Nlink != 0 {
					t.Errorf("an open file that has gone has %d names, %v", a.Nlink, err)
				}
			}
		})
		if k.questions() != 1 {
			t.Errorf("the kernel was asked %d times", k.questions())
		}
		w.must(w.a.SyncDir(w.ctx, top))
	})
}

// A small file is written in pieces, given a modification time and closed, as by tar, without
// waiting for its chunk. The time survives both the recording of the writes and the loss of the
// client.
func TestMtimeSetDuringWriteBack(t *testing.T) {
	for _, vanishes := range []bool{false, true} {
		t.Run(fmt.Sprint("vanishes=", vanishes), func(t *testing.T) {
			withHome(t, time.Minute, func(w *homeCluster) {
				data := pattern(30_000, 3)
				f, began := w.whole("file", 10_000), time.Now()
				for off := 10_000; off < len(data); off += 10_000 {
					_, err := f.LowLevel().WriteBackAt(data[off:][:10_000], int64(off))
					w.must(err)
				}
				at, mode := time.Unix(1234, 5), uint32(0o400)
				var dated time.Time
				for _, change := range []client.AttrChange{{Mtime: &at}, {Mode: &mode}} {
					if a, ok := f.LowLevel().TrySetAttr(w.ctx, nobody, change, func(at time.Time) { dated = at }); !ok || a.Size != int64(len(data)) {
						t.Fatalf("%+v: %+v, %v", change, a, ok)
					}
				}
				if took := time.Since(began); took > 0 {
					t.Errorf("writes and changes have taken %v", took)
				}
				for _, at := range []time.Time{time.Unix(0, 0), time.Now().Add(time.Hour)} {
					if _, ok := f.LowLevel().TrySetAttr(w.ctx, nobody, client.AttrChange{Mtime: &at}, nil); ok {
						t.Errorf("%v is taken, which no record can keep", at)
					}
				}
				w.must(f.LowLevel().Record(w.ctx, func() time.Time { return dated }))
				if vanishes {
					w.cl.Net.Pause(w.hostA)
					defer w.cl.Net.Resume(w.hostA)
				} else {
					w.must(f.Close())
				}
				w.wantFile("file1", data)
				a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("file1"))
				if w.must(err); !a.Mtime.Equal(at) || a.Mode.Perm() != 0o400 || a.Ctime.Before(began) {
					t.Errorf("another sees %+v", a)
				}
			})
		})
	}
}
