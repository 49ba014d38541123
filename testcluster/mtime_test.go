package testcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

// Tests of the modification times of files whose writers have not recorded them.

var setTime = time.Unix(600_000_000, 7)

func mtimeOf(ctx context.Context, t *testing.T, c *client.Client, path string) time.Time {
	t.Helper()
	info, err := c.Stat(ctx, path)
	check(t, err)
	return info.ModTime()
}

func writeSynced(ctx context.Context, t *testing.T, f *client.File, off int64) {
	t.Helper()
	_, err := f.WriteAt([]byte(time.Now().String()), off)
	check(t, err)
	check(t, f.Sync(ctx))
}

// A file stays open while snapshots are taken in quick succession. Each has the file in a later
// second than the one before, unless nothing was written in between.
func TestSnapshotsOfAnOpenFileDifferInTime(t *testing.T) {
	offsets := map[string]func(round int64) int64{
		"overwrite": func(int64) int64 { return 0 },
		"recorded":  func(int64) int64 { return 0 },
		"append":    func(round int64) int64 { return 9*dfs.MinChunkSize + 100*round },
		"hole":      func(round int64) int64 { return (2 + round) * dfs.MinChunkSize },
	}
	for name, offset := range offsets {
		t.Run(name, func(t *testing.T) {
			withDirD(t, Config{}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
				f := chunked(ctx, t, c, "/d/f", pattern(2*dfs.InlineMax, 1))
				defer f.Close()
				writeSynced(ctx, t, f, 9*dfs.MinChunkSize-100)
				var times []time.Time
				inSnapshot := func(i int) time.Time { return mtimeOf(ctx, t, c, fmt.Sprintf("/d/.snapshot/s%d/f", i)) }
				for i := range 4 {
					if i > 0 {
						writeSynced(ctx, t, f, offset(int64(i)))
					}
					if name == "recorded" { // as on a mount, when a child process closes its copy of the descriptor
						check(t, f.LowLevel().Record(ctx, time.Now))
					}
					takeOfD(ctx, t, c, fmt.Sprint("s", i))
					if times = append(times, inSnapshot(i)); i > 0 && times[i].Unix() <= times[i-1].Unix() {
						t.Errorf("snapshot %d has the time %v, and the one before it %v", i, times[i], times[i-1])
					}
				}
				takeOfD(ctx, t, c, "s4")
				for i, want := range append(times, times[3]) {
					if got := inSnapshot(i); !got.Equal(want) {
						t.Errorf("snapshot %d has the time %v, want %v", i, got, want)
					}
				}
			})
		})
	}
}

// A backup deletes its snapshots. Releasing their pins renews the chunk, so no snapshot holds it at
// the next write.
func TestTimeDiffersFromThatInADeletedSnapshot(t *testing.T) {
	withDirD(t, Config{}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
		f := chunked(ctx, t, c, "/d/f", before)
		defer f.Close()
		takeOfD(ctx, t, c, "a")
		writeSynced(ctx, t, f, 0)
		takeOfD(ctx, t, c, "b")
		copied := mtimeOf(ctx, t, c, "/d/.snapshot/b/f")
		check(t, c.DeleteSnapshot(ctx, "/d", "b"))
		check(t, c.DeleteSnapshot(ctx, "/d", "a"))
		time.Sleep(10 * time.Second)
		writeSynced(ctx, t, f, 0)
		takeOfD(ctx, t, c, "c")
		if got := mtimeOf(ctx, t, c, "/d/.snapshot/c/f"); !got.After(copied) {
			t.Errorf("the time is %v, and was %v before the write", got, copied)
		}
	})
}

// timeRig has a file /d/f that one client has written and has open, and a second client.
type timeRig struct {
	*testing.T
	ctx           context.Context
	cl            *Cluster
	writer, other *client.Client
	host          string // the writer's
	f             *client.File
}

func withTimeRig(t *testing.T, test func(r *timeRig)) {
	withDirD(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster, other *client.Client) {
		writer, host, err := cl.clientAndHost(ctx, "writer")
		check(t, err)
		defer writer.Close()
		test(&timeRig{t, ctx, cl, writer, other, host, chunked(ctx, t, writer, "/d/f", before)})
	})
}

func (r *timeRig) write() { writeSynced(r.ctx, r.T, r.f, 0) }
func (r *timeRig) set()   { check(r.T, r.other.Chtimes(r.ctx, "/d/f", setTime, setTime)) }
func (r *timeRig) close() { check(r.T, r.f.Close()) }

