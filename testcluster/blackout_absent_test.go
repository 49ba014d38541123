package testcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of machines and disks that are missing after a power failure.

// withEachAbsent runs a test once without the primary of /f, and once without a secondary.
func withEachAbsent(t *testing.T, work, then func(*blackoutSite)) {
	for absent := range 2 {
		t.Run(fmt.Sprint("without member ", absent), func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				work(s)
				off := member(s.ctx, s.t, s.Cluster, "/f", absent)
				s.cutPower()
				s.starts(s.ctx, s.t, (off+1)%3, (off+2)%3)
				then(s)
			})
		})
	}
}

// The masters know of none of these syncs by a mutation's number.
func TestSyncedBytesNeedNoAbsentMachine(t *testing.T) {
	data := pattern(20_000, 1)
	for name, test := range map[string]struct {
		sync func(*blackoutSite)
		want []byte
	}{
		"inline":                 {func(s *blackoutSite) { s.putSynced("/f", data[:3000]) }, data[:3000]},
		"synced after the close": {func(s *blackoutSite) { s.put("/f", data, 0); s.putSynced("/f", nil) }, data},
		"truncated": {func(s *blackoutSite) {
			s.put("/f", data, 0)
			check(s.t, errors.Join(second(s.c.CreateSnapshot(s.ctx, "/", "s")), s.c.Truncate(s.ctx, "/f", 9000)))
		}, data[:9000]},
	} {
		t.Run(name, func(t *testing.T) {
			work := func(s *blackoutSite) { test.sync(s); s.put("/f", data, int64(len(test.want))) }
			withEachAbsent(t, work, func(s *blackoutSite) { s.wantUsable(test.want) })
		})
	}
}

// One file that waited for a dead machine stopped all snapshots above it.
func TestSnapshotWithoutAnAbsentMachine(t *testing.T) {
	suite.Long(t)
	work := func(s *blackoutSite) {
		s.put("/f", pattern(20_000, 1), 0)
		s.writeBack("/f", 0, member(s.ctx, s.t, s.Cluster, "/f", 0))
		s.put("/f", pattern(20_000, 1), 20_000)
	}
	withEachAbsent(t, work, func(s *blackoutSite) {
		time.Sleep(2 * time.Minute)
		s.c = s.dial(s.ctx, s.t) // The writer's own reads would fail even after the revert.
		wantUnreadable := func(path string) {
			if got, err := s.c.ReadFile(s.ctx, path); err == nil {
				s.t.Errorf("a read of %s returns %d bytes", path, len(got))
			}
		}
		wantUnreadable("/f")
		check(s.t, second(s.c.CreateSnapshot(s.ctx, "/", "s")))
		wantUnreadable("/.snapshot/s/f")
		check(s.t, second(s.c.Admin().RevertFile(s.ctx, "/f", client.RevertOptions{})))
		check(s.t, second(s.c.ReadFile(s.ctx, "/f")))
		wantUnreadable("/.snapshot/s/f")
	})
}

// Machines that had booted without their disks let a revert replace all data with zeros.
func TestRevertWithoutTheDisks(t *testing.T) {
	suite.Long(t)
	data := pattern(20_000, 1)
	for name, test := range map[string]struct {
		unmounted bool
		running   []int
		want      []byte // once the first disks are back
	}{
		"bare mount points": {true, []int{0, 1, 2}, data},
		"a dead server":     {false, []int{0, 1}, data},
		"new disks":         {false, []int{0, 1, 2}, make([]byte, len(data))},
	} {
		t.Run(name, func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewCrashable)
			tune := func(i int, c *chunkserver.Config) { on(i, c); c.Disks[0].Unmounted = test.unmounted }
			forWeeks(t, Config{Chunkservers: 3, Certificates: true, Chunkserver: tune}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				s := &blackoutSite{cl, t, ctx, cl.dial(ctx, t), disks}
				s.putSynced("/f", data)
				time.Sleep(time.Minute)
				s.cutPower()
				first := slices.Clone(disks)
				for i := range disks {
					disks[i] = vfstest.NewCrashable()
				}
				s.starts(ctx, t, test.running...)
				time.Sleep(2 * time.Minute)
				admin, keeps := cl.admin(ctx, t), slices.Equal(test.want, data)
				defer admin.Close()
				_, refusal := admin.Admin().RevertFile(ctx, "/f", client.RevertOptions{})
				if _, err := s.c.ReadFile(ctx, "/f"); (err != nil) != keeps || (refusal != nil) != keeps {
					t.Errorf("the revert returns %v, and then a read %v", refusal, err)
				}
				for i := range disks {
					if slices.Contains(test.running, i) {
						s.kills(ctx, t, i)
					}
					disks[i] = first[i]
					s.starts(ctx, t, i)
					time.Sleep(20 * time.Second)
				}
				s.wantUsable(test.want)
			})
		})
	}
}
