package chunkconfigs

import (
	"testing"
	"time"

	"dfs/master/internal/replica/replicatest"
)

func openFile(r *rig) { r.id = r.AddFile(replicatest.File{Servers: servers{1, 2, 3}, Open: true})[0] }

func (r *rig) wantWatch(watched bool, dates int) {
	r.t.Helper()
	r.want("watched", r.co.WatchTime(r.ctx, r.record().Inode), watched)
	r.want("dates", len(r.Seen("Date")), dates)
}

func TestWatchLastsUntilAWrite(t *testing.T) {
	run(t, func(r *rig) {
		openFile(r)
		r.wantReadOnly(false, false)
		r.wantWatch(true, 1)
		time.Sleep(watchEvery / 2)
		r.wantReadOnly(false, true)
		r.wantWatch(true, 1)
		r.wantReadOnly(true, false)
		r.wantWatch(false, 2)
		time.Sleep(watchEvery)
		r.wantWatch(true, 3)
	})
}

func TestFailedWatchPromisesNothing(t *testing.T) {
	each(t, map[string]step{"hold": fail("Stat", errInjected), "date": fail("Date", errInjected)}, func(r *rig, failure step) {
		openFile(r)
		r.Must(r.acquire())
		r.do(failure)
		began := time.Now()
		r.want("watched", r.co.WatchTime(r.ctx, r.record().Inode), false)
		r.want("answered in time", time.Since(began) <= watchEvery, true)
	})
}

func TestWatchKeepsATimeThatWasJustRecorded(t *testing.T) {
	run(t, func(r *rig) {
		openFile(r)
		for range 2 {
			r.co.TimeRecorded(r.record().Inode)
			r.wantWatch(true, 0)
			r.wantReadOnly(true, false)
			r.wantWatch(false, 0)
		}
		r.co.TimeRecorded(r.record().Inode)
		time.Sleep(watchEvery)
		r.wantWatch(true, 1)
	})
}
