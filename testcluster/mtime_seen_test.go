package testcluster

import (
	"os"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// Tests of what other clients see of the modification time of a file that stays open.

func (r *timeRig) stat() time.Time { return mtimeOf(r.ctx, r.T, r.other, "/d/f") }
func (r *timeRig) look()           { r.stat() }

func (r *timeRig) list() time.Time {
	entries, err := r.other.ReadDir(r.ctx, "/d")
	check(r.T, err)
	return entries[0].ModTime()
}

func (r *timeRig) open() {
	var err error
	r.f, err = r.writer.OpenFile(r.ctx, "/d/f", os.O_RDWR, 0)
	check(r.T, err)
}

// otherCloses writes and closes the file in the other client. No close finalizes the tail after
// that.
func (r *timeRig) otherCloses() {
	f, err := r.other.OpenFile(r.ctx, "/d/f", os.O_WRONLY, 0)
	check(r.T, err)
	writeSynced(r.ctx, r.T, f, 0)
	check(r.T, f.Close())
}

// commits returns how many commands the masters commit during do.
func (r *timeRig) commits(do func()) int {
	index := func() int {
		check(r.T, r.other.Chmod(r.ctx, "/d", 0o777))
		info, err := r.other.Stat(r.ctx, "/d")
		check(r.T, err)
		return int(info.Attr.Version)
	}
	first := index()
	do()
	return index() - first - 1
}

// Backup programs skipped a file that a program overwrote and kept open.
func TestSeenTimeChangesWithTheNextWrite(t *testing.T) {
	suite.Long(t)
	type r = timeRig
	nothing := func(*r) {}
	for name, c := range map[string]struct {
		see           func(*r) time.Time
		before, after func(*r) // around each look
	}{
		"stat":       {(*r).stat, nothing, nothing},
		"listing":    {(*r).list, nothing, nothing},
		"closed":     {(*r).stat, (*r).close, (*r).open},
		"new leader": {(*r).stat, nothing, (*r).restartMaster},
	} {
		t.Run(name, func(t *testing.T) {
			withTimeRig(t, func(r *timeRig) {
				writeSynced(r.ctx, t, r.f, 9*dfs.MinChunkSize)
				var seen []time.Time
				for i, pause := range []time.Duration{time.Second, time.Millisecond, time.Millisecond, 2 * time.Second, time.Minute} {
					c.before(r)
					seen = append(seen, c.see(r))
					c.after(r)
					time.Sleep(pause)
					writeSynced(r.ctx, t, r.f, int64(i/2)*3*dfs.MinChunkSize)
					if now := c.see(r); slices.ContainsFunc(seen, now.Equal) {
						t.Errorf("after write %d the time is %v, which was seen before", i, now)
					}
				}
				time.Sleep(10 * time.Second)
				if first, last := r.settled(); !first.Equal(last) {
					t.Errorf("the time of the idle file has changed from %v to %v", first, last)
				}
			})
		})
	}
}

func TestCommitsForTheTimeOfAnOpenFile(t *testing.T) {
	suite.Long(t)
	withTimeRig(t, func(r *timeRig) {
		const seconds = 5
		write := func() {
			r.write()
			writeSynced(r.ctx, r.T, r.f, 3*dfs.MinChunkSize)
		}
		want := func(what string, most int, steps ...func()) {
			round := func() {
				for range seconds * 10 {
					for _, step := range steps {
						step()
					}
					time.Sleep(time.Second / 10)
				}
			}
			n := min(r.commits(round), r.commits(round)) // the leader also makes periodic commits
			if r.Logf("%s: %d commits", what, n); n > most {
				r.Errorf("%s: %d commits in %d s, want at most %d", what, n, seconds, most)
			}
		}
		write()
		time.Sleep(time.Minute) // for the leader's own commits after a start
		want("fsync and the writer's own stat", 0, write, func() { check(r.T, second(r.f.Stat())) })
		want("fsync and another client's reads", 0, write, func() {
			_, _, err := r.other.Inodes().GetAttrShared(r.ctx, r.f.Inode())
			check(r.T, err)
		})
		want("fsync and polling", 2*seconds, r.look, write)
		time.Sleep(time.Second)
		r.look()
		want("polling an idle file", 0, r.look)
		if n := r.commits(r.close); n != 1 {
			r.Errorf("the close takes %d commits", n)
		}
		// While the tail stays open, only the first of many further writers costs a commit to open
		// it.
		r.open()
		r.otherCloses()
		r.close()
		const closes = 10
		n := r.commits(func() {
			for range closes {
				r.otherCloses()
			}
		})
		if r.Logf("%d closes: %d commits", closes, n); n > closes+1 {
			r.Errorf("%d closes take %d commits", closes, n)
		}
	})
}

// A mount records the time of its last write, which can be older than another writer's.
func TestRecordDoesNotBringBackASeenTime(t *testing.T) {
	withTimeRig(t, func(r *timeRig) {
		seen := r.stat()
		time.Sleep(5 * time.Second)
		r.otherCloses()
		check(r.T, r.f.LowLevel().Record(r.ctx, func() time.Time { return seen }))
		r.close()
		if _, last := r.settled(); !last.After(seen) {
			r.Errorf("the time is %v, and was %v before the write", last, seen)
		}
	})
}

func TestSeenTimeThatWriteBackHasSet(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		f := w.whole("file", 10_000)
		if _, ok := f.LowLevel().TrySetAttr(w.ctx, nobody, client.AttrChange{Mtime: &setTime}, func(time.Time) {}); !ok {
			w.t.Error("the time was not set by write-back")
		}
		a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte("file1"))
		if w.must(err); !a.Mtime.Equal(setTime) {
			w.t.Errorf("a stat has replaced the set time by %v", a.Mtime)
		}
		other, _, err := w.b.OpenFile(w.ctx, nobody, a.Inode, false, true)
		w.must(err)
		writeSynced(w.ctx, w.t, other, 0)
		a, err = w.b.GetAttr(w.ctx, a.Inode)
		if w.must(err); a.Mtime.Equal(setTime) {
			w.t.Error("the set time has outlasted another client's write")
		}
	})
}

