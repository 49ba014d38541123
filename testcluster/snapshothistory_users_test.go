package testcluster

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
)

// What users get back from history.

// withTreeOfAnn runs a test after root has removed /d/tree, which fill has filled, and history has.
func withTreeOfAnn(t *testing.T, fill, test func(ctx context.Context, t *testing.T, root *client.Client)) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		root := c.As(client.Caller{})
		check(t, errors.Join(root.Chmod(ctx, "/d", 0o777), root.As(ann).Mkdir(ctx, "/d/tree", 0o755)))
		fill(ctx, t, root)
		check(t, root.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2))
		time.Sleep(5 * time.Second)
		check(t, root.RemoveAll(ctx, "/d/tree"))
		test(ctx, t, root)
	})
}

func undeleteTree(ctx context.Context, c *client.Client) error {
	_, _, err := c.Undelete(ctx, "/d/tree", time.Time{}, client.RestoreOptions{})
	return err
}

func TestOwnerUndeletesWithSafeModes(t *testing.T) {
	const foreignGroup = 33
	files := map[string]struct {
		gid       int
		was, want fs.FileMode
	}{
		"unreadable":         {int(ann.GID), 0o200, 0o200},
		"own group":          {int(ann.GID), 0o640, 0o640},
		"foreign group":      {foreignGroup, 0o640, 0o600},
		"foreign and public": {foreignGroup, 0o664, 0o644},
	}
	withTreeOfAnn(t, func(ctx context.Context, t *testing.T, root *client.Client) {
		for name, f := range files {
			mustWriteFile(ctx, t, root.As(ann), "/d/tree/"+name, before)
			check(t, errors.Join(root.Chown(ctx, "/d/tree/"+name, int(ann.UID), f.gid), root.Chmod(ctx, "/d/tree/"+name, f.was)))
		}
	}, func(ctx context.Context, t *testing.T, root *client.Client) {
		check(t, undeleteTree(ctx, root.As(ann)))
		for name, f := range files {
			if info, err := root.Stat(ctx, "/d/tree/"+name); err != nil || info.Mode() != f.want {
				t.Errorf("%s has come back as %v: %v", name, info, err)
			}
			wantContent(ctx, t, root, "/d/tree/"+name, before)
		}
	})
}

// Another user's attempt left the directories as that user's, so the owner could not fill them.
func TestFailedUndeleteBlocksNoOwner(t *testing.T) {
	withTreeOfAnn(t, func(ctx context.Context, t *testing.T, root *client.Client) {
		mustWriteFile(ctx, t, root.As(ann), "/d/tree/f", before)
	}, func(ctx context.Context, t *testing.T, root *client.Client) {
		wantErr(t, "another user", undeleteTree(ctx, root.As(bob)), os.ErrPermission)
		check(t, undeleteTree(ctx, root.As(ann)))
	})
}

func TestVersionsIgnoreLinksToTheLiveTree(t *testing.T) {
	withTreeOfAnn(t, func(ctx context.Context, t *testing.T, root *client.Client) {
		check(t, root.Symlink(ctx, "/d", "/link"))
	}, func(ctx context.Context, t *testing.T, root *client.Client) {
		mustWriteFile(ctx, t, root, "/d/young", before)
		for v, err := range root.Versions(ctx, "/link/young", time.Time{}) {
			t.Errorf("a new file has the version %s: %v", v.Path, err)
		}
	})
}

func TestRestoreCountsTheLinksThatItLeaves(t *testing.T) {
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		mustWriteFile(ctx, t, c, "/d/f", before)
		check(t, errors.Join(c.Link(ctx, "/d/f", "/d/g"), c.Link(ctx, "/d/f", "/outside")))
		takeOfD(ctx, t, c, "s")
		check(t, c.Truncate(ctx, "/d/f", 0))
		if totals, err := c.Restore(ctx, "/d/.snapshot/s", "", client.RestoreOptions{Replace: true}); totals.LeftLinks != 1 || err != nil {
			t.Errorf("%+v: %v", totals, err)
		}
	})
}

