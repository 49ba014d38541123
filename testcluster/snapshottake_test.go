package testcluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// Tests of the moment at which the leader takes a snapshot, with writers at work and machines
// failing.

// withDirD runs a test with a client that is an administrator, and the directory /d.
func withDirD(t *testing.T, cfg Config, test func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client)) {
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		check(t, c.Mkdir(ctx, "/d", 0o777))
		test(ctx, t, cl, c)
	})
}

func takeOfD(ctx context.Context, t *testing.T, c *client.Client, name string) {
	t.Helper()
	_, err := c.CreateSnapshot(ctx, "/d", name)
	check(t, err)
}

func writeAtStart(t *testing.T, f *client.File, data []byte) {
	t.Helper()
	_, err := f.WriteAt(data, 0)
	check(t, err)
}

// Each writer stores a number in its log and then in its data, as a database does. One primary
// hears of the pause late. No snapshot may have the data without the log, or change later.
func TestSnapshotIsOneMoment(t *testing.T) {
	var calls atomic.Int64
	late := func(_ context.Context, _, method string) (f rpc.Fault) {
		if method == dfsv1.Chunk_Stat_FullMethodName && calls.Add(1)%3 == 0 {
			f.Delay = 30 * time.Millisecond
		}
		return f
	}
	withDirD(t, Config{Faults: late}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		var stop atomic.Bool
		var wg sync.WaitGroup
		var names []string
		for i := range 2 {
			names = append(names, fmt.Sprint("log", i), fmt.Sprint("data", i))
			log := chunked(ctx, t, c, "/d/"+names[2*i], make([]byte, 2*dfs.InlineMax))
			data := chunked(ctx, t, c, "/d/"+names[2*i+1], make([]byte, 2*dfs.InlineMax))
			wg.Go(func() {
				for n := uint64(1); !stop.Load(); n++ {
					for _, f := range []*client.File{log, data} {
						if _, err := f.WriteAt(binary.BigEndian.AppendUint64(nil, n), 0); err != nil {
							t.Error(err)
						}
					}
					time.Sleep(4 * time.Millisecond)
				}
				if err := errors.Join(log.Close(), data.Close()); err != nil {
					t.Error(err)
				}
			})
		}
		numbers := func(snapshot int) (list []uint64) {
			for _, name := range names {
				b, err := c.ReadFile(ctx, fmt.Sprintf("/d/.snapshot/s%d/%s", snapshot, name))
				check(t, err)
				list = append(list, binary.BigEndian.Uint64(b))
			}
			return list
		}
		var first [][]uint64
		for i := range 6 {
			time.Sleep(20 * time.Millisecond)
			takeOfD(ctx, t, c, fmt.Sprint("s", i))
			first = append(first, numbers(i))
		}
		stop.Store(true)
		wg.Wait()
		for i, was := range first {
			if now := numbers(i); !slices.Equal(now, was) || was[0]-was[1] > 1 || was[2]-was[3] > 1 || i > 0 && was[0] <= first[i-1][0] {
				t.Errorf("snapshot s%d had the logs and data %v, and now has %v", i, was, now)
			}
		}
	})
}

// A file with a writable lease is moved into the directory while the leader waits for another
// primary.
func TestFileMovedInDuringSnapshot(t *testing.T) {
	var meanwhile atomic.Pointer[func()]
	hook := func(_ context.Context, _, method string) rpc.Fault {
		if method == dfsv1.Chunk_Stat_FullMethodName {
			if do := meanwhile.Swap(nil); do != nil {
				(*do)()
			}
		}
		return rpc.Fault{}
	}
	withDirD(t, Config{Faults: hook}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		other, f := chunked(ctx, t, c, "/d/other", before), chunked(ctx, t, c, "/f", before)
		meanwhile.Store(new(func() {
			if err := c.Rename(ctx, "/f", "/d/f"); err != nil {
				t.Error(err)
			}
		}))
		takeOfD(ctx, t, c, "s")
		writeAtStart(t, f, now)
		check(t, errors.Join(f.Close(), other.Close()))
		wantContent(ctx, t, c, "/d/.snapshot/s/f", before)
		wantContent(ctx, t, c, "/d/f", now)
	})
}

// The file is open and was never synced, so only its replicas know its length.
func TestSnapshotSurvivesPowerFailure(t *testing.T) {
	cfg, fail := powered()
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		f := chunked(ctx, t, c, "/d/f", before)
		defer f.Close()
		takeOfD(ctx, t, c, "s")
		fail(ctx, t, cl)
		wantContent(ctx, t, c, "/d/.snapshot/s/f", before)
	})
}

