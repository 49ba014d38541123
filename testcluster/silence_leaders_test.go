package testcluster

import (
	"errors"
	"testing"
	"time"

	"dfs/internal/suite"
)

// changeLeaderTwice lets the sessions of silent clients expire under a leader that has never heard
// from them, and then replaces that leader too.
func (w *temporary) changeLeaderTwice() {
	for range 2 {
		w.must(errors.Join(w.cl.KillMaster(w.ctx), w.cl.StartMaster(w.ctx)))
		time.Sleep(time.Minute)
	}
}

// Only the second leader's memory said that a silent mount might have the file.
func TestTemporaryFileOutlivesTwoLeaders(t *testing.T) {
	suite.Long(t)
	withFileWithoutName(t, Config{}, "", func(w *temporary) {
		w.cl.Net.Pause(w.hostA)
		w.changeLeaderTwice()
		w.cl.Net.Resume(w.hostA)
		w.useAndClose()
	})
}

// The third leader took a file that two silent clients had open for that of one.
func TestSharedUnlinkedFileOutlivesTwoLeaders(t *testing.T) {
	suite.Long(t)
	withTemporaryFile(t, Config{}, func(w *temporary) {
		other, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, false)
		w.must(err)
		w.cl.Net.Pause(w.hostA)
		w.cl.Net.Pause(ClientHost(1))
		w.changeLeaderTwice()
		w.cl.Net.Resume(ClientHost(1))
		time.Sleep(time.Minute)
		w.must(other.Close())
		time.Sleep(time.Minute)
		w.cl.Net.Resume(w.hostA)
		w.useAndClose()
	})
}

// A leader whose clock was behind took the file for one that was removed after its election. One
// whose clock was ahead took its six hours for over.
func TestTemporaryFileOutlivesAWrongClock(t *testing.T) {
	suite.Long(t)
	for name, c := range map[string]struct{ silence, ahead time.Duration }{
		"behind": {0, -20 * time.Second}, "ahead": {time.Minute, clockYear},
	} {
		t.Run(name, func(t *testing.T) {
			var clocks hostClocks
			cfg := Config{Chunkservers: 2}
			clocks.install(&cfg)
			withFileWithoutName(t, cfg, "", func(w *temporary) {
				w.cl.Net.Pause(w.hostA)
				time.Sleep(c.silence)
				w.must(w.cl.KillMaster(w.ctx))
				clocks.ahead.Store(masterHost(0), c.ahead)
				w.must(w.cl.StartMaster(w.ctx))
				time.Sleep(time.Minute)
				w.cl.Net.Resume(w.hostA)
				w.useAndClose()
			})
		})
	}
}
