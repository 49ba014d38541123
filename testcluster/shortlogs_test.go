package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of logs that exist, but have lost their unsynced end.

// logHalf is the size of each of the two writes of an unsyncedFile.
const logHalf = 50_000

// unsyncedFile is the open file /f, whose only chunk has had two writes.
type unsyncedFile struct {
	*client.File
	writer *client.Client
	cl     *Cluster
	disks  []*vfstest.Crashable
	data   []byte
	log    string // the path of the chunk's log on each disk
	half   int64  // the length of the logs after the first write
}

// withUnsyncedFile runs a test on a file with replicas on up to three servers. between may be nil,
// and runs after the first write.
func withUnsyncedFile(
	t *testing.T, servers int, between func(context.Context, *client.Client, *client.File) error,
	test func(ctx context.Context, t *testing.T, f *unsyncedFile),
) {
	disks, on := disksOf(servers, vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: servers, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		time.Sleep(10 * time.Second) // the servers have recorded their boot ids
		c := cl.dial(ctx, t)
		h, err := c.CreateFile(ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{Replication: min(servers, 3)})
		check(t, err)
		f := &unsyncedFile{File: h, writer: c, cl: cl, disks: disks, data: pattern(2*logHalf, 1)}
		check(t, second(f.WriteAt(f.data[:100], 0))) // becomes the chunk's seed
		check(t, second(f.WriteAt(f.data[:logHalf], 0)))
		if between != nil {
			check(t, between(ctx, c, h))
		}
		all, err := c.Admin().Chunks(ctx, "/f")
		check(t, err)
		f.log = fmt.Sprintf("chunks/%02x/%s", uint8(all[0].Chunk), all[0].Chunk)
		info, err := disks[member(ctx, t, cl, "/f", 0)].Stat(f.log)
		check(t, err)
		f.half = info.Size()
		check(t, second(f.WriteAt(f.data[logHalf:], logHalf)))
		test(ctx, t, f)
	})
}

// cutLog durably shortens the log of a server that is down.
func (f *unsyncedFile) cutLog(t *testing.T, server int, size int64) {
	log, err := f.disks[server].OpenFile(f.log, os.O_RDWR, 0)
	check(t, err)
	check(t, errors.Join(log.Truncate(size), log.Sync(), log.Close()))
}

// restartCut restarts all chunkservers with shortened logs. With power, their machines and the
// master restart too.
func (f *unsyncedFile) restartCut(ctx context.Context, t *testing.T, size int64, power bool) {
	if power {
		check(t, f.cl.KillMaster(ctx))
	}
	all := []int{0, 1, 2}[:len(f.disks)]
	f.cl.kills(ctx, t, all...)
	for i := range all {
		if f.cutLog(t, i, size); power {
			f.disks[i] = f.disks[i].CrashKeepNothing()
		}
	}
	if power {
		check(t, f.cl.StartMaster(ctx))
	}
	f.cl.starts(ctx, t, all...)
	time.Sleep(45 * time.Second)
}

// Without a power failure, the lost end of a closed file is an error. It used to read as zeros,
// while fsck found nothing.
func TestLostEndOfClosedFile(t *testing.T) {
	for name, test := range map[string]struct {
		servers, kept    int
		open, writesMore bool
	}{
		"only headers are left":  {servers: 3},
		"one write is left":      {servers: 3, kept: logHalf},
		"one replica":            {servers: 1, kept: logHalf},
		"closed after the loss":  {servers: 3, kept: logHalf, open: true},
		"written after the loss": {servers: 1, kept: logHalf, open: true, writesMore: true},
	} {
		t.Run(name, func(t *testing.T) {
			if test.kept > 0 {
				suite.Long(t)
			}
			withUnsyncedFile(t, test.servers, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
				if test.kept == 0 {
					f.half = 64
				}
				if !test.open {
					check(t, f.Close())
				}
				f.restartCut(ctx, t, f.half, false)
				if test.writesMore {
					check(t, second(f.WriteAt(f.data[:10], 0)))
				}
				if test.open {
					if err := f.Close(); errors.Is(err, syscall.EIO) != test.writesMore {
						t.Errorf("the close returns %v", err)
					}
					time.Sleep(5 * time.Second)
				}
				c := f.cl.dial(ctx, t)
				if found := broken(ctx, t, c); len(found) != 1 || found[0].Problem != "missing" || !found[0].Left.Revertible {
					t.Errorf("fsck says %+v", found)
				}
				wantLost(ctx, t, c, "/f")
				check(t, second(c.Admin().RevertFile(ctx, "/f", client.RevertOptions{})))
				wantContent(ctx, t, c, "/f", slices.Concat(f.data[:test.kept], make([]byte, max(0, 100-test.kept))))
				if awaitIdle(t, c, 5*time.Minute); len(broken(ctx, t, c)) > 0 {
					t.Errorf("after the revert:%s", states(ctx, t, c, "/f"))
				}
				write(ctx, t, c, "/f", f.data, true)
			})
		})
	}
}

