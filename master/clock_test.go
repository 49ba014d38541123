package master

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"
)

// TestDatesGoOn: timestamps do not go backwards when a master's clock is behind its predecessor's.
func TestDatesGoOn(t *testing.T) {
	var ahead atomic.Int64
	clock := func(c *Config) { c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) } }
	inBubble(t, func(t *testing.T, w *world) {
		ahead.Store(int64(30 * time.Second))
		last := w.mkdir("d").GetAttr().GetMtimeNs()
		ahead.Store(0)
		for i, kill := range []bool{true, false} {
			w.restart(kill)
			made := w.mkdir(fmt.Sprint(i)).GetAttr().GetMtimeNs()
			if made <= last || made > last+int64(time.Second) {
				t.Errorf("made %v after the one before", time.Duration(made-last))
			}
			last = made
		}
	}, clock)
}