func (r *timeRig) setInBatch() {
	var b client.Batch
	b.Chtimes("/d/f", setTime, setTime)
	check(r.T, r.other.Commit(r.ctx, &b))
}

func (r *timeRig) setAtClose() {
	second, err := r.other.OpenFile(r.ctx, "/d/f", os.O_WRONLY, 0)
	check(r.T, err)
	check(r.T, second.SetCloseTime(setTime))
	check(r.T, second.Close())
}

// record is what a mount does when a program closes one of several descriptors.
func (r *timeRig) record() { check(r.T, r.f.LowLevel().Record(r.ctx, time.Now)) }

func (r *timeRig) restartMaster() {
	check(r.T, r.cl.KillMaster(r.ctx))
	check(r.T, r.cl.StartMaster(r.ctx))
}

// die cuts the writer off until its session has ended.
func (r *timeRig) die() { r.dieDuring(func() {}) }

func (r *timeRig) dieWithLeader() { r.dieDuring(r.restartMaster) }

func (r *timeRig) dieDuring(also func()) {
	r.cl.Net.Pause(r.host)
	also()
	time.Sleep(90 * time.Second)
}

// settled returns the file's time after the leader has had time to finalize its tail. first is what
// the first stat shows.
func (r *timeRig) settled() (first, last time.Time) {
	first = mtimeOf(r.ctx, r.T, r.other, "/d/f")
	time.Sleep(10 * time.Second)
	last = mtimeOf(r.ctx, r.T, r.other, "/d/f")
	time.Sleep(10 * time.Second)
	if again := mtimeOf(r.ctx, r.T, r.other, "/d/f"); !again.Equal(last) {
		r.Errorf("the time still changes, from %v to %v", last, again)
	}
	r.cl.Net.Resume(r.host)
	return first, last
}

func TestTimeAfterTheWriterHasGone(t *testing.T) {
	suite.Long(t)
	type r = timeRig
	type steps = []func(*r)
	for _, c := range []struct {
		name    string
		earlier steps // before the last write
		later   steps
		wantSet bool // otherwise the time must not be before the last write
	}{
		{"death", nil, steps{(*r).die}, false},
		{"death with the leader", nil, steps{(*r).dieWithLeader}, false},
		{"another close, death with the leader", steps{(*r).otherCloses}, steps{(*r).dieWithLeader}, false},
		{"close, open, death with the leader", steps{(*r).otherCloses, (*r).close, (*r).open}, steps{(*r).dieWithLeader}, false},
		{"stat, write, set, stat, close", steps{(*r).look}, steps{(*r).set, (*r).look, (*r).close}, true},
		{"records, write, death", steps{(*r).record, (*r).write, (*r).record}, steps{(*r).die}, false},
		{"set, write, death", steps{(*r).set}, steps{(*r).die}, false},
		{"set, new leader, write, death", steps{(*r).set, (*r).restartMaster}, steps{(*r).die}, false},
		{"set in a batch, write, close", steps{(*r).setInBatch}, steps{(*r).close}, false},
		{"set at a close, write, close", steps{(*r).setAtClose}, steps{(*r).close}, false},
		{"write, set, death", nil, steps{(*r).set, (*r).die}, true},
		{"write, set, death with the leader", nil, steps{(*r).set, (*r).dieWithLeader}, true},
		{"write, set, close", nil, steps{(*r).set, (*r).close}, true},
		{"write, set, record", nil, steps{(*r).set, (*r).record}, true},
		{"write, set in a batch, close", nil, steps{(*r).setInBatch, (*r).close}, true},
		{"write, set at a close, death", nil, steps{(*r).setAtClose, (*r).die}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			withTimeRig(t, func(r *timeRig) {
				for _, step := range c.earlier {
					step(r)
				}
				time.Sleep(5 * time.Second)
				wroteAt := time.Now()
				r.write()
				for _, step := range c.later {
					step(r)
				}
				first, last := r.settled()
				for _, got := range []time.Time{first, last} {
					if c.wantSet && !got.Equal(setTime) || !c.wantSet && got.Before(wroteAt) {
						r.Errorf("the time is %v; the last write was at %v", got, wroteAt)
					}
				}
			})
		})
	}
}

// The leader also finalizes the tail after two writers have closed a file. Their time stays.
func TestFinalizingKeepsARecordedTime(t *testing.T) {
	withTimeRig(t, func(r *timeRig) {
		second, err := r.other.OpenFile(r.ctx, "/d/f", os.O_WRONLY, 0)
		check(r.T, err)
		writeSynced(r.ctx, r.T, second, 0)
		r.close()
		check(r.T, second.Close())
		if first, last := r.settled(); !first.Equal(last) {
			r.Errorf("the time has changed from %v to %v", first, last)
		}
	})
}