func TestSnapshotWithFailedPrimaries(t *testing.T) {
	suite.Long(t)
	cfg := Config{Client: func(c *client.Config) { c.OpTimeout = time.Minute }}
	cfg.Master = func(c *master.Config) { c.WriteLease = 5 * time.Minute } // snapshots fail only until it expires
	withDirD(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		f := chunked(ctx, t, c, "/d/f", before)
		defer f.Close()
		stopped := member(ctx, t, cl, "/d/f", 0)
		check(t, cl.PauseChunkserver(ctx, stopped))
		takeOfD(ctx, t, c, "s")
		check(t, cl.ResumeChunkserver(ctx, stopped))
		writeAtStart(t, f, slices.Concat(now, now))
		wantContent(ctx, t, c, "/d/.snapshot/s/f", before)

		cl.kills(ctx, t, 0, 1, 2, 3)
		check(t, c.Mkdir(ctx, "/d/idle", 0o755))
		_, err := c.CreateSnapshot(ctx, "/d/idle", "s")
		check(t, err)
		check(t, c.Admin().ScheduleSnapshots(ctx, "/d", time.Second, 1))
		eventually(t, 2*time.Minute, "reported", func() bool {
			r, err := c.Admin().ClusterReport(ctx)
			check(t, err)
			return r.Snapshots.FailingRules == 1 && strings.Contains(r.Snapshots.Failing[0].Rules[0].Failure, `writes to "f"`)
		})
		if _, err := c.CreateSnapshot(ctx, "/d", "t"); err == nil || !strings.Contains(err.Error(), `writes to "f"`) {
			t.Errorf("the error does not name the file: %v", err)
		}
		cl.starts(ctx, t, 0, 1, 2, 3)
		eventually(t, 2*time.Minute, "recovered", func() bool {
			r, err := c.Admin().ClusterReport(ctx)
			return err == nil && r.Snapshots.FailingRules == 0 && r.Snapshots.Snapshots == 3
		})
	})
}

// A frozen client delays a snapshot, and loses nothing by it.
func TestFrozenClientDuringSnapshot(t *testing.T) {
	withCaches(t, func(w *cached) {
		dir := w.own()
		w.makeFile(dir, "closed", 2*dfs.InlineMax)
		w.cl.Net.Pause(w.hostA)
		_, err := w.clientB.CreateSnapshot(w.ctx, "/", "s")
		w.must(err)
		wantContent(w.ctx, t, w.clientB, "/.snapshot/s/own/closed", pattern(2*dfs.InlineMax, 3))
		w.cl.Net.Resume(w.hostA)
		w.makeFile(dir, "later", 10)
		w.must(w.a.SyncDir(w.ctx, dir))
	})
}

// Each call loses its first reply. Its retry must not fail because of the first attempt's effect.
func TestSnapshotCallsAreRetried(t *testing.T) {
	var seen sync.Map
	once := func(_ context.Context, _, method string) rpc.Fault {
		_, again := seen.LoadOrStore(method, true)
		return rpc.Fault{DropReply: !again && strings.HasSuffix(method, "Snapshot")}
	}
	withDirD(t, Config{Chunkservers: 1, Faults: once}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		takeOfD(ctx, t, c, "a")
		_, err := c.CreateSnapshot(ctx, "/d", "a")
		wantErr(t, "a taken name", err, client.ErrExist)
		_, err = c.CreateSnapshot(ctx, "/d", "a/b")
		wantErr(t, "a slash", err, client.ErrInvalid, "slash")
		check(t, c.RenameSnapshot(ctx, "/d", "a", "b"))
		check(t, c.DeleteSnapshot(ctx, "/d", "b"))
		wantErr(t, "a deleted snapshot", c.DeleteSnapshot(ctx, "/d", "b"), client.ErrNotExist)
	})
}

// Snapshots give an unchanged chunk no new version, even when it is read. Of the writes that
// follow, only the first does.
func TestOnlyTheFirstWriteChangesTheVersion(t *testing.T) {
	withDirD(t, Config{}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		f := chunked(ctx, t, c, "/d/f", before)
		version := func() dfs.Version {
			chunks, err := c.Admin().Chunks(ctx, "/d/f")
			check(t, err)
			return chunks[0].Version
		}
		born := version()
		for i := range 3 {
			takeOfD(ctx, t, c, fmt.Sprint("s", i))
			wantContent(ctx, t, c, fmt.Sprintf("/d/.snapshot/s%d/f", i), before)
		}
		check(t, c.DeleteSnapshot(ctx, "/d", "s1"))
		unchanged := version()
		writeAtStart(t, f, now)
		kept := version()
		writeAtStart(t, f, now)
		if last := version(); unchanged != born || kept <= born || last != kept {
			t.Errorf("the versions are %d, %d, %d and %d", born, unchanged, kept, last)
		}
		check(t, f.Close())
	})
}

// Chunks that a truncation leaves to a snapshot no longer count for the live file, though their
// writer still has their locations.
func TestTruncationOfHeldChunks(t *testing.T) {
	withDirD(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		writer := cl.dial(ctx, t)
		defer writer.Close()
		data := pattern(dfs.MinChunkSize+5000, 1)
		f := chunked(ctx, t, writer, "/d/f", data)
		takeOfD(ctx, t, c, "s")
		check(t, c.Truncate(ctx, "/d/f", 6000))
		wantContent(ctx, t, c, "/d/f", data[:6000])
		_, err := f.WriteAt([]byte("x"), dfs.MinChunkSize+1)
		check(t, errors.Join(err, f.Close()))
		wantContent(ctx, t, c, "/d/f", slices.Concat(data[:6000], make([]byte, dfs.MinChunkSize+1-6000), []byte("x")))
		wantContent(ctx, t, c, "/d/.snapshot/s/f", data)
		f, err = c.OpenFile(ctx, "/d/.snapshot/s/f", os.O_RDONLY, 0)
		check(t, errors.Join(err, f.Close(), c.DeleteSnapshot(ctx, "/d", "s")))
		eventually(t, time.Minute, "freed", func() bool {
			r, err := c.Admin().ClusterReport(ctx)
			return err == nil && r.Snapshots == nil && r.Totals.Chunks == 2
		})
	})
}
