package testcluster

import (
	"os"
	"testing"
	"time"

	"dfs/internal/suite"
)

// A mount recorded the time of its own last write, although a dead writer had written later.
func TestCloseCoversADeadWritersWrites(t *testing.T) {
	suite.Long(t)
	for name, die := range map[string]func(*timeRig){
		"absent":          func(r *timeRig) { r.cl.Net.Pause(r.host); r.restartMaster() },
		"expired":         (*timeRig).dieWithLeader,
		"the same leader": (*timeRig).die,
	} {
		for when, early := range map[string]bool{"before": true, "after": false} {
			t.Run(name+", recorded "+when, func(t *testing.T) {
				withTimeRig(t, func(r *timeRig) {
					f, err := r.other.OpenFile(r.ctx, "/d/f", os.O_WRONLY, 0)
					check(t, err)
					writeSynced(r.ctx, t, f, 0)
					at := time.Now()
					record := func() { check(t, f.LowLevel().Record(r.ctx, func() time.Time { return at })) }
					if early {
						record()
					}
					time.Sleep(5 * time.Second)
					wroteAt := time.Now()
					r.write()
					die(r)
					record()
					check(t, f.Close())
					time.Sleep(90 * time.Second)
					if first, last := r.settled(); first.Before(wroteAt) || last.Before(wroteAt) {
						t.Errorf("the time is %v and then %v; the last write was at %v", first, last, wroteAt)
					}
				})
			})
		}
	}
}