func TestHistoryHidesTheACLAndRestoresIt(t *testing.T) {
	var had client.Attr
	withTreeOfAnn(t, func(ctx context.Context, t *testing.T, root *client.Client) {
		mustWriteFile(ctx, t, root.As(ann), "/d/tree/f", before)
		check(t, errors.Join(root.Chmod(ctx, "/d/tree/f", 0o750|fs.ModeSetgid), root.SetACL(ctx, "/d/tree/f", []client.ACLEntry{
			{Tag: client.ACLOwner, Perm: 7}, {Tag: client.ACLUser, ID: bob.UID, Perm: 5}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther},
		})))
		info, err := root.Stat(ctx, "/d/tree/f")
		check(t, err)
		had = info.Attr
	}, func(ctx context.Context, t *testing.T, root *client.Client) {
		past := "/d/.snapshot/" + historyOf(ctx, t, root, "/d")[0].Name + "/tree/f"
		if info, err := root.Stat(ctx, past); err != nil || info.Mode() != 0o700 || info.Attr.ACL != "" {
			t.Errorf("history shows %v: %v", info, err)
		}
		wantErr(t, "a user whom the ACL names", second(root.As(bob).ReadFile(ctx, past)), os.ErrPermission)
		check(t, undeleteTree(ctx, root.As(ann)))
		if info, err := root.Stat(ctx, "/d/tree/f"); err != nil || info.Mode() != had.Mode || info.Attr.ACL != had.ACL {
			t.Errorf("the file has come back as %v: %v", info, err)
		}
	})
}

// A user who can read a tree in an ordinary snapshot can restore it, also if that was history once.
func TestOthersRestoreFromRenamedHistory(t *testing.T) {
	withTreeOfAnn(t, func(ctx context.Context, t *testing.T, root *client.Client) {
		mustWriteFile(ctx, t, root.As(ann), "/d/tree/f", before)
	}, func(ctx context.Context, t *testing.T, root *client.Client) {
		check(t, root.RenameSnapshot(ctx, "/", historyOf(ctx, t, root, "/")[0].Name, "kept"))
		check(t, second(root.As(bob).Restore(ctx, "/d/.snapshot/kept/tree", "/d/copy", client.RestoreOptions{})))
		wantContent(ctx, t, root.As(bob), "/d/copy/f", before)
	})
}

// Not even the owner of the directory that has the history may end it.
func TestOnlyAdministratorsDeleteHistory(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		admin := cl.dialAs(ctx, t, auth.Admin, "boss", auth.Users{}, client.Caller{})
		owner := cl.dialAs(ctx, t, auth.Client, "owner", auth.Users{First: ann.UID, Last: ann.UID}, ann)
		check(t, errors.Join(admin.Mkdir(ctx, "/d", 0o755), admin.Chown(ctx, "/d", int(ann.UID), int(ann.GID))))
		check(t, admin.Admin().ScheduleHistory(ctx, "/d", 24*time.Hour, 2))
		time.Sleep(5 * time.Second)
		name := historyOf(ctx, t, owner, "/d")[0].Name
		wantErr(t, "delete one", owner.DeleteSnapshot(ctx, "/d", name), client.ErrNotPermitted)
		wantErr(t, "rename one", owner.RenameSnapshot(ctx, "/d", name, "public"), client.ErrNotPermitted)
		wantErr(t, "delete all", second(owner.Admin().DeleteHistory(ctx)), client.ErrNotPermitted)
		wantErr(t, "remove the rule", owner.Admin().ScheduleHistory(ctx, "/d", 24*time.Hour, 0), client.ErrNoAccess)
	})
}

// A mount kept the owner's permissions for the files that it had cached.
func TestMountShowsRealModesOfRenamedHistory(t *testing.T) {
	cfg := Config{Chunkservers: 3, Client: cachesNames}
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, mount *client.Client) {
		admin := cl.dial(ctx, t).As(client.Caller{})
		check(t, errors.Join(admin.WriteFile(ctx, "/d/f", before, 0o644), admin.Admin().ScheduleHistory(ctx, "/", 24*time.Hour, 2)))
		time.Sleep(5 * time.Second)
		wantMode := func(snapshot string, want fs.FileMode) {
			t.Helper()
			time.Sleep(time.Second) // The mount does not trust replies from the instant of a change.
			found := client.Attr{Inode: dfs.RootInode}
			for _, name := range []string{"d", client.SnapshotDirName, snapshot, "f"} {
				var err error
				found, err = mount.Inodes().Lookup(ctx, client.Caller{}, found.Inode, []byte(name))
				check(t, err)
			}
			if found.Mode != want {
				t.Errorf("the file has the mode %v in %s, want %v", found.Mode, snapshot, want)
			}
		}
		name := historyOf(ctx, t, admin, "/")[0].Name
		wantMode(name, 0o600)
		wantMode(name, 0o600) // The first lookups have only made the mount start caching.
		check(t, admin.RenameSnapshot(ctx, "/", name, "kept"))
		wantMode("kept", 0o644)
	})
}
