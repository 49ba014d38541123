package testcluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
)

var dirOwner, stranger = client.Caller{UID: 1000, GID: 1000}, client.Caller{UID: 1001, GID: 1001}

// privateDir creates a directory of dirOwner with mode 0700, which has the directory d and
// the file f.
func (w *stepCluster) privateDir() dfs.InodeID {
	dir, err := w.a.Make(w.ctx, nobody, w.dir, []byte("private"), client.NewNode{Mode: namespace.TypeDir | 0o700})
	w.must(err)
	w.makeFile(dir.Inode, "f", 10)
	_, err = w.a.Make(w.ctx, nobody, dir.Inode, []byte("d"), client.NewNode{Mode: namespace.TypeDir | 0o700})
	w.must(err)
	_, err = w.a.SetAttr(w.ctx, nobody, dir.Inode, client.AttrChange{UID: &dirOwner.UID})
	w.must(err)
	w.must(w.client.Inodes().SyncFS(w.ctx))
	return dir.Inode
}

func TestReadNames(t *testing.T) {
	withSteps(t, false, func(w *stepCluster) {
		dir := w.privateDir()
		list := func(who client.Caller) (got string, err error) {
			parent, end, err := w.a.ReadNames(w.ctx, who, dir, nil, 10, func(name string, _ dfs.InodeID, typ uint32) {
				got += fmt.Sprintf("%s %o, ", name, typ)
			})
			return fmt.Sprint(got, parent == w.dir && end), err
		}
		want := func(want string, calls bool) {
			w.t.Helper()
			w.masterCalls.Store(0)
			if got, err := list(dirOwner); got != want || err != nil || calls != (w.masterCalls.Load() > 0) {
				w.t.Errorf("the listing is %q after %d calls, want %q: %v", got, w.masterCalls.Load(), want, err)
			}
		}
		want("d 40000, f 100000, true", false)
		_, err := list(stranger)
		wantErr(w.t, "another user's listing", err, client.ErrPermission)

		other, err := w.cl.Client(w.ctx, "b")
		w.must(err)
		defer other.Close()
		w.must(other.Inodes().Rename(w.ctx, nobody, dir, []byte("f"), dir, []byte("a")))
		want("a 100000, d 40000, true", true)
		want("a 100000, d 40000, true", false)
	})
}

// A large directory's first listing fetches few attributes, and the first lookup fetches a page.
func TestLargeDirectoryIsSkimmed(t *testing.T) {
	withSteps(t, false, func(w *stepCluster) {
		const files = 600
		name := func(i int) []byte { return fmt.Appendf(nil, "%03d", i) }
		dir, err := w.a.Make(w.ctx, nobody, w.dir, []byte("large"), client.NewNode{Mode: namespace.TypeDir | 0o755})
		w.must(err)
		var want []string
		for i := range files {
			typ := []uint32{namespace.TypeRegular, namespace.TypeFifo}[i%2]
			a, err := w.a.Make(w.ctx, nobody, dir.Inode, name(i), client.NewNode{Mode: typ | 0o644})
			w.must(err)
			want = append(want, fmt.Sprint(string(name(i)), a.Inode, typ))
		}
		for _, next := range []string{"lookup", "listing"} {
			other, err := w.cl.Client(w.ctx, next)
			w.must(err)
			defer other.Close()
			b := other.Inodes()
			list := func() {
				var got []string
				_, end, err := b.ReadNames(w.ctx, nobody, dir.Inode, nil, 4096, func(name string, inode dfs.InodeID, typ uint32) {
					got = append(got, fmt.Sprint(name, inode, typ))
				})
				if !end || !slices.Equal(got, want) {
					w.t.Fatalf("the listing has %d entries, or wrong ones: %v", len(got), err)
				}
			}
			known := func(i int) bool {
				_, _, ok := b.LookupKnown(0, dir.Inode, name(i))
				return ok
			}
			_, err = b.GetAttr(w.ctx, dir.Inode)
			w.must(err)
			time.Sleep(time.Second) // The cache becomes trusted.
			if list(); !known(0) || known(files-1) {
				w.t.Errorf("the first file is cached: %v, and the last: %v", known(0), known(files-1))
			}
			if next == "listing" {
				list()
			} else {
				_, err = b.Lookup(w.ctx, nobody, dir.Inode, name(files-2))
				w.must(err)
			}
			if !known(files-1) || !known(files) {
				w.t.Errorf("after a %s, the last file is cached: %v, and an absent name: %v", next, known(files-1), known(files))
			}
		}
	})
}

// The owner's right to search a directory does not depend on groups, so LookupKnown can answer.
func TestLookupKnownForTheOwner(t *testing.T) {
	withSteps(t, false, func(w *stepCluster) {
		dir := w.privateDir()
		want := func(uid uint32, want bool) {
			w.t.Helper()
			if _, _, ok := w.a.LookupKnown(uid, dir, []byte("f")); ok != want {
				w.t.Errorf("the cache answers user %d: %v, want %v", uid, ok, want)
			}
		}
		want(dirOwner.UID, true)
		want(stranger.UID, false)
		_, err := w.a.SetAttr(w.ctx, nobody, dir, client.AttrChange{Mode: new(uint32(0o677))})
		w.must(err)
		want(dirOwner.UID, false)
	})
}
