package mirrorcmd

import (
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// takeImage returns a function that resets the first disk to its present contents.
func (c *cluster) takeImage() (reset func()) {
	image := vfstest.NewCrashable()
	c.do(c.nodes.KillChunkserver(c.ctx, 0))
	c.disks[0] = c.disks[0].Kill()
	for dirs := []string{"."}; len(dirs) > 0; dirs = dirs[1:] {
		for _, e := range must(c.disks[0].ReadDir(dirs[0])) {
			name := path.Join(dirs[0], e.Name())
			if e.IsDir() {
				c.do(image.Mkdir(name, 0o755))
				dirs = append(dirs, name)
				continue
			}
			f := must(image.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644))
			must(f.WriteAt(must(vfs.ReadFile(c.disks[0], name, 64*dfs.MiB)), 0))
			c.do(f.Close())
		}
	}
	c.do(image.SyncAll(), c.nodes.StartChunkserver(c.ctx, 0))
	return func() {
		c.do(c.nodes.KillChunkserver(c.ctx, 0))
		c.disks[0] = image
		c.do(c.nodes.StartChunkserver(c.ctx, 0))
	}
}

// The source loses a synced write without a trace, so only the copy has the right bytes.
func TestSourceReturnsToAnOldImage(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		primary.do(primary.write("/p/f", 0, 9000))
		standby.round("")
		reset, snapshots := primary.takeImage(), len(standby.snapshots())
		f := must(primary.OpenFile(primary.ctx, "/p/f", os.O_RDWR, 0)) // a close would record the write, which is a trace
		must(f.WriteAt(noise(100), 0))
		primary.do(f.Sync(primary.ctx))
		if standby.ok("run --checksum /p", "wrote 1 file"); len(standby.snapshots()) != snapshots {
			t.Error("an ordinary change has left a snapshot")
		}
		synced := primary.tree("/p")
		reset()
		standby.ok("run /p", "(0 B)")
		standby.has("/p", synced)
		standby.fails("run --checksum --strict /p", "Repaired /p/f. The snapshot before-checksum-")
		standby.has("/p", primary.tree("/p"))
		standby.keeps(synced)
	})
}

// The leader finalizes a file's length some time after a round has written it.
func TestFinalizedLengthIsNoRepair(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		primary.do(primary.write("/p/f", 0, 9000), primary.write("/p/f", dfs.MiB, 9000))
		standby.round("")
		primary.do(primary.write("/p/f", 0, 10))
		code, out := standby.command(standby.ctx, "run --checksum /p", func(_ bool, method string) rpc.Fault {
			if method == "Digest" {
				return rpc.Fault{Delay: 1500 * time.Millisecond}
			}
			return rpc.Fault{}
		})
		if code != 0 || !strings.Contains(out, "wrote 1 file") {
			t.Errorf("exit %d: %s", code, out)
		}
	})
}

// A promotion would take the zeros of a revert for the source's bytes, and a failback spread them.
func TestCopyCannotBeReverted(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		primary.do(primary.write("/p/f", 0, 9000))
		reset := standby.takeImage()
		standby.round("")
		time.Sleep(time.Minute)
		reset()
		time.Sleep(time.Minute)
		snapshots := standby.snapshots()
		for _, file := range []string{"/p/f", "/p/.snapshot/" + snapshots[len(snapshots)-1].Name + "/f"} {
			if got, _ := standby.Admin().RevertFile(standby.ctx, file, client.RevertOptions{}); len(got) != 1 || !strings.Contains(got[0].Refusal, "--checksum") {
				t.Errorf("the revert of %s returns %+v", file, got)
			}
		}
		standby.ok("promote /p", "1 unreadable file")
		if got, _ := standby.Admin().RevertFile(standby.ctx, "/p/f", client.RevertOptions{}); len(got) != 1 || got[0].Refusal != "" {
			t.Errorf("after the promotion, the revert returns %+v", got)
		}
	})
}
