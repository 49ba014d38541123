package testcluster

import (
	"testing"
	"time"

	"dfs/client"
)

// Only the leader's process knew of a jump, so its successor emptied the trash at once.
func TestTrashWaitsAfterAJumpAndARestart(t *testing.T) {
	withAging(t, Config{Chunkservers: 1}, func(a *aging) {
		paths := a.place()
		a.ahead.Store(masterHost(0), clockYear)
		a.ahead.Store(ChunkserverHost(0), clockYear)
		a.wantAfter(15*time.Second, paths, nil)
		a.restartMaster(clockYear)
		a.wantAfter(30*time.Second, paths, nil)
		a.wantReport("", 0, true)
		a.wantAfter(60*time.Second, paths[1:], client.ErrNotExist)
	})
}

// A machine without a battery starts with the time at which it stopped. If its master crashed
// before it heard the others, its successor took the files of those seconds for old.
func TestFilesWithUnconfirmedDatesStay(t *testing.T) {
	for _, behind := range []time.Duration{clockYear, 0} {
		withAging(t, Config{Chunkservers: 1}, func(a *aging) {
			a.cl.kills(a.ctx, a.t, 0)
			a.restartMaster(0)
			a.ahead.Store(ChunkserverHost(0), behind)
			paths, want := a.place()[:1], error(nil)
			if behind == 0 { // the date is confirmed, so the year that follows is a real one
				a.cl.starts(a.ctx, a.t, 0)
				time.Sleep(15 * time.Second)
				a.cl.kills(a.ctx, a.t, 0)
				want = client.ErrNotExist
			}
			a.ahead.Store(ChunkserverHost(0), clockYear)
			a.restartMaster(clockYear)
			a.cl.starts(a.ctx, a.t, 0)
			a.wantAfter(35*time.Second, paths, want)
		})
	}
}

// A leader that started with a wrong clock judged keys by it until it had heard the others.
func TestKeysWaitForTheVoteOnTheTime(t *testing.T) {
	for _, by := range []time.Duration{clockYear, -clockYear} {
		withAging(t, Config{Chunkservers: 2}, func(a *aging) {
			for _, life := range []time.Duration{time.Hour, time.Second} {
				_, _, err := a.c.AccessKeys().Create(a.ctx, client.KeyOptions{Life: life})
				check(a.t, err)
			}
			time.Sleep(2 * time.Second)
			a.cl.kills(a.ctx, a.t, 0)
			a.cl.kills(a.ctx, a.t, 1)
			a.restartMaster(by)
			listed := make(chan struct{})
			go func() {
				defer close(listed)
				if keys, err := a.c.AccessKeys().List(a.ctx, client.ListKeysOptions{}); len(keys) != 1 {
					a.t.Errorf("%v ahead: %d keys are valid, %v", by, len(keys), err)
				}
			}()
			time.Sleep(6 * time.Second)
			a.cl.starts(a.ctx, a.t, 0)
			a.cl.starts(a.ctx, a.t, 1)
			<-listed
		})
	}
}