// wantLost checks that a read of a file fails without waiting for its timeout.
func wantLost(ctx context.Context, t *testing.T, c *client.Client, path string) {
	t.Helper()
	began := time.Now()
	if _, err := c.ReadFile(ctx, path); err == nil || time.Since(began) > 5*time.Second {
		t.Errorf("after %v, the read returns %v", time.Since(began), err)
	}
}

func TestReadOfLostChunkFailsAtOnce(t *testing.T) {
	withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
		check(t, f.Close())
		f.restartCut(ctx, t, 0, false)
		wantLost(ctx, t, f.cl.dial(ctx, t), "/f")
	})
}

// A database must be able to read what it has synced without an administrator, although later
// writes are lost. The same holds for a snapshot.
func TestLostEndLeavesDurableDataReadable(t *testing.T) {
	suite.Long(t)
	for name, between := range map[string]func(context.Context, *client.Client, *client.File) error{
		"fsync": func(ctx context.Context, _ *client.Client, f *client.File) error { return f.Sync(ctx) },
		"snapshot": func(ctx context.Context, c *client.Client, _ *client.File) error {
			return second(c.CreateSnapshot(ctx, "/", "s"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withUnsyncedFile(t, 3, between, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
				check(t, f.Close())
				// PostgreSQL writes and closes in one process, and syncs later in another.
				write(ctx, t, f.cl.dial(ctx, t), "/f", pattern(logHalf, 2), false)
				f.restartCut(ctx, t, f.half, true)
				wantContent(ctx, t, f.cl.dial(ctx, t), "/f", f.data[:logHalf])
			})
		})
	}
}

// A program that cuts the lost end off needs no revert, as SQLite does with its shared memory file.
func TestTruncationOfLostEnd(t *testing.T) {
	suite.Long(t)
	withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
		check(t, errors.Join(second(f.WriteAt(f.data, 3*logHalf)), f.Close()))
		f.restartCut(ctx, t, f.half, false)
		c := f.cl.dial(ctx, t)
		check(t, c.Truncate(ctx, "/f", 3))
		time.Sleep(2 * time.Minute)
		f.cl.kills(ctx, t, 0, 1, 2)
		f.cl.starts(ctx, t, 0, 1, 2)
		wantContent(ctx, t, c, "/f", f.data[:3])
	})
}

// All servers stop, and one returns alone with a damaged log. It used to replace the others.
func TestDamagedLogReturnsAlone(t *testing.T) {
	suite.Long(t)
	for name, test := range map[string]struct {
		replica     int
		closed, cut bool
	}{
		"the primary of a closed file": {closed: true},
		"the primary of an open file":  {},
		"a secondary of an open file":  {replica: 1},
		"cut between two records":      {replica: 2, closed: true, cut: true},
	} {
		t.Run(name, func(t *testing.T) {
			withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
				if test.closed {
					check(t, f.Close())
				}
				alone := member(ctx, t, f.cl, "/f", test.replica)
				f.cl.kills(ctx, t, 0, 1, 2)
				if test.cut {
					f.cutLog(t, alone, f.half)
				} else {
					check(t, f.disks[alone].Corrupt(f.log, func(b []byte) { b[f.half/2] ^= 1 }))
				}
				f.cl.starts(ctx, t, alone)
				time.Sleep(16 * time.Minute) // longer than the wait after a power failure
				keeps(ctx, t, f.cl, alone, "/f", f.data)
			})
		})
	}
}

// A new leader does not know that the chunk is unsynced, so only its repair meets the damaged log.
func TestRepairFromADamagedLog(t *testing.T) {
	suite.Long(t)
	fsync := func(ctx context.Context, _ *client.Client, f *client.File) error { return f.Sync(ctx) }
	withUnsyncedFile(t, 4, fsync, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
		check(t, f.Close())
		alone, b, c := member(ctx, t, f.cl, "/f", 0), member(ctx, t, f.cl, "/f", 1), member(ctx, t, f.cl, "/f", 2)
		check(t, f.cl.KillMaster(ctx))
		f.cl.kills(ctx, t, alone, b, c)
		check(t, f.disks[alone].Corrupt(f.log, func(log []byte) { log[f.half+logHalf/2] ^= 1 }))
		for range 2 { // At its second start, the server finds no torn tail.
			check(t, f.cl.StartMaster(ctx))
			f.cl.starts(ctx, t, alone)
			time.Sleep(3 * time.Minute)
			check(t, f.cl.KillMaster(ctx))
			f.cl.kills(ctx, t, alone)
		}
		check(t, f.cl.StartMaster(ctx))
		f.cl.starts(ctx, t, alone)
		keeps(ctx, t, f.cl, alone, "/f", f.data)
	})
}

