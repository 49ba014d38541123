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
		what          string
		at            kcache.Location
		thread        uint32
		age           time.Duration
		lost, refused bool
	}{
		{"the editor", name, 7, 0, true, true},
		{"a committed rename", name, 7, 0, false, false},
		{"another thread", name, 8, 0, true, false},
		{"another name", other, 7, 0, true, false},
		{"much later", name, 7, 2 * renameMemory, true, false},
	} {
		var r recentRenames
		r.add(name, recentRename{thread: 7, began: time.Now().Add(-c.age)})
		for range 2 { // The editor first removes the name, and then tries to replace it.
			if err := r.check(c.at, c.thread, always(false), func(time.Time) (bool, error) { return c.lost, nil }); (err != nil) != c.refused {
				t.Errorf("%s: got %v", c.what, err)
			}
		}
	}
}

func always(answer bool) func(recentRename) bool { return func(recentRename) bool { return answer } }

// An editor renames its file to a backup, and a temporary file into its place. After a loss, it
// undoes both.
func TestHarmlessRequestKeepsTheRename(t *testing.T) {
	name, lost := kcache.Location{Parent: 2, Name: "document"}, func(time.Time) (bool, error) { return true, nil }
	var r recentRenames
	r.add(name, recentRename{thread: 7, began: time.Now()})
	if err := r.check(name, 7, always(true), lost); err != nil {
		t.Errorf("taking the free name: %v", err)
	}
	if err := r.check(r.lastOf(7), 7, always(false), lost); err == nil {
		t.Error("the editor can destroy the file after the loss")
	}
}

func TestOnlyTheRenamedFileCannotBeEmptied(t *testing.T) {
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
		other, dir := create(dfs.RootInode, "other", 0o100644), create(dfs.RootInode, "dir", 0o040755)
		time.Sleep(time.Second) // The mount gets inode numbers for its write-back.
		f, made, err := a.CreateFile(ctx, root, dir, []byte("first"), 0o644, true, false)
		must(nil, err)
		must(nil, f.Close())
		must(nil, a.Rename(ctx, root, dir, []byte("first"), dir, []byte("document")))
		document := made.Inode
		must(nil, a.SyncDir(ctx, dir))

		s, editor := &Server{backend: a, dentries: new(kcache.Dentries)}, &fuse.Header{Pid: 7}
		s.renames.add(kcache.Location{Parent: fuse.NodeID(dir), Name: "document"}, s.beginRename(editor))
		must(nil, a.Rename(ctx, root, dir, []byte("document"), dir, []byte("backup")))
		cluster.Net.Pause(testcluster.ClientHost(0))
		must(nil, s.mayEmpty(ctx, editor, document)) // It cannot wait for the commit.
		must(mounts[1].Lookup(ctx, root, dir, []byte("document")))
		cluster.Net.Resume(testcluster.ClientHost(0))
		if err := a.SyncDir(ctx, dir); !errors.Is(err, dfserr.ErrBehindLost) {
			t.Fatalf("the rename was not lost: %v", err)
		}
		if err := s.mayEmpty(ctx, editor, other); err != nil {
			t.Errorf("emptying another file: %v", err)
		}
		if err := s.mayEmpty(ctx, editor, document); !errors.Is(err, dfserr.ErrBehindLost) {
			t.Errorf("emptying the renamed file: %v", err)
		}
	})
}
