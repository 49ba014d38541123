package mirrorcmd

import (
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// A round can neither change nor link a file that also has a name outside the copy.
func TestLinksAcrossBorder(t *testing.T) {
	mirrored(t, setUp{}, "renamed a/linked a/left a/written", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.do(primary.Mkdir(ctx, "/out", 0o755), primary.Mkdir(ctx, "/p/unchanged", 0o755), primary.Link(ctx, "/p/renamed", "/out/renamed"))
		for _, name := range []string{"linked", "left", "written"} {
			primary.do(primary.Link(ctx, "/p/a/"+name, "/out/"+name), primary.Link(ctx, "/p/a/"+name, "/p/unchanged/"+name))
		}
		standby.ok("run /p", "")
		standby.ok("promote /p", "")
		primary.do(primary.Remove(ctx, "/p/a/left"))
		primary.ok("add --adopt dfs://far/p /p", "")
		standby.do(standby.Rename(ctx, "/p/renamed", "/p/new"), standby.Link(ctx, "/p/a/linked", "/p/third"))
		primary.ok("run /p", "wrote 3 files")
		standby.put("/p/a/written", "new")
		primary.round("wrote 1 file")
		if got := string(must(primary.ReadFile(ctx, "/out/written"))); got != "a/written" {
			t.Errorf("the file outside has %q", got)
		}
	})
}

func TestImmutableLinkAcrossBorder(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		ctx := primary.ctx
		standby.ok("promote /p", "")
		primary.do(primary.Link(ctx, "/p/f", "/out"), primary.SetFlags(ctx, "/out", client.Immutable))
		primary.ok("add --adopt dfs://far/p /p", "")
		primary.fails("run /p", "run 'dfs mirror rm', clear the flag")
		primary.ok("rm /p", "")
		primary.do(primary.SetFlags(ctx, "/out", 0))
		primary.ok("add --adopt dfs://far/p /p", "")
		primary.ok("run /p", "")
	})
}

// Without a pair, the walk reuses the file under each name, which may still have a public one.
func TestSplitLinkHidesPrivateData(t *testing.T) {
	mirrored(t, setUp{}, "private/f", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.do(primary.Chmod(ctx, "/p/private", 0o700), primary.Link(ctx, "/p/private/f", "/p/public"))
		put := func(text string) { // the size and the time do not show the change
			primary.put("/p/private/f", text)
			primary.do(primary.Chtimes(ctx, "/p/private/f", time.Unix(1, 0), time.Unix(1, 0)))
		}
		put("public")
		standby.round("")
		standby.ok("rm /p", "")
		primary.do(primary.Remove(ctx, "/p/private/f"))
		put("secret")
		standby.ok("add --adopt dfs://far/p /p", "")
		standby.command(ctx, "run --bwlimit 64K /p", func(bool, string) rpc.Fault { // the limit makes it sequential
			if data, _ := standby.As(client.Caller{UID: 7, GID: 7}).ReadFile(ctx, "/p/public"); string(data) == "secret" {
				t.Error("another user has read the private file")
			}
			return rpc.Fault{}
		})
		standby.round("wrote 0 files")
	})
}

// A reader of records finds the end of their padding by the file's chunk size.
func TestReplacedFileGetsItsChunkSize(t *testing.T) {
	mirrored(t, setUp{}, "log", func(primary, standby *cluster) {
		primary.do(primary.Remove(primary.ctx, "/p/log"), primary.write("/p/log", 0, 10))
		standby.round("")
		if got := must(standby.Stat(standby.ctx, "/p/log")).Attr.ChunkSize; got != dfs.MinChunkSize {
			t.Errorf("the chunk size is %d", got)
		}
	})
}

// loseDiskInUse is loseDisk before the leader has learned the lengths of the files being written.
func (c *cluster) loseDiskInUse() {
	c.do(c.nodes.KillChunkserver(c.ctx, 0))
	c.disks[0] = vfstest.NewCrashable()
	c.do(c.nodes.StartChunkserver(c.ctx, 0))
	time.Sleep(time.Minute)
}

func TestCopyLosesChunkInUse(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	for _, when := range []func(string) bool{atCall("CommitLength", 1), atCall("ChangeMirror", 2)} {
		mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
			primary.do(primary.write("/p/f", 0, 9000))
			if happened, _, out := standby.suffer("run /p", killed, when); !happened {
				standby.t.Fatal(out)
			}
			standby.loseDiskInUse()
			standby.ok("run --checksum /p", "wrote 1 file")
			standby.round("wrote 0 files")
		})
	}
}

func TestSourceLosesChunkInUse(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		f := must(primary.Create(primary.ctx, "/p/open", 0o644))
		defer f.Close()
		must(f.Write(noise(9000)))
		primary.do(f.Sync(primary.ctx))
		primary.loseDiskInUse()
		standby.fails("run /p", "dfs admin fsck")
		primary.do(primary.Remove(primary.ctx, "/p/open"))
		standby.round("")
	})
}

// An adoption copies nothing, so it must not end the alert.
func TestAdoptionKeepsLag(t *testing.T) {
	mirrored(t, setUp{}, "f", func(_, standby *cluster) {
		time.Sleep(2 * time.Minute)
		for range 2 {
			standby.ok("add --adopt dfs://far/p /p", "")
			if lag := standby.record().Lag; lag < time.Minute {
				t.Errorf("the lag is %v", lag)
			}
		}
	})
}

func TestDeletedFileWithTwoNamesCounts(t *testing.T) {
	mirrored(t, setUp{}, "f", func(_, standby *cluster) {
		standby.ok("promote /p", "")
		standby.put("/p/one", "new")
		standby.do(standby.Link(standby.ctx, "/p/one", "/p/two"))
		standby.ok("add --adopt dfs://far/p /p", "")
		standby.round("deleted 1")
	})
}
