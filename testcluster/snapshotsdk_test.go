package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// admin returns a client that is an administrator and root, on a host that no fault hits. The
// caller closes it.
func (c *Cluster) admin(ctx context.Context, t *testing.T) *client.Client {
	t.Helper()
	admin, err := client.Dial(ctx, client.Config{
		Masters: c.Masters(), Network: c.network(ClientHost(250)), Faults: c.cfg.Faults, Caller: &client.Caller{}, Name: "admin",
		MachineDir: c.machineDir(), LoginDir: c.loginDir(auth.Admin, "admin"), OpTimeout: 10 * time.Minute,
	})
	check(t, err)
	return admin
}

// withSnapshots runs a test with a client, an administrator, and the client's directory /d.
func withSnapshots(t *testing.T, cfg Config, test func(ctx context.Context, t *testing.T, cl *Cluster, c, admin *client.Client)) {
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, admin := cl.dial(ctx, t), cl.admin(ctx, t)
		defer admin.Close()
		defer c.Close()
		check(t, c.Mkdir(ctx, "/d", 0o755))
		test(ctx, t, cl, c, admin)
	})
}

func snapshotOfD(ctx context.Context, t *testing.T, admin *client.Client, name string) client.Snapshot {
	t.Helper()
	s, err := admin.CreateSnapshot(ctx, "/d", name)
	check(t, err)
	return s
}

func TestSnapshotsEqualTheModel(t *testing.T) {
	suite.Long(t)
	for seed := range suite.SeedRange(t, 2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withSnapshots(t, Config{Certificates: seed == 1}, func(ctx context.Context, t *testing.T, cl *Cluster, c, admin *client.Client) {
				m := snapshotModel{c: c, admin: admin, rng: rand.New(rand.NewPCG(seed, 43)), note: t.Logf}
				check(t, m.setup(ctx))
				for range 100 {
					check(t, m.step(ctx))
					time.Sleep(time.Duration(m.rng.IntN(300)) * time.Millisecond)
				}
				check(t, m.finish(ctx))
				cl.checkDerivedState(t)
			})
		})
	}
}

func TestSnapshotRefusesChanges(t *testing.T) {
	withSnapshots(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, _ *Cluster, c, admin *client.Client) {
		data := pattern(100_000, 1)
		mustWriteFile(ctx, t, c, "/d/f", data)
		snapshotOfD(ctx, t, admin, "s")
		const dir, file = "/d/.snapshot/s", "/d/.snapshot/s/f"
		top, err := c.Stat(ctx, dir)
		check(t, err)
		for how, ctx := range map[string]context.Context{"by path": ctx, "by inode": client.Below(ctx, dir, top.Dir())} {
			_, opening := c.OpenFile(ctx, file, os.O_RDWR, 0)
			for what, err := range map[string]error{
				"open": opening, "write": c.WriteFile(ctx, file, nil, 0o644), "truncate": c.Truncate(ctx, file, 0), "chmod": c.Chmod(ctx, file, 0),
				"mkdir": c.MkdirAll(ctx, dir+"/new", 0o755), "remove": c.RemoveAll(ctx, file), "rename": c.Rename(ctx, file, "/d/g"),
				"link": c.Link(ctx, file, "/d/g"), "setxattr": c.Setxattr(ctx, file, "user.x", nil, client.XattrSet),
			} {
				wantErr(t, what+" "+how, err, client.ErrReadOnly)
			}
			wantContent(ctx, t, c, file, data)
		}

		f, err := c.Open(ctx, file)
		check(t, err)
		defer f.Close()
		_, err = f.TryLockRange(ctx, client.SharedLock, 0, 10) // as a database that reads it does
		check(t, errors.Join(err, f.UnlockRange(ctx, 0, 10), f.Sync(ctx)))
		_, err = f.TryLock(ctx, client.ExclusiveLock)
		wantErr(t, "an exclusive lock", err, client.ErrReadOnly)

		mustWriteFile(ctx, t, c, "/d/f", pattern(50_000, 2))
		if sum, err := f.Checksum(ctx); err != nil || sum != dfs.CRC(data) {
			t.Errorf("the checksum is %08x, %v; want %08x", sum, err, dfs.CRC(data))
		}
		check(t, admin.DeleteSnapshot(ctx, "/d", "s"))
		time.Sleep(3 * time.Second)
		_, err = f.ReadAt(make([]byte, 10), 0)
		wantErr(t, "a read after the deletion", err, client.ErrStaleInode)
	})
}

