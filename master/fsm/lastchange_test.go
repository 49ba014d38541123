package fsm

import (
	"testing"
	"time"
)

// TestLastChange covers a current state and one of the first release, which has no clock record.
func TestLastChange(t *testing.T) {
	for name, m := range map[string]*machine{"current": newMachine(t), "level 0": newOldMachine(t)} {
		m.mkdir("/", "first")
		m.now += int64(time.Hour)
		m.mkdir("/first", "last")
		want := time.Unix(0, m.attr("/first/last").GetCtimeNs())
		m.inView(func(v *View) {
			if got, err := v.LastChange(); err != nil || got.Sub(want).Abs() > 2*clockStep {
				t.Errorf("%s: the last change was at %v, want %v (%v)", name, got, want, err)
			}
		})
	}
}
