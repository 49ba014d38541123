package mountguard

import (
	"testing"
)

// A mount that has never served is not recovered: the user gets the error.
func TestFirstWorkerFails(t *testing.T) {
	g := startGuard(t, Config{})
	g.next(First).order("fail")
	wantError(t, receive(t, g.result), "it is broken")

	g = startGuard(t, Config{})
	g.next(First).order("mount", "crash")
	wantError(t, g.ends("aborted"), "exit status 2")
}

func TestUnmount(t *testing.T) {
	g, w := mounted(t, Config{})
	w.order("end", "exit")
	if err := g.ends("aborted"); err != nil {
		t.Error(err)
	}

	g, w = mounted(t, Config{})
	w.order("end", "crash")
	wantError(t, g.ends("aborted"), "exit status 2")
}

// Each worker gets the same device, and no number of kills makes the guard give up.
func TestRecoveryAfterKills(t *testing.T) {
	g, w := mounted(t, Config{})
	for i := range 10 {
		w.kill()
		w = g.next(Recovery)
		w.order("await")
		w.expect("read " + string(rune('a'+i)))
		w.serve()
	}
	g.stops(w)
}

func TestDeathAtEachStepOfRecovery(t *testing.T) {
	g, w := mounted(t, Config{})
	w.order("crash")
	g.next(Recovery).kill()
	w = g.next(Recovery)
	w.order("await")
	w.expect("read")
	w.kill()
	g.next(Recovery).order("await", "fail")
	g.stops(g.restarts(g.recovers()))
}

// The guard gave up after five workers, which a shortage of one second used up.
func TestGivesUpLate(t *testing.T) {
	const delays = 36 // add up to recoveryTimeout
	g, w := mounted(t, Config{})
	w.order("crash")
	g.recovers().kill() // After a healthy worker the count begins again.
	for range delays - 1 {
		g.next(Recovery).kill()
	}
	g.recovers().order("crash")
	g.recovers().order("crash")
	wantError(t, g.ends("aborted"), "keep failing", "exit status 2", "mount it again")
}

// A worker that finds a possible loss ends the mount, and the guard reports its reason.
func TestWorkerRefusesRecovery(t *testing.T) {
	g, w := mounted(t, Config{})
	w.kill()
	g.next(Recovery).order("await", "end", "fail")
	wantError(t, g.ends("aborted"), "it is broken")
}

func TestStopDuringRecovery(t *testing.T) {
	g, w := mounted(t, Config{})
	w.kill()
	g.stops(g.next(Recovery))
}
