package fusefs

import (
	"errors"
	"testing"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/kcache"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/testcluster"
)

func TestOnlyTheRenamingThreadIsStopped(t *testing.T) {
	name, other := kcache.Location{Parent: 2, Name: "document"}, kcache.Location{Parent: 2, Name: "other"}
	for _, c := range []struct {
		what   string
		at     kcache.Location
		thread uint32
		age    time.Duration
		found  bool
	}{
		{"the editor", name, 7, 0, true},
		{"another thread", name, 8, 0, false},
		{"another name", other, 7, 0, false},
		{"much later", name, 7, 2 * renameMemory, false},
	} {
		var r recentRenames
		r.add(name, recentRename{thread: 7, began: time.Now().Add(-c.age)})
		if _, found := r.find(c.at, c.thread); found != c.found {
			t.Errorf("%s: found the rename: %t", c.what, found)
		}
	}
}

func TestOnlyTheRenamedFileIsGuarded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, root := t.Context(), client.Caller{}
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		cluster, err := testcluster.Start(ctx, testcluster.Config{Dir: t.TempDir(), Client: func(c *client.Config) { c.CacheNames = true }})
		must(nil, err)
		defer cluster.Close()
		var mounts [2]*sdk
		for i := range mounts {
			c, err := cluster.Client(ctx, "mount")
			must(nil, err)
			defer c.Close()
			mounts[i] = newSDK(c)
		}
		a := mounts[0]
		must(a.GetAttr(ctx, dfs.RootInode))
		time.Sleep(time.Second) // The mount begins to trust its cache.
		create := func(parent dfs.InodeID, name string, mode uint32) dfs.InodeID {
			made, err := a.Inodes.Make(ctx, root, parent, []byte(name), client.NewNode{Mode: mode})
			must(nil, err)
			return made.Inode
		}
		other, dir := create(dfs.RootInode, "other", 0o100644), create(dfs.RootInode, "dir", 0o040700)
		time.Sleep(time.Second) // The mount gets inode numbers for its write-back.
		f, made, err := a.CreateFile(ctx, root, dir, []byte("first"), 0o644, true, false)
		must(nil, err)
		must(nil, f.Close())
		must(nil, a.Rename(ctx, root, dir, []byte("first"), dir, []byte("document")))
		document := made.Inode
		must(nil, a.SyncDir(ctx, dir))

		wrapped := struct{ Backend }{a} // The protection must not depend on the backend's type.
		s, editor := &Server{backend: wrapped, dentries: new(kcache.Dentries)}, &fuse.Header{Pid: 7}
		first, name := kcache.Location{Parent: fuse.NodeID(dir), Name: "first"}, kcache.Location{Parent: fuse.NodeID(dir), Name: "document"}
		s.renames.add(first, s.beginRename(editor))
		create(dir, "first", 0o100644)
		if err := s.mayUnlink(ctx, editor, first); err != nil {
			t.Errorf("removing a name after a committed rename: %v", err)
		}

		s.renames.add(name, s.beginRename(editor))
		must(nil, a.Rename(ctx, root, dir, []byte("document"), dir, []byte("backup")))
		cluster.Net.Pause(testcluster.ClientHost(0))
		// These cannot wait for the commit, and must leave the record of the rename.
		must(nil, s.mayEmpty(ctx, editor, document))
		must(nil, s.mayUnlink(ctx, editor, name))
		must(mounts[1].Lookup(ctx, root, dir, []byte("document")))
		cluster.Net.Resume(testcluster.ClientHost(0))
		if err := a.SyncDir(ctx, dir); !errors.Is(err, dfserr.ErrBehindLost) {
			t.Fatalf("the rename was not lost: %v", err)
		}
		stranger := &fuse.Header{Pid: editor.Pid, Uid: 1000, Gid: 1000} // Its lookup fails.
		if err := s.mayEmpty(ctx, stranger, document); !errors.Is(err, dfserr.ErrBehindLost) {
			t.Errorf("emptying the renamed file when its name cannot be looked up: %v", err)
		}
		if err := s.mayEmpty(ctx, editor, other); err != nil {
			t.Errorf("emptying another file: %v", err)
		}
		if err := s.mayEmpty(ctx, editor, document); !errors.Is(err, dfserr.ErrBehindLost) {
			t.Errorf("emptying the renamed file: %v", err)
		}
		for range 2 { // The editor first removes the name, and then tries to replace it.
			if err := s.mayUnlink(ctx, editor, name); !errors.Is(err, dfserr.ErrBehindLost) {
				t.Errorf("removing the renamed file: %v", err)
			}
		}
	})
}