// Each stat within a second of a watch showed another time, so tar and sync refused an idle log.
func TestSeenTimeChangesOnlyWithAWrite(t *testing.T) {
	withTimeRig(t, func(r *timeRig) {
		time.Sleep(time.Second) // a new cluster's time stands still at first
		seen := r.stat()
		time.Sleep(time.Millisecond)
		for i, pause := range []time.Duration{time.Millisecond, time.Millisecond, time.Minute, time.Millisecond, time.Millisecond} {
			r.write()
			before := seen
			seen = r.stat()
			time.Sleep(pause)
			if again := r.list(); !seen.After(before) || !again.Equal(seen) {
				r.Errorf("write %d has changed the time from %v to %v, and then to %v", i, before, seen, again)
			}
		}
		check(r.T, r.writer.Chtimes(r.ctx, "/d/f", setTime, setTime))
		if got := r.stat(); !got.Equal(setTime) {
			r.Errorf("the time is %v after it was set", got)
		}
	})
}

// The leader took a mount's recorded time for unseen, although a client had seen it after the
// close.
func TestWriteSoonAfterACloseChangesTheSeenTime(t *testing.T) {
	withTimeRig(t, func(r *timeRig) {
		for _, off := range []int64{0, 5 * dfs.MinChunkSize} {
			writeSynced(r.ctx, r.T, r.f, 9*dfs.MinChunkSize)
			r.close()
			r.open()
			time.Sleep(2 * time.Second)
			r.write() // not in the last chunk, so the record leaves the tail open
			r.record()
			r.close()
			seen := r.list()
			time.Sleep(time.Millisecond)
			r.open()
			writeSynced(r.ctx, r.T, r.f, off)
			if r.stat().Equal(seen) {
				r.Errorf("the write at %d has left the time %v", off, seen)
			}
		}
	})
}