// A mount sets the time of a new file by write-back, without waiting for its writes.
func TestTimeSetByWriteBackAfterTheWriterHasDied(t *testing.T) {
	for _, writesAgain := range []bool{false, true} {
		withHome(t, time.Minute, func(w *homeCluster) {
			f := w.whole("file", 10_000)
			if _, ok := f.LowLevel().TrySetAttr(w.ctx, nobody, client.AttrChange{Mtime: &setTime}, func(time.Time) {}); !ok {
				w.t.Error("the time was not set by write-back")
			}
			if writesAgain {
				_, err := f.LowLevel().WriteBackAt(pattern(10, 2), 0)
				w.must(err)
			}
			w.must(f.Sync(w.ctx))
			w.cl.Net.Pause(w.hostA)
			time.Sleep(90 * time.Second)
			a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("file1"))
			if w.must(err); a.Mtime.Equal(setTime) == writesAgain {
				w.t.Errorf("the time is %v; written after it was set: %v", a.Mtime, writesAgain)
			}
			w.cl.Net.Resume(w.hostA)
		})
	}
}

// An append's close leaves the tail open, and so does a restore. A later leader used to take such a
// file for a dead writer's, and replaced its time.
func TestClosedFilesKeepTheirTimes(t *testing.T) {
	suite.Long(t)
	withDirD(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		times := map[string]time.Time{}
		for _, path := range []string{"/d/idle", "/d/appended", "/d/overwritten"} {
			check(t, chunked(ctx, t, c, path, before).Close())
			times[path] = mtimeOf(ctx, t, c, path)
		}
		f, err := c.OpenFile(ctx, "/d/appended", os.O_WRONLY, 0)
		check(t, err)
		check(t, second(f.Append(ctx, before[:100])))
		check(t, f.Close())
		times["/d/appended"] = mtimeOf(ctx, t, c, "/d/appended")
		expect := func(when string, changed string) {
			t.Helper()
			time.Sleep(time.Minute)
			for path, was := range times {
				if now := mtimeOf(ctx, t, c, path); now.Equal(was) == (path == changed) {
					t.Errorf("%s, %s has the time %v, and had %v", when, path, now, was)
				}
			}
		}
		check(t, cl.KillMaster(ctx))
		check(t, cl.StartMaster(ctx))
		expect("under a new leader", "")

		takeOfD(ctx, t, c, "s")
		file := filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		write(ctx, t, c, "/d/overwritten", pattern(len(before), 7), true)
		check(t, cl.KillMaster(ctx))
		check(t, os.RemoveAll(cl.masterDir(0)))
		check(t, second(master.Restore(ctx, master.RestoreConfig{Dir: cl.masterDir(0), File: file})))
		check(t, cl.StartMaster(ctx))
		c = cl.dial(ctx, t)
		defer c.Close()
		expect("after a restore", "/d/overwritten")
		if got := mtimeOf(ctx, t, c, "/d/.snapshot/s/overwritten"); !got.Equal(times["/d/overwritten"]) {
			t.Errorf("the snapshot's time has changed to %v", got)
		}
	})
}

// A file gets back the time that it has in a snapshot, as from undelete, and is then written.
func TestWriteAfterARestoredTimeIsDated(t *testing.T) {
	for _, how := range []string{"before the close", "at the close", "after the close"} {
		withDirD(t, Config{}, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client) {
			takeOfD(ctx, t, c, "a")
			f := chunked(ctx, t, c, "/d/f", before)
			switch how {
			case "before the close":
				check(t, c.Chtimes(ctx, "/d/f", setTime, setTime))
			case "at the close":
				check(t, f.SetCloseTime(setTime))
			}
			if check(t, f.Close()); how == "after the close" {
				check(t, c.Chtimes(ctx, "/d/f", setTime, setTime))
			}
			time.Sleep(time.Minute)
			set := mtimeOf(ctx, t, c, "/d/f")
			f, err := c.OpenFile(ctx, "/d/f", os.O_WRONLY, 0)
			check(t, err)
			defer f.Close()
			writeSynced(ctx, t, f, 0)
			takeOfD(ctx, t, c, "b")
			if got := mtimeOf(ctx, t, c, "/d/.snapshot/b/f"); !set.Equal(setTime) || got.Equal(setTime) {
				t.Errorf("set %s: the time was %v before the write, and %v after it", how, set, got)
			}
		})
	}
}
