package master

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/suite"
	"dfs/internal/trash"
	dfsv1 "dfs/proto/dfs/v1"
)

// placeAging creates a checkpoint, a file that expires at an age, and an upload.
func (w *world) placeAging(age time.Duration) (checkpoint, file, upload string) {
	checkpoint, file = trash.Root("ann")+"/"+trash.CheckpointName(time.Now()), "/d/f"
	upload = fmt.Sprintf("/b/.s3-uploads-1000/%032x-0", 1)
	w.place(1000, checkpoint+"/f", file, upload+"/data")
	w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path(upload), Mode: new(uint32(0o700))}))
	w.setExpiry(&dfsv1.Caller{Uid: 1000}, "/d", age)
	return checkpoint, file, upload
}

// The only machine took a clock that was ahead at its start for downtime, and deleted what it had
// dated minutes before.
func TestStartWithClockAheadDeletesNothing(t *testing.T) {
	suite.Long(t)
	var ahead atomic.Int64
	inBubble(t, func(t *testing.T, w *world) {
		checkpoint, file, upload := w.placeAging(time.Hour)
		w.m.Kill()
		ahead.Store(int64(365 * 24 * time.Hour))
		w.start()
		w.open()
		w.restart(true) // by now the state has the wrong time
		time.Sleep(40 * time.Minute)
		w.wantThere(true, checkpoint, file, upload)
		time.Sleep(40 * time.Minute)
		w.wantThere(false, checkpoint, file)
		w.wantThere(true, upload)
	}, func(c *Config) {
		c.TrashInterval, c.uploadSearchEvery = time.Hour, 10*time.Minute
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
}

// A machine that is idle, and never runs for a whole interval, must still empty its trash.
func TestMachineThatIsOffEveryNight(t *testing.T) {
	suite.Long(t)
	const runsFor, interval = 31 * time.Minute, 80 * time.Minute
	inBubble(t, func(t *testing.T, w *world) {
		checkpoint, file, _ := w.placeAging(interval)
		for range 2 {
			time.Sleep(runsFor)
			w.wantThere(true, checkpoint, file)
			w.m.Kill()
			time.Sleep(23 * time.Hour)
			w.start()
		}
		time.Sleep(runsFor)
		w.wantThere(false, checkpoint, file)
	}, func(c *Config) { c.TrashInterval = interval })
}
