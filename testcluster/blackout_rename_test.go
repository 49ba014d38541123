package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// Tests of the sync before a replacing rename, while one disk is slow.

// withSlowSyncs is withBlackoutSite with a disk for each server whose syncs can hang.
func withSlowSyncs(t *testing.T, test func(*blackoutSite, []*vfstest.HardDisk)) {
	disks, _ := disksOf(3, vfstest.NewCrashable)
	slow := make([]*vfstest.HardDisk, len(disks))
	on := func(i int, c *chunkserver.Config) {
		slow[i] = vfstest.NewHardDisk(disks[i])
		c.Disks[0].FS = slow[i]
	}
	forWeeks(t, Config{Chunkservers: len(disks), Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		time.Sleep(dfs.SyncInterval + time.Second) // as in withBlackoutSite
		test(&blackoutSite{cl, t, ctx, cl.dial(ctx, t), disks}, slow)
	})
}

// The slow server returns first from the power failure, and one of the others never does.
func TestRenameSparesTheSlowestDisk(t *testing.T) {
	for _, closes := range []string{"before", "together"} {
		for replica := range 3 {
			t.Run(fmt.Sprint("closed ", closes, ", replica ", replica), func(t *testing.T) {
				withSlowSyncs(t, func(s *blackoutSite, disks []*vfstest.HardDisk) {
					s.putSynced("/f", oldBytes)
					f := s.open("/new", newBytes, 0)
					slow := member(s.ctx, s.t, s.Cluster, "/new", replica)
					disks[slow].Hang(vfstest.OpSync)
					begun := time.Now()
					if closes == "before" {
						check(s.t, errors.Join(f.Close(), s.c.Rename(s.ctx, "/new", "/f")))
					} else {
						check(s.t, f.CloseRename("/f", false))
					}
					if took := time.Since(begun); took > 100*time.Millisecond {
						s.t.Errorf("the rename took %v", took)
					}
					check(s.t, s.KillMaster(s.ctx))
					for i, d := range s.disks { // first, because a server stops only after its syncs
						s.disks[i] = d.CrashKeepNothing()
					}
					disks[slow].Resume()
					s.kills(s.ctx, s.t, 0, 1, 2)
					check(s.t, s.StartMaster(s.ctx))
					s.starts(s.ctx, s.t, slow)
					time.Sleep(2 * time.Minute)
					s.starts(s.ctx, s.t, (slow+1)%3)
					time.Sleep(time.Minute)
					wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/f", newBytes)
				})
			})
		}
	}
}

func TestRenameWaitsForSlowDisks(t *testing.T) {
	closed := func(s *blackoutSite) { s.put("/new", newBytes, 0) }
	for name, test := range map[string]struct {
		write func(*blackoutSite)
		slow  int
	}{
		"two of three are slow": {closed, 2},
		"one of two is slow": {func(s *blackoutSite) {
			f, err := s.c.CreateFile(s.ctx, "/new", os.O_RDWR, 0o644, client.CreateOptions{Replication: 2})
			check(s.t, err)
			check(s.t, errors.Join(second(f.Write(newBytes)), f.Close()))
		}, 1},
		"no record requires the writes": {func(s *blackoutSite) { s.open("/new", newBytes, 0) }, 1},
		"nor the last of them":          {func(s *blackoutSite) { closed(s); s.open("/new", oldBytes, 0) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withSlowSyncs(t, func(s *blackoutSite, disks []*vfstest.HardDisk) {
				s.putSynced("/f", oldBytes)
				test.write(s)
				for replica := range test.slow {
					disk := disks[member(s.ctx, s.t, s.Cluster, "/new", replica)]
					disk.Hang(vfstest.OpSync)
					time.AfterFunc(time.Second, disk.Resume)
				}
				begun := time.Now()
				check(s.t, s.c.Rename(s.ctx, "/new", "/f"))
				if took := time.Since(begun); took < time.Second {
					s.t.Errorf("the rename took only %v", took)
				}
			})
		})
	}
}

// The writer's process has died, so no close has recorded the overwrite, and the file has no mark.
func TestRenameSyncsAnUnrecordedOverwrite(t *testing.T) {
	withSurvivor(t, survivorWrites["an open overwrite"], func(s *survivor) {
		s.adopt(s.lineage.crash())
		time.Sleep(12 * time.Second)
		check(s.t, s.renames())
		s.blackout()
		wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/f", newBytes)
	})
}