// A mount's client caches what is in a snapshot, and gives each path to it another inode number.
func TestSnapshotsByInode(t *testing.T) {
	var calls atomic.Int64
	cfg := Config{Certificates: true, Client: func(c *client.Config) {
		c.CacheNames = true
		c.Faults = func(context.Context, string, string) rpc.Fault { calls.Add(1); return rpc.Fault{} }
	}}
	withSnapshots(t, cfg, func(ctx context.Context, t *testing.T, _ *Cluster, c, admin *client.Client) {
		who, inodes := client.Caller{UID: 1000, GID: 1000}, c.Inodes()
		walk := func(name string) (a client.Attr, err error) {
			a.Inode = client.RootInode
			for element := range strings.SplitSeq(name, "/") {
				if _, err = inodes.GetAttr(ctx, a.Inode); err == nil { // the kernel checks the permission
					a, err = inodes.Lookup(ctx, who, a.Inode, []byte(element))
				}
				if err != nil {
					break
				}
			}
			return a, err
		}
		find := func(name string) client.Attr {
			t.Helper()
			a, err := walk(name)
			check(t, err)
			return a
		}
		check(t, c.Mkdir(ctx, "/d/sub", 0o755))
		time.Sleep(time.Second) // the cache is trusted now
		_, err := inodes.ReadDir(ctx, who, find("d").Inode, nil, 100)
		check(t, err)
		_, err = walk("d/.snapshot")
		wantErr(t, "before the first snapshot", err, client.ErrNotExist)

		for _, name := range []string{"e", "f"} { // the second is a write-back change
			f, _, err := inodes.CreateFile(ctx, who, find("d/sub").Inode, []byte(name), 0o644, true, false)
			check(t, err)
			defer f.Close()
			check(t, writeAsMount(f, pattern(200_000, 1), 0))
		}
		snapshotOfD(ctx, t, admin, "s")
		time.Sleep(time.Millisecond)
		live, outer, inner := find("d/sub/f"), find("d/.snapshot/s/sub/f"), find("d/sub/.snapshot/s/f")
		if outer.Size != 200_000 || outer.Inode == live.Inode || outer.Inode == inner.Inode || c.Inodes().LiveInode(inner.Inode) != live.Inode {
			t.Errorf("inode %d is inode %d of %d bytes, and inode %d", live.Inode, outer.Inode, outer.Size, inner.Inode)
		}
		find("d/.snapshot/s/sub/f")
		before := calls.Load()
		if find("d/.snapshot/s/sub/f"); calls.Load() != before {
			t.Errorf("a repeated walk made %d calls", calls.Load()-before)
		}

		// A snapshot that takes over a name is seen at once.
		check(t, admin.Truncate(ctx, "/d/sub/f", 7))
		check(t, admin.RenameSnapshot(ctx, "/d", "s", "old"))
		snapshotOfD(ctx, t, admin, "s")
		if a := find("d/.snapshot/s/sub/f"); a.Size != 7 {
			t.Errorf("the new snapshot shows %d bytes", a.Size)
		}

		find("d/.snapshot/old/sub/f")
		check(t, admin.DeleteSnapshot(ctx, "/d", "old"))
		time.Sleep(time.Second)
		_, err = inodes.GetAttr(ctx, outer.Inode)
		wantErr(t, "an inode of a deleted snapshot", err, client.ErrStaleInode)
		_, err = walk("d/.snapshot/old")
		wantErr(t, "the name of a deleted snapshot", err, client.ErrNotExist)
	})
}

// describeTree lists what Restore must preserve of each entry.
func describeTree(ctx context.Context, t *testing.T, c *client.Client, top string) (lines []string) {
	t.Helper()
	check(t, c.Walk(ctx, top, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		a, sum := e.(*client.FileInfo).Attr, uint32(0)
		if a.Mode.IsRegular() {
			sum, err = c.Checksum(ctx, name)
		}
		lines = append(lines, fmt.Sprintln(name[len(top):], a.Mode, a.UID, a.GID, a.Nlink, a.Size, a.Mtime.UnixNano(), a.Target, a.Xattrs,
			a.ACLEntries(), a.DefaultACL.Entries(), a.Flags, a.ChunkSize, a.Replication, sum))
		return err
	}))
	return lines
}

