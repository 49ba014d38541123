package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of disks that appear late after a power failure.

// lateDiskSite is a cluster of three chunkservers with two disks each, which can be absent.
type lateDiskSite struct {
	*Cluster
	t       *testing.T
	ctx     context.Context
	disks   [3][2]*vfstest.Crashable
	absent  [3][2]bool
	writers []string // the hosts of the clients that lose power too
}

func withLateDiskSite(t *testing.T, test func(*lateDiskSite)) {
	s := &lateDiskSite{}
	for i := range s.disks {
		s.disks[i] = [2]*vfstest.Crashable{vfstest.NewCrashable(), vfstest.NewCrashable()}
	}
	forWeeks(t, Config{Chunkservers: len(s.disks), Chunkserver: s.configure}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		s.Cluster, s.t, s.ctx = cl, t, ctx
		time.Sleep(dfs.SyncInterval + time.Second) // the boot ids are recorded
		test(s)
	})
}

func (s *lateDiskSite) configure(i int, c *chunkserver.Config) {
	c.Disks = nil
	for n, disk := range s.disks[i] {
		d := store.Disk{Name: fmt.Sprint("disk-", n)}
		if !s.absent[i][n] {
			d.FS = disk
		}
		c.Disks = append(c.Disks, d)
	}
	c.OpenDisk = func(name string) (store.Disk, error) {
		return store.Disk{}, store.Faultf(dfs.DiskMissing, "%s is not mounted", name)
	}
}

// writer returns a client that dies in the next power failure.
func (s *lateDiskSite) writer() *client.Client {
	c, host, err := s.clientAndHost(s.ctx, "writer")
	check(s.t, err)
	s.writers = append(s.writers, host)
	s.t.Cleanup(func() { _ = c.Close() }) // it is cut off
	return c
}

func (s *lateDiskSite) create(c *client.Client, path string, replication int) *client.File {
	f, err := c.CreateFile(s.ctx, path, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB, Replication: replication})
	check(s.t, err)
	return f
}

// cutPower stops the writers and the servers, and lets crash decide what each disk keeps. It starts
// the master again.
func (s *lateDiskSite) cutPower(crash func(*vfstest.Crashable) *vfstest.Crashable) {
	for _, host := range s.writers {
		for _, other := range []string{MasterHost, ChunkserverHost(0), ChunkserverHost(1), ChunkserverHost(2)} {
			s.Net.Cut(host, other)
		}
	}
	s.writers = nil
	check(s.t, s.KillMaster(s.ctx))
	s.kills(s.ctx, s.t, 0, 1, 2)
	for i := range s.disks {
		for n, d := range s.disks[i] {
			s.disks[i][n] = crash(d)
		}
	}
	check(s.t, s.StartMaster(s.ctx))
}

// startWithoutLogs cuts the power, and starts the chunkservers without the disks that had logs.
func (s *lateDiskSite) startWithoutLogs(c *client.Client, path string) {
	chunks, err := c.Admin().Chunks(s.ctx, path)
	check(s.t, err)
	for i := range s.disks {
		for n, d := range s.disks[i] {
			_, err := d.Stat(logFile(chunks[len(chunks)-1].Chunk))
			s.absent[i][n] = err == nil
		}
	}
	s.cutPower((*vfstest.Crashable).CrashKeepNothing)
	s.starts(s.ctx, s.t, 0, 1, 2)
}

// mount restarts chunkservers with all their disks.
func (s *lateDiskSite) mount(servers ...int) {
	for _, i := range servers {
		s.kills(s.ctx, s.t, i)
		s.absent[i] = [2]bool{}
		s.starts(s.ctx, s.t, i)
	}
}

// wantNoLength checks that the size of /f is not revealed, and that its directory can be listed.
func (s *lateDiskSite) wantNoLength(c *client.Client) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 20*time.Second)
	defer cancel()
	if info, err := c.Stat(ctx, "/f"); err == nil {
		s.t.Errorf("stat shows %d bytes while the disks are absent", info.Size())
	}
	check(s.t, second(c.ReadDir(s.ctx, "/")))
}

// lateDiskFiles are ways to write /f whose last sync the masters have not seen.
var lateDiskFiles = map[string]struct {
	closed, synced int
	replication    int
	pause          time.Duration // between the sync and the power failure
}{
	"a new file":           {0, 100_000, 3, 2 * time.Second},
	"not yet born":         {0, 100_000, 3, 0},
	"an older file":        {50_000, 150_000, 3, 2 * time.Second},
	"a later chunk":        {0, dfs.MiB + 5000, 3, 2 * time.Second},
	"one replica":          {0, 100_000, 1, 2 * time.Second},
	"one replica, not yet": {0, 100_000, 1, 0},
}

