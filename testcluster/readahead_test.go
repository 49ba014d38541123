package testcluster

import (
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// tree has client b create a tree of the given fan-out and depth, with a small and a larger file in
// each directory. It returns the number of directories.
func (w *homeCluster) tree(dir dfs.InodeID, each, depth int) (dirs int) {
	for i, size := range []int{100, 10_000} {
		f, _, err := w.b.CreateFile(w.ctx, nobody, dir, fmt.Appendf(nil, "file%d", i), 0o644, true, false)
		w.must(err)
		_, err = f.WriteAt(pattern(size, uint64(dir)), 0)
		w.must(err)
		w.must(f.Close())
	}
	for i := range each {
		if depth > 0 {
			dirs += w.tree(w.mkdir(w.b, dir, fmt.Sprint("dir", i)), each, depth-1)
		}
	}
	return dirs + 1
}

// walk lists all directories below one, as find does, and calls each for every file.
func (w *homeCluster) walk(dir dfs.InodeID, each func(dir dfs.InodeID, e *client.FileInfo)) (dirs int) {
	for _, e := range w.list(w.a, dir) {
		if e.IsDir() {
			dirs += w.walk(e.Attr.Inode, each)
		} else {
			each(dir, e)
		}
	}
	return dirs + 1
}

// A tree walk, or a sequential read of small files, does not wait for one call per entry. Changes
// by other clients are visible at once despite read-ahead.
func TestReadAhead(t *testing.T) {
	withHome(t, 10*time.Second, func(w *homeCluster) {
		tree := w.mkdir(w.b, dfs.RootInode, "tree")
		dirs := w.tree(tree, 5, 3)
		time.Sleep(20 * time.Second)

		begun := time.Now()
		var files []*client.FileInfo
		if n := w.walk(tree, func(_ dfs.InodeID, e *client.FileInfo) { files = append(files, e) }); n != dirs || len(files) != 2*dirs {
			t.Errorf("%d directories and %d files, want %d and %d", n, len(files), dirs, 2*dirs)
		}
		if took := time.Since(begun); took > time.Duration(dirs)*time.Millisecond/2 {
			t.Errorf("listing %d directories takes %v", dirs, took)
		}

		begun = time.Now()
		read := func(e *client.FileInfo, want []byte) {
			t.Helper()
			f, _, err := w.a.OpenFile(w.ctx, nobody, e.Attr.Inode, true, false)
			w.must(err)
			p := make([]byte, len(want)+1)
			n, _ := f.ReadAt(p, 0)
			if string(p[:n]) != string(want) {
				t.Errorf("%s, inode %d: %d bytes that are not its own", e.Name(), e.Attr.Inode, n)
			}
			w.must(f.Close())
		}
		at := 0
		w.walk(tree, func(dir dfs.InodeID, e *client.FileInfo) {
			want := pattern(int(e.Attr.Size), uint64(dir))
			if at++; at%10 == 0 { // what comes next has been read ahead by now
				f, _, err := w.b.OpenFile(w.ctx, nobody, e.Attr.Inode, true, true)
				w.must(err)
				_, err = f.WriteAt([]byte("new"), 0)
				w.must(err)
				w.must(f.Close())
				copy(want, "new")
			}
			read(e, want)
		})
		if took := time.Since(begun); took > time.Duration(len(files))*time.Millisecond {
			t.Errorf("reading %d files takes %v", len(files), took)
		}
	})
}
