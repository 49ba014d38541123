package raftlog

import (
	"testing"
	"time"

	"dfs/internal/bubble"
)

// A leader that was frozen during an append took its disk for failed as soon as it ran again.
func TestPauseIsNoHungAppend(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const pause = time.Minute
		began, fired := time.Now(), make(chan time.Duration)
		paused := func(d time.Duration, f func()) *time.Timer { // no timer fires during the pause
			return time.AfterFunc(max(d, time.Until(began.Add(pause))), f)
		}
		everyRunning(appendTimeout, paused, func() bool {
			fired <- time.Since(began)
			return true
		})
		if ran := <-fired - pause; ran < appendTimeout/2 || ran > appendTimeout {
			t.Errorf("the timeout came %v after the pause, want almost %v", ran, appendTimeout)
		}
	})
}