// withEachLateFile runs a test for each of lateDiskFiles, after the writer's session has expired.
func withEachLateFile(t *testing.T, test func(s *lateDiskSite, c *client.Client, data []byte)) {
	for name, file := range lateDiskFiles {
		t.Run(name, func(t *testing.T) {
			withLateDiskSite(t, func(s *lateDiskSite) {
				w, data := s.writer(), pattern(file.synced, 1)
				f := s.create(w, "/f", file.replication)
				check(s.t, errors.Join(second(f.Write(data[:file.closed])), f.Sync(s.ctx), f.Close()))
				f = s.create(w, "/f", file.replication)
				check(s.t, errors.Join(second(f.WriteAt(data[file.closed:], int64(file.closed))), f.Sync(s.ctx)))
				time.Sleep(file.pause)
				s.startWithoutLogs(w, "/f")
				c := s.dial(s.ctx, s.t)
				s.wantNoLength(c)
				time.Sleep(2 * time.Minute)
				s.wantNoLength(c)
				test(s, c, data)
			})
		})
	}
}

// The leader took the absent replicas for empty ones, and closed the tail.
func TestLateDisksCutNothing(t *testing.T) {
	withEachLateFile(t, func(s *lateDiskSite, c *client.Client, data []byte) {
		check(s.t, second(c.CreateSnapshot(s.ctx, "/", "s")))
		if report, err := c.Admin().ClusterReport(s.ctx); err != nil || report.Missing+report.Waiting == 0 {
			s.t.Errorf("the report counts no unreadable chunk: %v", err)
		}
		s.mount(0, 1, 2)
		time.Sleep(time.Minute)
		wantContent(s.ctx, s.t, c, "/f", data)
		wantContent(s.ctx, s.t, c, "/.snapshot/s/f", data)
	})
}

func TestRevertEndsTheWaitForADisk(t *testing.T) {
	suite.Long(t)
	withEachLateFile(t, func(s *lateDiskSite, c *client.Client, data []byte) {
		var refusals []string
		err := c.Admin().RevertTree(s.ctx, "/", client.RevertOptions{}, func(_ string, r client.Reverted) error {
			refusals = append(refusals, r.Refusal)
			return nil
		})
		if len(refusals) != 1 || !strings.Contains(refusals[0], "by its name") {
			s.t.Errorf("the revert of the directory returns %v, with the refusals %q", err, refusals)
		}
		check(s.t, second(c.Admin().RevertFile(s.ctx, "/f", client.RevertOptions{})))
		left, err := c.ReadFile(s.ctx, "/f")
		check(s.t, err)
		if report, err := c.Admin().ClusterReport(s.ctx); err != nil || report.FilesWithLosses != 1 || len(left) >= len(data) {
			s.t.Errorf("%d bytes are left, and the report says %+v, %v", len(left), report, err)
		}
		f, more := s.create(c, "/f", 0), pattern(9000, 2)
		check(s.t, errors.Join(second(f.Append(s.ctx, more)), f.Sync(s.ctx), f.Close()))
		s.mount(0, 1, 2)
		time.Sleep(time.Minute)
		wantContent(s.ctx, s.t, c, "/f", append(left, more...))
	})
}

// The plan showed no hope for a chunk whose disks were only unmounted.
func TestPlanOfGiveUpNamesAbsentDisks(t *testing.T) {
	withLateDiskSite(t, func(s *lateDiskSite) {
		c, data := s.dial(s.ctx, s.t), pattern(100_000, 1)
		f := s.create(c, "/f", 3)
		check(s.t, errors.Join(second(f.Write(data)), f.Sync(s.ctx), f.Close(), second(c.CreateSnapshot(s.ctx, "/", "s"))))
		chunks, err := c.Admin().Chunks(s.ctx, "/f")
		check(s.t, errors.Join(err, c.Remove(s.ctx, "/f")))
		time.Sleep(time.Minute)
		s.startWithoutLogs(c, "/.snapshot/s/f")
		time.Sleep(2 * time.Minute)
		if awaited, err := c.Admin().GiveUpChunk(s.ctx, chunks[0].Chunk, client.GiveUpOptions{DryRun: true}); err != nil || len(awaited) != 3 {
			s.t.Errorf("the plan names %+v: %v", awaited, err)
		}
		s.mount(0, 1, 2)
		time.Sleep(time.Minute)
		wantContent(s.ctx, s.t, c, "/.snapshot/s/f", data)
	})
}

// Empty disks may stand in for the right ones by mistake.
func TestOtherDisksCloseNoTail(t *testing.T) {
	suite.Long(t)
	withLateDiskSite(t, func(s *lateDiskSite) {
		w, data := s.writer(), pattern(100_000, 1)
		f := s.create(w, "/f", 3)
		check(s.t, errors.Join(second(f.Write(data)), f.Sync(s.ctx)))
		time.Sleep(2 * time.Second)
		s.startWithoutLogs(w, "/f")
		right := s.disks
		for i := range s.disks {
			for n := range s.disks[i] {
				if s.absent[i][n] {
					s.disks[i][n] = vfstest.NewCrashable()
				}
			}
		}
		s.mount(0, 1, 2)
		time.Sleep(2 * time.Minute)
		c := s.dial(s.ctx, s.t)
		if got, err := c.ReadFile(s.ctx, "/f"); !errors.Is(err, dfserr.ErrNoReplica) {
			s.t.Errorf("a read returns %d bytes and %v", len(got), err)
		}
		s.disks = right
		s.mount(0, 1, 2)
		time.Sleep(time.Minute)
		wantContent(s.ctx, s.t, c, "/f", data)
	})
}