func TestLostEndSparesAnotherClientsSyncedData(t *testing.T) {
	suite.Long(t)
	withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
		c := f.cl.dial(ctx, t)
		write(ctx, t, c, "/f", f.data, true)
		synced, err := f.disks[0].Stat(f.log)
		check(t, errors.Join(err, second(f.WriteAt(pattern(logHalf, 2), 0)), f.Close()))
		f.restartCut(ctx, t, synced.Size(), true)
		wantContent(ctx, t, c, "/f", f.data)
	})
}

// withWriteAfterLoss runs a test on a file whose writer knows that its second write is lost.
func withWriteAfterLoss(t *testing.T, test func(context.Context, *testing.T, *unsyncedFile, *client.Client)) {
	suite.Long(t)
	withUnsyncedFile(t, 1, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
		f.restartCut(ctx, t, f.half, false)
		check(t, second(f.WriteAt(f.data, 0)))
		test(ctx, t, f, f.cl.dial(ctx, t))
	})
}

func TestLostWriteSparesALaterSnapshot(t *testing.T) {
	withWriteAfterLoss(t, func(ctx context.Context, t *testing.T, f *unsyncedFile, c *client.Client) {
		check(t, second(c.CreateSnapshot(ctx, "/", "s")))
		wantEIO(t, "the close", f.Close())
		time.Sleep(5 * time.Second)
		wantContent(ctx, t, c, "/.snapshot/s/f", f.data)
	})
}

func TestRevertLastsWhileTheWriterGoesOn(t *testing.T) {
	withWriteAfterLoss(t, func(ctx context.Context, t *testing.T, f *unsyncedFile, c *client.Client) {
		wantEIO(t, "the record", f.LowLevel().Record(ctx, time.Now))
		time.Sleep(5 * time.Second)
		wantLost(ctx, t, c, "/f")
		check(t, second(c.Admin().RevertFile(ctx, "/f", client.RevertOptions{})))
		reader, err := f.writer.Open(ctx, "/f")
		check(t, err)
		wantEIO(t, "the sync that reports the loss", errors.Join(reader.Sync(ctx), reader.Close()))
		again, err := f.writer.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		check(t, second(again.WriteAt(f.data, 0)))
		wantEIO(t, "the close", errors.Join(again.Close(), f.Close()))
		time.Sleep(5 * time.Second)
		wantContent(ctx, t, c, "/f", f.data)
	})
}

// The leader used to notice the loss only when the lease of the killed primary had expired.
func TestLossIsNoticedSoon(t *testing.T) {
	suite.Long(t)
	for _, logs := range []string{"sss", "eee", "ess"} {
		withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
			f.lose(ctx, t, logs, func() {})
			time.Sleep(5 * time.Second)
			if found := broken(ctx, t, f.cl.dial(ctx, t)); len(found) != 1 || found[0].Problem != "missing" {
				t.Errorf("with the logs %s, fsck says %+v", logs, found)
			}
		})
	}
}

// A new leader does not know that the chunk was unsynced, and used to find nothing to revert.
func TestRevertFindsAnUnnoticedLoss(t *testing.T) {
	suite.Long(t)
	withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
		f.lose(ctx, t, "sss", func() { check(t, errors.Join(f.cl.KillMaster(ctx), f.cl.StartMaster(ctx))) })
		time.Sleep(15 * time.Second)
		c := f.cl.dial(ctx, t)
		check(t, second(c.Admin().RevertFile(ctx, "/f", client.RevertOptions{})))
		wantContent(ctx, t, c, "/f", f.data[:logHalf])
	})
}

// A log that had lost whole records looked complete, and replaced the intact ones.
func TestLoneLogWithoutItsTail(t *testing.T) {
	for _, master := range []bool{false, true} {
		t.Run(fmt.Sprint("the master restarts: ", master), func(t *testing.T) {
			withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
				alone := member(ctx, t, f.cl, "/f", 0)
				f.cl.kills(ctx, t, 0, 1, 2)
				if f.cutLog(t, alone, f.half); master {
					check(t, errors.Join(f.cl.KillMaster(ctx), f.cl.StartMaster(ctx)))
				}
				f.cl.starts(ctx, t, alone)
				time.Sleep(5 * time.Minute)
				keeps(ctx, t, f.cl, alone, "/f", f.data)
			})
		})
	}
}
