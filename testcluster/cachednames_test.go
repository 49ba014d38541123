package testcluster

import (
	"fmt"
	"testing"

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