// A disk that was only late counted as a changed one, so the file needed a revert.
func TestLateDisksNeedNoRevert(t *testing.T) {
	withLateDiskSite(t, func(s *lateDiskSite) {
		w := s.writer()
		f := s.create(w, "/f", 3)
		check(s.t, errors.Join(second(f.Write(pattern(100_000, 1))), f.Close()))
		s.startWithoutLogs(w, "/f")
		time.Sleep(2 * time.Minute)
		c := s.dial(s.ctx, s.t)
		if got, err := c.ReadFile(s.ctx, "/f"); err == nil {
			s.t.Errorf("a read returns %d bytes while the disks are absent", len(got))
		}
		s.mount(0, 1, 2)
		time.Sleep(time.Minute)
		wantContent(s.ctx, s.t, c, "/f", nil)
	})
}

// A chunk stayed unreadable unless the disk that returned was its primary's.
func TestOneLateDiskIsEnough(t *testing.T) {
	suite.Long(t)
	for returns := range 3 {
		t.Run(fmt.Sprint("member ", returns), func(t *testing.T) {
			withLateDiskSite(t, func(s *lateDiskSite) {
				w, data := s.writer(), pattern(100_000, 1)
				f := s.create(w, "/f", 3)
				check(s.t, errors.Join(second(f.Write(data)), f.Sync(s.ctx), f.Close(), second(w.CreateSnapshot(s.ctx, "/", "s"))))
				time.Sleep(time.Minute)
				server := member(s.ctx, s.t, s.Cluster, "/f", returns)
				s.startWithoutLogs(w, "/f")
				time.Sleep(2 * time.Minute)
				s.mount(server)
				time.Sleep(2 * time.Minute)
				c := s.dial(s.ctx, s.t)
				wantContent(s.ctx, s.t, c, "/f", data)
				wantContent(s.ctx, s.t, c, "/.snapshot/s/f", data)
			})
		})
	}
}

// The leader tried for ever to mark a chunk with a seed as born, and gave out no lease.
func TestSeedBesideALatePrimary(t *testing.T) {
	withLateDiskSite(t, func(s *lateDiskSite) {
		w, data := s.writer(), pattern(100_000, 1)
		f := s.create(w, "/f", 3)
		check(s.t, errors.Join(second(f.Write(data[:200])), f.Sync(s.ctx), second(f.Write(data[200:])), f.Sync(s.ctx)))
		primary := member(s.ctx, s.t, s.Cluster, "/f", 0)
		s.startWithoutLogs(w, "/f")
		s.mount((primary+1)%3, (primary+2)%3)
		time.Sleep(2 * time.Minute)
		wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/f", data)
	})
}

// A disk that stays away says nothing about later chunks, also after further power failures.
func TestDeadDiskHoldsUpNoLaterFile(t *testing.T) {
	withLateDiskSite(t, func(s *lateDiskSite) {
		s.absent = [3][2]bool{{true}, {true}, {true}}
		for _, path := range []string{"/f", "/g"} {
			s.cutPower((*vfstest.Crashable).CrashKeepNothing)
			s.starts(s.ctx, s.t, 0, 1, 2)
			time.Sleep(time.Minute)
			check(s.t, second(s.create(s.writer(), path, 3).Write(pattern(100_000, 1))))
		}
		s.cutPower((*vfstest.Crashable).CrashKeepNothing)
		s.starts(s.ctx, s.t, 0, 1, 2)
		time.Sleep(time.Minute)
		wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/g", nil)
	})
}

// The only log was on an old image, and its copies replaced the logs on the absent disks.
func TestOldImageBesideLateDisks(t *testing.T) {
	suite.Long(t)
	withLateDiskSite(t, func(s *lateDiskSite) {
		w, data := s.writer(), pattern(100_000, 1)
		f := s.create(w, "/f", 3)
		check(s.t, errors.Join(second(f.Write(pattern(len(data), 2))), f.Sync(s.ctx)))
		primary := member(s.ctx, s.t, s.Cluster, "/f", 0)
		s.kills(s.ctx, s.t, primary)
		var image [2]*vfstest.Crashable
		for n, d := range s.disks[primary] {
			check(s.t, d.SyncAll())
			image[n], s.disks[primary][n] = d.CrashKeepNothing(), d.CrashKeepNothing()
		}
		s.starts(s.ctx, s.t, primary)
		time.Sleep(2 * time.Minute)
		check(s.t, errors.Join(second(f.WriteAt(data, 0)), f.Sync(s.ctx)))
		if now := member(s.ctx, s.t, s.Cluster, "/f", 0); now != primary {
			s.t.Fatalf("the primary has changed from %d to %d", primary, now)
		}
		s.startWithoutLogs(w, "/f")
		s.disks[primary] = image
		s.mount(primary)
		time.Sleep(2 * time.Minute)
		s.wantNoLength(s.dial(s.ctx, s.t))
		s.mount(0, 1, 2)
		time.Sleep(time.Minute)
		wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/f", data)
	})
}