func TestUndeleteTree(t *testing.T) {
	withSnapshots(t, Config{}, func(ctx context.Context, t *testing.T, _ *Cluster, _, c *client.Client) {
		const top, size = "/d/a/top", 2*dfs.MinChunkSize + 5000
		acl := []client.ACLEntry{{Tag: client.ACLOwner, Perm: 7}, {Tag: client.ACLUser, ID: 9, Perm: 4}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther}}
		check(t, c.MkdirAll(ctx, top+"/sub", 0o755))
		f, err := c.CreateFile(ctx, top+"/large", os.O_RDWR, 0o640, client.CreateOptions{ChunkSize: dfs.MinChunkSize, Replication: 2})
		check(t, err)
		_, err = f.Write(pattern(size, 1))
		check(t, errors.Join(
			err, f.Truncate(ctx, 5*dfs.MinChunkSize), f.Close(), c.Link(ctx, top+"/large", top+"/sub/link"),
			c.WriteFile(ctx, top+"/small", []byte("small"), 0o755), c.Chown(ctx, top+"/small", 7, 8), c.Chmod(ctx, top+"/small", fs.ModeSetuid|0o755),
			c.Setxattr(ctx, top+"/small", "user.x", []byte("y"), client.XattrSet), c.SetACL(ctx, top+"/large", acl), c.SetDefaultACL(ctx, top, acl),
			c.Symlink(ctx, "small", top+"/symlink"), c.Mknod(ctx, top+"/fifo", fs.ModeNamedPipe|0o600, 0),
			c.SetFlags(ctx, top+"/small", client.NoDump), c.Chmod(ctx, top+"/sub", 0o500), c.Chown(ctx, "/d/a", 5, 6),
		))
		want := describeTree(ctx, t, c, top)
		wantTree := func(what string) {
			t.Helper()
			if got := describeTree(ctx, t, c, top); !slices.Equal(got, want) {
				t.Errorf("%s:\n%s\nwant:\n%s", what, got, want)
			}
		}
		first := snapshotOfD(ctx, t, c, "first")
		check(t, c.RemoveAll(ctx, "/d/a"))
		snapshotOfD(ctx, t, c, "without")

		_, _, err = c.Undelete(ctx, top, first.Time.Add(-time.Second), client.RestoreOptions{})
		wantErr(t, "before the first snapshot", err, client.ErrNotExist, "no snapshot")
		v, totals, err := c.Undelete(ctx, top, time.Time{}, client.RestoreOptions{})
		check(t, err)
		if v.Snapshot.ID != first.ID || totals.Adopted < size || totals.Copied != int64(len("small")) || totals.Directories != 3 || totals.Files != 5 {
			t.Errorf("from %s: %+v", v.Path, totals)
		}
		wantTree("undeleted")
		if parent, err := c.Stat(ctx, "/d/a"); err != nil || parent.Attr.UID != 5 {
			t.Errorf("the missing parent: %v, %v", parent, err)
		}

		snapshotOfD(ctx, t, c, "second")
		mustWriteFile(ctx, t, c, top+"/small", []byte("encrypted"))
		check(t, c.Remove(ctx, top+"/symlink"))
		_, err = c.Restore(ctx, "/d/.snapshot/second/a/top/small", "", client.RestoreOptions{})
		wantErr(t, "over a file", err, client.ErrExist)
		_, err = c.Restore(ctx, top, "/d/copy", client.RestoreOptions{})
		wantErr(t, "from the live tree", err, client.ErrInvalid, "not in a snapshot")
		if totals, err = c.Restore(ctx, "/d/.snapshot/second/a/top", "", client.RestoreOptions{}); err != nil || totals.Files != 1 || totals.Kept != 4 {
			t.Errorf("into the tree: %+v, %v", totals, err)
		}
		wantContent(ctx, t, c, top+"/small", []byte("encrypted"))
		if totals, err = c.Restore(ctx, "/d/.snapshot/second/a/top", "", client.RestoreOptions{Replace: true}); err != nil || totals.Unchanged != 4 {
			t.Errorf("over the tree: %+v, %v", totals, err)
		}
		wantTree("replaced")
	})
}
